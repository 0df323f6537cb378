// The bytes of keys, values and headers as text, hex and base64.

import { type Api, messageOf } from "../api/client";
import { indent } from "../api/json";
import { visible } from "../format";

type Part = Api["RecordBytes"];

/** A field of the form for new records. */
export interface Draft {
  format: string;
  text: string;
  /** In a copy that is edited as JSON: the schema of the original, and its bytes. */
  original?: { schemaId: number; base64: string };
}

/** Formats that the gateway reads and writes, besides text, JSON, hex and base64. */
const ENCODINGS = {
  registry: "Schema",
  msgpack: "MessagePack",
  cbor: "CBOR",
  uuid: "UUID",
  int8: "int8",
  int16: "int16",
  int32: "int32",
  int64: "int64",
  uint8: "uint8",
  uint16: "uint16",
  uint32: "uint32",
  uint64: "uint64",
  float32: "float32",
  float64: "float64",
};
const PLAIN = { text: "Text", json: "JSON", hex: "Hex", base64: "Base64" };

export const READ_FORMATS: Record<Api["RecordFormat"], string> = { ...PLAIN, ...ENCODINGS };
export const HEADER_FORMATS = { ...PLAIN, null: "Null" };
export const WRITE_FORMATS = { ...HEADER_FORMATS, ...ENCODINGS };

/** Undefined for the formats that the console turns into bytes by itself. */
export const encodingOf = (format: string) => (format in ENCODINGS ? (format as Api["RecordFormat"]) : undefined);

export function bytesOf({ text, base64 }: Part): Uint8Array {
  return text == null
    ? Uint8Array.from(atob(base64 ?? ""), (char) => char.charCodeAt(0))
    : new TextEncoder().encode(text);
}

export const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

export function hexDump(bytes: Uint8Array): string {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const letters = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex(line).padEnd(47)}  ${letters}`);
  }
  return lines.join("\n");
}

/** Undefined unless the gateway would encode the JSON as the original was: after its id, and as the first message. */
function decodedDraftOf(part: Part): Draft | undefined {
  const { schema, base64 } = part;
  if (!schema?.json || schema.truncated || !base64) return undefined;
  const head = bytesOf({ ...part, base64: base64.slice(0, 8) });
  const hasId = head.length >= 5 && head[0] === 0 && new DataView(head.buffer).getUint32(1) === schema.id;
  const text = (indent(schema.json) ?? []).map((token) => token.text).join("");
  const isEditable = text !== "" && !text.includes("\r") && visible(text) === text;
  if (!hasId || !isEditable || (schema.format === "protobuf" && head[5] !== 0)) return undefined;
  return { format: "registry", text, original: { schemaId: schema.id, base64 } };
}

/** A text field would change carriage returns and obey bidi controls, so such text is edited as hex. */
export function draftOf(part?: Part | null): Draft {
  if (!part) return { format: "null", text: "" };
  if (part.text != null && !part.text.includes("\r") && visible(part.text) === part.text)
    return { format: "text", text: part.text };
  return decodedDraftOf(part) ?? { format: "hex", text: hex(bytesOf(part)) };
}

/** Returns neither field for null. JSON is checked, and sent as it was typed. */
export function encode(label: string, { format, text }: Draft): { text?: string; base64?: string } {
  const dense = text.replace(/\s/g, "");
  if (format === "null") return {};
  if (format === "base64") return { base64: dense };
  if (format === "hex") {
    if (dense.length % 2 || /[^\da-f]/i.test(dense)) throw new Error(`${label} is not pairs of hex digits.`);
    return { base64: btoa(dense.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)))) };
  }
  try {
    if (format === "json") JSON.parse(text);
  } catch (error) {
    throw new Error(`${label} is not JSON: ${messageOf(error)}`, { cause: error });
  }
  return { text };
}

export function isWhole({ key, value, headers, header_count }: Api["FoundRecord"]): boolean {
  const parts = [key, value, ...headers.map((header) => header.value)];
  return headers.length === header_count && !parts.some((part) => part?.truncated);
}

export function save(name: string, content: BlobPart) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** The result of the schema or of the chosen format. */
export function decodingOf({ schema, formatted }: Part): Partial<Api["FormattedBytes"]> {
  return schema ? { ...schema, text: schema.json, is_json: true } : (formatted ?? {});
}

/** Undefined unless it is whole and valid. */
export function jsonOf(part: Part): string | undefined {
  const { text, is_json, truncated } = decodingOf(part);
  const json = text == null ? !part.truncated && part.text : !truncated && is_json && text;
  if (!json) return undefined;
  try {
    JSON.parse(json);
    return json;
  } catch {
    return undefined;
  }
}
