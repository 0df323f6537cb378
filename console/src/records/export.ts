// Saves records as the lines that `chronik topic produce --input json` reads.
//
// Invariant: the file has whole records, and those of a partition in their order, or there is no file.

import type { Api } from "../api/client";
import { indent, stringify } from "../api/json";
import { plural } from "../format";
import { save } from "./bytes";
import type { Progress } from "./search";
import { whole } from "./whole";

const BYTES_MAX = 256 << 20;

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
export function summaryOf({ records, hasMore, dropped, problems, openTransactions, undecoded }: Progress): string {
  const waiting = openTransactions.reduce((sum, open) => sum + Number(open.waiting_offsets), 0);
  const lacks = [
    (hasMore || dropped) && "records that are not listed",
    waiting > 0 && `${plural(waiting, "offset")} behind open transactions`,
    undecoded > 0 && `${plural(undecoded, "record")} that could not be decoded`,
    problems.length > 0 && "what could not be read",
  ].filter(Boolean);
  return `Exported ${plural(records.length, "record")}.${lacks.length ? ` Left out: ${lacks.join(", ")}.` : ""}`;
}

export async function exportRecords(topic: string, records: Found[]) {
  let text = "";
  for (const record of records.toSorted((a, b) => a.partition - b.partition || (a.offset < b.offset ? -1 : 1))) {
    text += lineOf(await whole(topic, record));
    if (text.length > BYTES_MAX) throw new Error("too large for a browser; use chronik topic consume --output json");
  }
  save(`${topic}.jsonl`, text);
}
