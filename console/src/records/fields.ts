// A search's conditions on JSON fields. The URL has them in one parameter, one on each line.

/** The gateway's limit. */
const STEPS_MAX = 16;

export const conditionsOf = (parameter = "") => parameter.split("\n").filter((line) => line.trim());

/** Finds records that have this JSON value at the path. Undefined if a name could be taken for syntax. */
export function conditionOf(path: string[], value: string): string | undefined {
  if (path.length > STEPS_MAX + 1 || path.some((name) => /^\*?$|["\\\n\r]/.test(name))) return undefined;
  return `${path.map((name) => (/^\w+$/.test(name) ? name : `"${name}"`)).join(".")}=${value}`;
}
