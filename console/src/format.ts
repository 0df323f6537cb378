// Numbers and times as text. Unknown values are a dash, never 0.

import type { Int } from "./api/json";

export type Maybe = Int | null | undefined;
export const UNKNOWN = "–";

const known = (format: (value: Int) => string) => (value: Maybe) => (value == null ? UNKNOWN : format(value));
const grouped = new Intl.NumberFormat("en-US");
const rounded = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/** For offsets and ids, which users copy. */
export const exact = known(String);
export const count = known((value) => grouped.format(value));
export const compact = known((value) => rounded.format(Math.round(Number(value) * 100) / 100));
export const rate = known((value) => `${compact(value)}/s`);
export const plural = (value: Int, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export const bytes = known((value) => {
  let size = Number(value);
  let unit = "B";
  for (const next of ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]) {
    if (size >= 1024) [size, unit] = [size / 1024, next];
  }
  return `${Number(size.toFixed(size < 100 ? 1 : 0))} ${unit}`;
});
export const byteRate = known((value) => `${bytes(value)}/s`);

export const duration = known((ms) => {
  const units = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000 });
  const [unit, size] = units.find(([, size]) => ms >= size) ?? ["ms", 1];
  return `${Number((Number(ms) / size).toFixed(1))} ${unit}`;
});

/** In the browser's time zone. Producers choose timestamps, so one may be no date at all. */
export const preciseTime = known((ms) => {
  const local = new Date(Number(ms) - new Date(Number(ms)).getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? String(ms) : local.toISOString().replace("T", " ").slice(0, -1);
});
export const time = (ms: Maybe) => preciseTime(ms).replace(/\.\d+$/, "");

/** These characters would reorder the text around them, so that `001 RUE` could read `EUR 100`. */
export const visible = (text: string) =>
  text.replace(/\p{Bidi_Control}/gu, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Reads a user's input without rounding it. */
export function parseInteger(text: string): bigint {
  const value = /^\s*[+-]?\d+\s*$/.test(text) ? BigInt(text) : undefined;
  if (value === undefined || BigInt.asIntN(64, value) !== value) throw new Error(`"${text}" is not a 64-bit integer.`);
  return value;
}

/** More than any topic has partitions. */
const RANGE_MAX = 100_000;

/** Reads a list of brokers or partitions, such as `0-2, 5`. */
export function parseIds(text: string): number[] {
  return (text.replace(/(\d)\s*-\s*(?=\d)/g, "$1-").match(/[^\s,]+/g) ?? []).flatMap((word) => {
    const [, first, last = first] = /^(\d{1,9})(?:-(\d{1,9}))?$/.exec(word) ?? [];
    const length = Number(last) - Number(first) + 1;
    if (!(length >= 1 && length <= RANGE_MAX)) throw new Error(`"${word}" is not a number, or a range such as 0-2.`);
    return Array.from({ length }, (_, at) => Number(first) + at);
  });
}
