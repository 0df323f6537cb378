// JSON without rounding: an integer that a number cannot hold is a bigint, and records are indented as text.

/** A 64-bit integer of the API. */
export type Int = number | bigint;

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
/** No key in a response is chosen by users, so this one cannot occur. */
const MARK = "$integer";
/** Deeper levels get no more spaces, whose number would grow with the square of the text's length. */
const INDENT_MAX = 32;

export function parse(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const isLarge = (token: string) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
  const marked = text.replace(TOKEN, (token) => (isLarge(token) ? `{"${MARK}":"${token}"}` : token));
  return JSON.parse(marked, (_, value: unknown) =>
    value && typeof value === "object" && MARK in value ? BigInt(value[MARK] as string) : value,
  );
}

export function stringify(value: unknown): string {
  if (typeof value === "bigint") return String(value);
  if (Array.isArray(value)) return `[${value.map(stringify).join()}]`;
  if (!value || typeof value !== "object") return JSON.stringify(value);
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return `{${fields.map(([name, field]) => `${JSON.stringify(name)}:${stringify(field)}`).join()}}`;
}

export interface Token {
  text: string;
  kind?: "name" | "string" | "literal";
}

/** Changes only white space: numbers, escapes, order and repeated keys stay. Undefined if the text is not JSON. */
export function indent(json: string): Token[] | undefined {
  try {
    JSON.parse(json);
  } catch {
    return undefined;
  }
  const opens = (token?: string) => token === "{" || token === "[";
  const closes = (token?: string) => token === "}" || token === "]";
  const newline = (depth: number) => "\n" + "  ".repeat(Math.min(depth, INDENT_MAX));
  let depth = 0;
  return json.match(TOKEN)?.map((text, at, all): Token => {
    if (opens(text)) return { text: closes(all[at + 1]) ? text : text + newline(++depth) };
    if (closes(text)) return { text: opens(all[at - 1]) ? text : newline(--depth) + text };
    if (text === ",") return { text: text + newline(depth) };
    if (text === ":") return { text: ": " };
    if (all[at + 1] === ":") return { text, kind: "name" };
    return { text, kind: text.startsWith('"') ? "string" : "literal" };
  });
}

/** `text` is a value as it was written, or `{}` or `[]` with `children`. */
export interface Node {
  name?: string;
  text: string;
  children?: Node[];
}

/** For valid JSON. Numbers, order and repeated keys stay. */
export function treeOf(json: string): Node | undefined {
  const top: Node[] = [];
  const open = [top];
  let name: string | undefined;
  json.match(TOKEN)?.forEach((text, at, all) => {
    if (text === "}" || text === "]") open.pop();
    else if (all[at + 1] === ":") name = JSON.parse(text) as string;
    else if (text !== "," && text !== ":") {
      const brackets = text === "{" ? "{}" : text === "[" ? "[]" : undefined;
      const node: Node = brackets ? { name, text: brackets, children: [] } : { name, text };
      open.at(-1)?.push(node);
      if (node.children) open.push(node.children);
      name = undefined;
    }
  });
  return top[0];
}
