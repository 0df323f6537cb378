// The dead letters among a topic's records, which their headers mark, and whether a resend has dealt with them.

import { type Api, ApiError, call } from "../api/client";
import { useFresh } from "../api/poll";
import { visible } from "../format";
import { Badge } from "../ui/parts";
import type { Column } from "../ui/table";

type Found = Api["FoundRecord"];
/** By share group. A group is missing if its progress is unknown. */
type ResendProgress = Map<string, Api["LetterProgress"][]>;

const REASON_CHARS = 200;
/** Each group takes a request. */
const GROUPS_MAX = 10;
const POLL_MS = 30_000;

const headerOf = ({ headers }: Found, name: string) =>
  headers.find((header) => header.name === `__dlq.errors.${name}`)?.value?.text ?? undefined;

async function loadProgress(name: string, groups: string[], signal: AbortSignal): Promise<ResendProgress> {
  const known: ResendProgress = new Map();
  for (const group of groups) {
    try {
      const input = { path: { name }, query: { group } };
      const { progress } = await call("GET /v1/topics/{name}/records/dead-letters", input, signal);
      if (progress) known.set(group, progress);
    } catch (error) {
      // A user may have the right for the progress of only some groups.
      if (!(error instanceof ApiError) || error.isTemporary) throw error;
    }
  }
  return known;
}

function stateOf({ partition, offset }: Found, progress?: Api["LetterProgress"][]) {
  if (!progress) return null;
  const isDone = progress.some((one) => one.partition === partition && offset < one.next_offset);
  return isDone ? <Badge>sent or skipped</Badge> : <Badge tone="warn">waiting</Badge>;
}

function letterCell(record: Found, progress?: ResendProgress) {
  const [group, reason = ""] = [headerOf(record, "group"), headerOf(record, "message")];
  if (group === undefined) return undefined;
  return (
    <div class="letter">
      <div>
        {stateOf(record, progress?.get(group))} <span class="muted">{visible(group.slice(0, REASON_CHARS))}</span>
      </div>
      {visible(reason.length > REASON_CHARS ? `${reason.slice(0, REASON_CHARS)}…` : reason)}
    </div>
  );
}

/** None if the records have no dead letter. */
export function useLetterColumns(topic: string, records: Found[]): Column<Found>[] {
  const groups = [...new Set(records.flatMap((record) => headerOf(record, "group") ?? []))].slice(0, GROUPS_MAX);
  const key = JSON.stringify([topic, groups.toSorted()]);
  const { data } = useFresh(key, (signal) => loadProgress(topic, groups, signal), POLL_MS);
  return groups.length
    ? [{ title: "Group and reason", style: "note", cell: (record) => letterCell(record, data) }]
    : [];
}
