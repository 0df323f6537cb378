// A search for records, made of the server's bounded steps.
//
// Invariants: a cursor moves only together with the records of its step, so stopping and continuing neither loses nor
// repeats one. The kept records are bounded, and have no gap.

import { type Api, ApiError, messageOf } from "../api/client";
import type { Int } from "../api/json";
import { Store } from "../store";

const PAGE_RECORDS = 50;
export const RECORDS_MAX = 500;
const PROBLEMS_MAX = 5;
const FAILURES_MAX = 10;

export interface Progress {
  activity?: "searching" | "following";
  records: Api["FoundRecord"][];
  hasMore: boolean;
  /** Whether records were dropped to stay within `RECORDS_MAX`. */
  dropped: boolean;
  scannedRecords: number;
  scannedBytes: number;
  remaining: Int;
  problems: Api["SearchProblem"][];
  /** At most one for each partition. */
  openTransactions: Api["OpenTransaction"][];
  /** Records that a filter has left out because it could not decode them. */
  undecoded: number;
  undecodedCause?: string | null;
  error?: string;
}

export type Step = (request: Api["RecordSearch"], signal: AbortSignal) => Promise<Api["FoundRecords"]>;

const START: Progress = {
  records: [],
  hasMore: true,
  dropped: false,
  scannedRecords: 0,
  scannedBytes: 0,
  remaining: 0,
  problems: [],
  openTransactions: [],
  undecoded: 0,
};

/** A transaction counts as open until the search passes its first offset, or waits in vain without meeting it. */
function stillOpen(old: Api["OpenTransaction"][], found: Api["FoundRecords"], follow: boolean) {
  const named = found.open_transactions ?? [];
  if (follow && !found.scanned_records && found.problems.length === 0) return named;
  const isOutdated = ({ partition, start_offset }: Api["OpenTransaction"]) =>
    named.some((open) => open.partition === partition) ||
    found.records.some((record) => record.partition === partition && record.offset >= start_offset);
  return [...old.filter((open) => !isOutdated(open)), ...named];
}

export class Search extends Store<Progress> {
  private running = new AbortController();
  private cursor?: string;
  /** Where a backward search continues forwards. */
  private followCursor?: string | null;

  /** `request` throws if the user's input is wrong. */
  constructor(
    private readonly request: () => Api["RecordSearch"],
    private readonly step: Step,
    private readonly pauseMs = 500,
  ) {
    super(START);
  }

  stop() {
    this.running.abort();
    this.update({ activity: undefined });
  }

  /** Reads one more page, or follows until it is stopped. */
  async run(activity: "searching" | "following") {
    this.running.abort();
    const { signal } = (this.running = new AbortController());
    const follow = activity === "following";
    this.update({ activity, error: undefined });
    let [wanted, failures] = [PAGE_RECORDS, 0];
    while (follow || (wanted > 0 && this.value.hasMore && failures < FAILURES_MAX)) {
      try {
        const found = await this.advance(follow, follow ? RECORDS_MAX : wanted, signal);
        wanted -= found.records.length;
        failures = !found.scanned_records && found.problems.length ? failures + 1 : 0;
      } catch (error) {
        if (signal.aborted) return;
        this.update({ error: messageOf(error) });
        // A new topic may not have reached this gateway yet.
        if (!(error instanceof ApiError && (error.isTemporary || (error.status === 404 && !this.cursor)))) break;
        failures += 1;
      }
      if (follow || failures) await new Promise((done) => setTimeout(done, this.pauseMs * (failures ? 2 : 1)));
      if (signal.aborted) return;
    }
    this.stop();
  }

  private async advance(wantsToFollow: boolean, limit: number, signal: AbortSignal) {
    const { from, offset, time_ms, end_offset, end_time_ms, partitions, ...filters } = this.request();
    const isBackward = from === "newest";
    // Without the newest records, following has nothing to connect to, and starts again.
    const restarts = wantsToFollow && isBackward && !this.followCursor;
    const follow = wantsToFollow && !restarts;
    const prepends = follow && isBackward;
    const cursor = restarts ? undefined : prepends ? this.followCursor : this.cursor;
    const start = cursor ? { cursor } : { from, offset, time_ms, end_offset, end_time_ms, partitions };
    const found = await this.step({ ...start, ...filters, follow, limit }, signal);
    signal.throwIfAborted();

    const old = restarts ? START : this.value;
    const all = prepends ? [...found.records.toReversed(), ...old.records] : [...old.records, ...found.records];
    const drops = all.length > RECORDS_MAX;
    if (prepends) {
      this.followCursor = found.cursor;
    } else {
      this.cursor = found.cursor;
      this.followCursor = drops ? undefined : (found.follow_cursor ?? this.followCursor);
    }
    this.update({
      records: prepends ? all.slice(0, RECORDS_MAX) : all.slice(-RECORDS_MAX),
      hasMore: prepends ? old.hasMore && !drops : !found.done,
      dropped: old.dropped || drops,
      scannedRecords: old.scannedRecords + Number(found.scanned_records),
      scannedBytes: old.scannedBytes + Number(found.scanned_bytes),
      remaining: found.remaining_offsets,
      problems: [...old.problems.filter((problem) => !problem.retried), ...found.problems].slice(0, PROBLEMS_MAX),
      openTransactions: stillOpen(old.openTransactions, found, follow),
      undecoded: old.undecoded + Number(found.undecoded_records ?? 0),
      undecodedCause: old.undecodedCause ?? found.undecoded_cause,
      error: undefined,
    });
    return found;
  }

  private update(change: Partial<Progress>) {
    this.set({ ...this.value, ...change });
  }
}
