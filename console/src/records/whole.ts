// Reads a record again, without the cuts of a search.

import { type Api, call } from "../api/client";
import { isWhole } from "./bytes";

type Found = Api["FoundRecord"];
export type Formats = Pick<Api["RecordSearch"], "key_format" | "value_format">;

export function isCut(record: Found): boolean {
  return !isWhole(record) || [record.key, record.value].some((part) => (part?.schema ?? part?.formatted)?.truncated);
}

export async function whole(name: string, record: Found, formats: Formats = {}): Promise<Found> {
  if (!isCut(record)) return record;
  const { partition, offset } = record;
  const body = { ...formats, partitions: [partition], offset, limit: 1, whole: true, read_uncommitted: true };
  const [found] = (await call("POST /v1/topics/{name}/records/search", { path: { name }, body })).records;
  if (found?.offset === offset && isWhole(found)) return found;
  throw new Error(`offset ${offset} of partition ${partition} cannot be read whole`);
}
