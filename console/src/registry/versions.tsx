// The views of a subject's versions: one of them, their list, and the difference between two.

import { useMemo } from "preact/hooks";
import { useFresh } from "../api/poll";
import { useAclRefusal } from "../api/rights";
import { plural, visible } from "../format";
import { setParams, useParams } from "../router";
import { Empty, Facts, Loaded, Notice, Section } from "../ui/parts";
import { type Column, Filters, SwitchFilter, Table } from "../ui/table";
import { loadVersion, type SubjectVersion, POLL_MS, type Reference, registry, unless, type Version } from "./api";
import { DeleteButton } from "./delete";
import { diff, type Run, withContext } from "./diff";
import { DELETED, LoadedTable, referenceLink, Source, typeName, versionLink } from "./parts";
import { linesOf } from "./text";

export interface Versions {
  subject: string;
  /** Oldest first, with those that are soft-deleted. */
  all: number[];
  live: Set<number>;
  /** The last live version, or if there is none the last of all. */
  latest: Version;
}

const REFERENCE_COLUMNS: Column<Reference>[] = [
  { title: "Name", style: "name", cell: (reference) => reference.name },
  { title: "Refers to", style: "name", cell: referenceLink },
];

/** A reference that names no context is in that of its schema. */
function referencesOf({ subject, references = [] }: Version): Reference[] {
  const context = /^:\.[^:]*:/.exec(subject)?.[0] ?? "";
  return references.map((one) => (one.subject.startsWith(":.") ? one : { ...one, subject: context + one.subject }));
}

const columnsOf = ({ subject, live }: Versions): Column<Version>[] => [
  {
    title: "Version",
    style: "name",
    cell: ({ version }) => (
      <>
        {versionLink(subject, version)} {!live.has(version) && DELETED}
      </>
    ),
  },
  { title: "Schema id", cell: (version) => version.id },
  { title: "Type", cell: typeName },
  {
    title: "References",
    style: "name",
    cell: (version) =>
      version.references?.length
        ? referencesOf(version).map((one) => <div key={one.name}>{referenceLink(one)}</div>)
        : undefined,
  },
];

/** The version that a parameter names, and the control that changes it. */
function useChoice({ all, live }: Versions, label: string, param: string, initial: number) {
  const text = useParams()[param];
  const chosen = text ? Number(text) : initial;
  const control = (
    <select aria-label={label} value={chosen} onChange={(event) => setParams({ [param]: event.currentTarget.value })}>
      {!all.includes(chosen) && <option value={chosen}>Choose a version</option>}
      {all.toReversed().map((version) => (
        <option key={version} value={version}>
          Version {version}
          {live.has(version) ? "" : " (deleted)"}
        </option>
      ))}
    </select>
  );
  return [chosen, control] as const;
}

/** The schemas that keep a version from being deleted. */
function ReferencedBy({ subject, version }: Version) {
  const path = ["subjects", subject, "versions", version, "referencedby"];
  const ids = useFresh(String(version), (signal) => registry<number[]>("GET", path, { signal }), POLL_MS).data;
  const load = async (id: number, signal: AbortSignal) => ({
    id,
    uses: await registry<SubjectVersion[]>("GET", ["schemas", "ids", id, "versions"], { signal }).catch(
      unless(403, 404),
    ),
  });
  const columns: Column<{ id: number; uses?: SubjectVersion[] }>[] = [
    { title: "Schema id", cell: ({ id }) => id },
    {
      title: "Registered as",
      style: "name",
      cell: ({ uses }) => uses?.map((use, at) => <div key={at}>{referenceLink(use)}</div>),
    },
  ];
  return ids?.length ? (
    <Section title="Referenced by">
      <LoadedTable keys={ids} load={load} columns={columns} />
    </Section>
  ) : null;
}

export function OneVersion({ of }: { of: Versions }) {
  const [chosen, control] = useChoice(of, "Version", "version", of.latest.version);
  const polled = useFresh(String(chosen), (signal) => loadVersion(of.subject, chosen, signal), POLL_MS);
  const view = (version: Version) => (
    <>
      <Notice tone="warn">
        {!of.live.has(version.version) && "This version is deleted. Its records can still be decoded."}
      </Notice>
      <Facts small of={{ "Schema id": version.id, Type: typeName(version), GUID: version.guid }} />
      <Source text={version.schema} />
      {version.references?.[0] && (
        <Section title="References">
          <Table columns={REFERENCE_COLUMNS} rows={referencesOf(version)} />
        </Section>
      )}
      <ReferencedBy key={version.version} {...version} />
      {Object.entries({ Metadata: version.metadata, "Rules, which the registry does not run": version.ruleSet }).map(
        ([title, content]) =>
          content && (
            <Section key={title} title={title}>
              <Source text={JSON.stringify(content)} />
            </Section>
          ),
      )}
    </>
  );
  return (
    <>
      <Filters>{control}</Filters>
      <Loaded of={polled}>{view}</Loaded>
    </>
  );
}

export function VersionList({ of, mode }: { of: Versions; mode?: string }) {
  const { subject, all, live } = of;
  const aclRefusal = useAclRefusal({ subject });
  const actions: Column<Version> = {
    title: "Actions",
    style: "buttons",
    cell: ({ version }) => <DeleteButton {...{ subject, version, mode, aclRefusal }} isDeleted={!live.has(version)} />,
  };
  const load = (version: number, signal: AbortSignal) => loadVersion(subject, version, signal);
  return <LoadedTable keys={all.toReversed()} load={load} columns={[...columnsOf(of), actions]} />;
}

function Block({ kind, lines }: Run) {
  if (kind === "hidden") return <small>{plural(lines.length, "unchanged line")}</small>;
  const marked = (mark: string) => visible(lines.map((line) => `${mark} ${line}\n`).join(""));
  if (kind === "added") return <ins class="good">{marked("+")}</ins>;
  return kind === "removed" ? <del class="bad">{marked("-")}</del> : <span>{marked(" ")}</span>;
}

function Difference({ before, after }: { before: string; after: string }) {
  const { whole } = useParams();
  const runs = useMemo(() => diff(linesOf(before), linesOf(after)), [before, after]);
  if (!whole && runs.every((run) => run.kind === "same")) return <Empty>The texts are the same.</Empty>;
  return (
    <pre class="diff">
      {(whole ? runs : withContext(runs)).map((run, at) => (
        <Block key={at} {...run} />
      ))}
    </pre>
  );
}

export function Comparison({ of }: { of: Versions }) {
  const { subject, all, live, latest } = of;
  const earlier = all.filter((version) => version < latest.version);
  const previous = earlier.findLast((version) => live.has(version)) ?? earlier.at(-1) ?? latest.version;
  const [from, fromControl] = useChoice(of, "From", "from", previous);
  const [to, toControl] = useChoice(of, "To", "to", latest.version);
  const load = (signal: AbortSignal) =>
    Promise.all([loadVersion(subject, from, signal), loadVersion(subject, to, signal)]);
  const pair = useFresh(`${from} ${to}`, load, POLL_MS);
  if (all.length === 1) return <Empty>This subject has only one version.</Empty>;
  return (
    <>
      <Filters>
        From {fromControl} to {toControl}
        <SwitchFilter label="Whole text" param="whole" />
      </Filters>
      <Loaded of={pair}>
        {([before, after]) => (
          <>
            <Table columns={columnsOf(of)} rows={[before, after]} />
            <Difference before={before.schema} after={after.schema} />
          </>
        )}
      </Loaded>
    </>
  );
}
