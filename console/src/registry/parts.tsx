// What the pages of the schema registry share.

import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { indent } from "../api/json";
import { useFresh } from "../api/poll";
import { identity } from "../api/session";
import { GatewayLinks } from "../records/records";
import { Code } from "../records/viewer";
import { link } from "../router";
import { Badge, Empty, Heading, Loaded, Notice, shown } from "../ui/parts";
import { type Column, PagedTable, usePages } from "../ui/table";
import { type SubjectVersion, refusalOf, type Rules, type Schema, TYPES, useRegistry } from "./api";
import { plain } from "./text";

/** A browser has six connections to a server, and the shell's polls need some. */
const REQUESTS_MAX = 4;
/** Each row costs a request, and so a line in the audit log. */
const ROWS_POLL_MS = 120_000;

export const DELETED = <Badge tone="warn">deleted</Badge>;
export const typeName = ({ schemaType = "AVRO" }: Schema) => TYPES[schemaType];

export const subjectLink = (subject: string) => <a href={link(["schemas", subject])}>{shown(subject)}</a>;
export const versionLink = (subject: string, version: number, text = `Version ${version}`) => (
  <a href={link(["schemas", subject], { version: String(version) })}>{text}</a>
);
export const referenceLink = ({ subject, version }: SubjectVersion) =>
  versionLink(subject, version, `${shown(subject)}, version ${version}`);

export function Source({ text }: { text: string }) {
  return <Code pieces={useMemo(() => indent(plain(text)) ?? [{ text: plain(text) }], [text])} />;
}

type Page = (rules: Rules) => ComponentChildren;

function AtGateway({ children }: { children: Page }) {
  const registry = useRegistry();
  const off = (
    <Empty>
      <p>This gateway has no built-in schema registry.</p>
      <p>
        To serve one, set <code>schema-registry.built-in = true</code> on each gateway, or{" "}
        <code>schemaRegistry.builtIn=true</code> in the Helm chart.
      </p>
      <p>
        It excludes <code>schema-registry.url</code>. The schemas of an outside registry are on each topic's page.
      </p>
    </Empty>
  );
  if (registry.data?.isServed) return <>{children(registry.data)}</>;
  return (
    <>
      <Heading title="Schemas" />
      <Loaded of={registry}>{() => off}</Loaded>
    </>
  );
}

/** Shows a page if this server has the registry, or else says how to get one. */
export function WithRegistry({ children }: { children: Page }) {
  if (identity.value?.serves_records) return <AtGateway>{children}</AtGateway>;
  return (
    <>
      <Heading title="Schemas" />
      <GatewayLinks of="Schemas" />
    </>
  );
}

export function ModeNotice({ mode, of }: { mode?: string; of: "The registry" | "This subject" }) {
  if (mode === "IMPORT")
    return <Notice tone="warn">{of} is in the mode IMPORT: it takes only imported versions.</Notice>;
  if (!refusalOf(mode)) return null;
  return (
    <Notice tone="warn">
      {of} is read-only. Either its mode was set so, or the topic _schemas belongs to a mirror or to an outside
      registry.
    </Notice>
  );
}

/** The registry lists only names and numbers. This table pages them, and loads the rows that it shows. */
export function LoadedTable<K, T>(props: {
  keys: K[];
  load: (key: K, signal: AbortSignal) => Promise<T>;
  columns: Column<T>[];
  empty?: string;
}) {
  const { keys, load, ...table } = props;
  const pages = usePages();
  const { page_size, page_token } = pages.query;
  const lastStart = Math.max(0, Math.ceil(keys.length / page_size) - 1) * page_size;
  const start = Math.min(Number(page_token ?? 0), lastStart);
  const wanted = keys.slice(start, start + page_size);
  const loadPage = async (signal: AbortSignal) => {
    const rows: T[] = [];
    const waiting = wanted.entries();
    const work = async () => {
      for (const [at, key] of waiting) rows[at] = await load(key, signal);
    };
    await Promise.all(Array.from({ length: REQUESTS_MAX }, work));
    return { rows, total_count: keys.length, next_page_token: start < lastStart ? String(start + page_size) : null };
  };
  const page = useFresh(JSON.stringify([wanted, keys.length]), loadPage, ROWS_POLL_MS);
  return <PagedTable {...table} of={page} pages={pages} rows={({ rows }) => rows} />;
}
