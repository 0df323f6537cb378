// Times as people type them. The forms are those of the commands, but a time without a zone is in the browser's.

const UNITS: [RegExp, number][] = [
  [/^ms$/, 1],
  [/^(s|secs?|seconds?)$/, 1000],
  [/^(m|mins?|minutes?)$/, 60_000],
  [/^(h|hrs?|hours?)$/, 3_600_000],
  [/^(d|days?)$/, 86_400_000],
  [/^(w|weeks?)$/, 604_800_000],
];
const AGE_PART = /(\d+(?:\.\d+)?)\s*([a-z]+)\s*/g;
const DATE = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?\s*(Z|UTC|[+-]\d\d:?\d\d)?)?$/i;

function ageOf(text: string): number | undefined {
  let sum = 0;
  const rest = text.replace(AGE_PART, (_, number: string, unit: string) => {
    sum += Number(number) * (UNITS.find(([names]) => names.test(unit))?.[1] ?? NaN);
    return "";
  });
  return text && !rest && !Number.isNaN(sum) ? Math.round(sum) : undefined;
}

function dateOf(text: string): number {
  const [, year, month = "", day = "", hour = "0", minute = "00", second = "00", fraction = "", zone = ""] =
    DATE.exec(text) ?? [];
  // The platform would turn February 30 into a day of March.
  if (!year || new Date(`${year}-${month}-${day}`).getUTCDate() !== Number(day)) return NaN;
  const clock = `${hour.padStart(2, "0")}:${minute}:${second}.${fraction.padEnd(3, "0").slice(0, 3)}`;
  const offset = /^[a-z]/i.test(zone) ? "Z" : zone.replace(/(\d\d)(\d\d)/, "$1:$2");
  return Date.parse(`${year}-${month}-${day}T${clock}${offset}`);
}

/** Reads a date, a Unix time or an age, and returns milliseconds since 1970. */
export function parseTime(typed: string, now = Date.now()): number {
  const text = typed.trim();
  const age = text === "now" ? 0 : ageOf(text.replace(/^-| ago$/, ""));
  if (age !== undefined) return Math.max(now - age, 0);
  // Eight digits are a date. From 2001 to 2286, each unit of Unix time has a length of its own.
  if (/^\d+$/.test(text) && text.length !== 8) {
    if (text === "0" || /^[1-9]\d{9}(\d{3}){0,3}$/.test(text)) return Number(text.padEnd(13, "0").slice(0, 13));
    throw new Error(`${text} is no time since 2001 in seconds or milliseconds. An age needs its unit, such as 15m.`);
  }
  const time = dateOf(text);
  if (time >= 0) return time;
  throw new Error(`"${text}" is no date since 1970 (2026-01-31 12:00), Unix time or age (1h30m).`);
}
