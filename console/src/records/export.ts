// Saves all matches of a search as the lines that `chronik topic produce --input json` reads.
//
// Invariants: the file has whole records, and those of a partition in their order, or there is no file. The script
// holds only one step's records, and hands their lines to the browser.

import { type Api, ApiError } from "../api/client";
import { indent, stringify } from "../api/json";
import { bytes, plural } from "../format";
import { isWhole } from "./bytes";
import type { Step } from "./search";

/** A browser may keep the whole file in memory until it is saved. */
const BYTES_MAX = 1 << 30;
const STEP_RECORDS = 10_000;
const FAILURES_MAX = 10;
/** One step can use up a small quota for minutes. */
const QUOTA_REFUSALS_MAX = 300;
const COMMAND = "use chronik topic consume --output json";

export interface ExportTotals {
  count: number;
  /** Offsets behind open transactions. */
  waiting: number;
  undecoded: number;
  hasProblems: boolean;
}

type Found = Api["FoundRecord"];

const field = (name: string, part?: Api["RecordBytes"] | null) =>
  part?.base64 ? { [`${name}_base64`]: part.base64 } : { [name]: part?.text ?? null };

/** Stays text, so that its numbers stay exact. */
function decoded(name: string, part?: Api["RecordBytes"] | null): string {
  const json = part?.schema?.json;
  return json && indent(json) ? `,"${name}_decoded":${json.replace(/[\r\n]/g, "")}` : "";
}

function lineOf({ partition, offset, timestamp_ms, key, value, headers }: Found): string {
  const line = stringify({
    partition,
    offset,
    timestamp_ms: timestamp_ms ?? -1,
    ...field("key", key),
    ...field("value", value),
    headers: headers.map(({ name, value }) => ({ name, ...field("value", value) })),
  });
  return `${line.slice(0, -1)}${decoded("key", key)}${decoded("value", value)}}\n`;
}

/** Says what the file has, and what it lacks. */
export function summaryOf({ count, waiting, undecoded, hasProblems }: ExportTotals): string {
  const lacks = [
    waiting > 0 && `${plural(waiting, "offset")} behind open transactions`,
    undecoded > 0 && `${plural(undecoded, "record")} that could not be decoded`,
    hasProblems && "what could not be read",
  ].filter(Boolean);
  return `Exported ${plural(count, "record")}.${lacks.length ? ` Left out: ${lacks.join(", ")}.` : ""}`;
}

/** The next step that gets anywhere. */
async function nextStep(request: Api["RecordSearch"], step: Step, signal: AbortSignal, pauseMs: number) {
  for (let [failures, refusals] = [0, 0]; ;) {
    try {
      const found = await step(request, signal);
      const blocker = found.problems.find((problem) => problem.retried);
      if (!blocker || found.cursor !== request.cursor) return found;
      throw new ApiError(`Partition ${blocker.partition}: ${blocker.detail}`, 503);
    } catch (error) {
      signal.throwIfAborted();
      if (!(error instanceof ApiError && error.isTemporary)) throw error;
      if (error.status === 429 ? ++refusals >= QUOTA_REFUSALS_MAX : ++failures >= FAILURES_MAX) throw error;
    }
    await new Promise((done) => setTimeout(done, pauseMs));
  }
}

/** Runs the search again, forwards and to its end. */
export async function exportMatches(
  search: Api["RecordSearch"],
  step: Step,
  {
    signal,
    onProgress,
    pauseMs = 1000,
  }: { signal: AbortSignal; onProgress: (count: number) => void; pauseMs?: number },
): Promise<{ file: Blob; totals: ExportTotals }> {
  const from = search.from === "newest" ? "oldest" : search.from;
  const request: Api["RecordSearch"] = { ...search, from, limit: STEP_RECORDS, whole: true, unmerged: true };
  const totals: ExportTotals = { count: 0, waiting: 0, undecoded: 0, hasProblems: false };
  const parts: Blob[] = [];
  for (let [sizeBytes, isDone] = [0, false]; !isDone;) {
    const found = await nextStep(request, step, signal, pauseMs);
    const cut = found.records.find((record) => !isWhole(record));
    if (cut) throw new Error(`offset ${cut.offset} of partition ${cut.partition} cannot be read whole`);
    const part = new Blob(found.records.map(lineOf));
    sizeBytes += part.size;
    if (sizeBytes > BYTES_MAX) throw new Error(`the matches have more than ${bytes(BYTES_MAX)}; ${COMMAND}`);
    parts.push(part);
    totals.count += found.records.length;
    for (const open of found.open_transactions ?? []) totals.waiting += Number(open.waiting_offsets);
    totals.undecoded += Number(found.undecoded_records ?? 0);
    totals.hasProblems ||= found.problems.some((problem) => !problem.retried);
    onProgress(totals.count);
    request.cursor = found.cursor;
    isDone = found.done;
  }
  return { file: new Blob(parts), totals };
}
