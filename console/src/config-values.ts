// The values of a topic's configs: their units, and the changes that can delete records.

import { bytes, duration, parseInteger } from "./format";

const TIME_UNITS: Record<string, number> = { ms: 1 };
for (const [names, size] of Object.entries({
  "s sec secs second seconds": 1000,
  "m min mins minute minutes": 60_000,
  "h hr hrs hour hours": 3_600_000,
  "d day days": 86_400_000,
  "w week weeks": 604_800_000,
})) {
  for (const name of names.split(" ")) TIME_UNITS[name] = size;
}
const SIZE_UNITS: Record<string, number> = { b: 1 };
["k", "m", "g", "t"].forEach((prefix, index) => {
  SIZE_UNITS[`${prefix}b`] = 1000 ** (index + 1);
  SIZE_UNITS[`${prefix}ib`] = 1024 ** (index + 1);
});

const PART = /(\d+(?:\.\d+)?)\s*([a-z]+)\s*/gi;
const isInteger = (text: string) => /^[+-]?\d+$/.test(text);
const isLimit = (name: string) => name === "retention.ms" || name === "retention.bytes";
const LOWER_DELETES = ["retention.hold.bytes", "min.compaction.lag.ms", "delete.retention.ms"];
const NEEDED_POLICIES: Record<string, string> = {
  "retention.ms": "delete",
  "retention.bytes": "delete",
  "retention.hold.groups": "delete",
  "retention.hold.bytes": "delete",
  "min.compaction.lag.ms": "compact",
  "delete.retention.ms": "compact",
};
const isTrue = (text: string) => text.toLowerCase() === "true";

/** The items of a list, such as the groups in `retention.hold.groups`. */
export const itemsOf = (list: string) => list.split(",").flatMap((item) => item.trim() || []);

/** Replaces a time or a size that has a unit by the number that Kafka's configs have. */
export function plainValue(name: string, typed: string): string {
  const text = typed.trim();
  const isTime = name.endsWith(".ms");
  if (isInteger(text) || !(isTime || name.endsWith(".bytes"))) return text;
  if (isLimit(name) && text.toLowerCase() === "unlimited") return "-1";
  // As a time, 1M could be a month.
  const sizeOf = (unit: string) => (isTime ? TIME_UNITS[unit] : SIZE_UNITS[unit.toLowerCase()]) ?? NaN;
  let sum = text && !text.replace(PART, "") ? 0 : NaN;
  for (const [, number, unit = ""] of text.matchAll(PART)) sum += Math.round(Number(number) * sizeOf(unit));
  if (Number.isSafeInteger(sum)) return String(sum);
  throw new Error(`${name} takes a number with its unit, such as ${isTime ? "30s, 12h or 7d" : "500MB or 1.5GiB"}.`);
}

/** Reads bytes per second, such as `10MB` or `1.5 MiB/s`. */
export function parseByteRate(typed: string): bigint {
  try {
    return parseInteger(plainValue("rate.bytes", typed.replace(/\/s\s*$/, "")));
  } catch (cause) {
    throw new Error(`"${typed}" is not a rate of bytes, such as 10MB or 1.5GiB.`, { cause });
  }
}

/** A plain value with its unit, if it has one. */
export function meaning(name: string, value: string): string | undefined {
  const format = name.endsWith(".ms") ? duration : name.endsWith(".bytes") ? bytes : undefined;
  if (value === "9223372036854775807" || (value === "-1" && name.includes("retention"))) return "unlimited";
  return /^\d{1,15}$/.test(value) ? format?.(Number(value)) : undefined;
}

/** Both values are plain. `inForce` is the topic's `cleanup.policy`, if it is known. */
export function canDelete(name: string, old: string, wanted: string, inForce?: string): boolean {
  const needed = NEEDED_POLICIES[name];
  if (needed && inForce !== undefined && !inForce.includes(needed)) return false;
  if (isLimit(name)) return BigInt(wanted) >= 0n && (BigInt(old) < 0n || BigInt(wanted) < BigInt(old));
  if (LOWER_DELETES.includes(name)) return BigInt(wanted) < BigInt(old);
  if (name === "retention.hold.groups") return itemsOf(old).some((group) => !itemsOf(wanted).includes(group));
  if (name === "cleanup.policy") return wanted.split(",").some((policy) => !old.includes(policy.trim()));
  if (name === "remote.storage.enable") return isTrue(old) && !isTrue(wanted);
  return name === "remote.log.delete.on.disable" && !isTrue(old) && isTrue(wanted);
}
