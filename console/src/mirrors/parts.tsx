// What the pages and dialogs of mirrors share: states, findings, and the table of partitions.

import type { Api } from "../api/client";
import { count, duration, exact, type Maybe } from "../format";
import { Badge, Notice, type Tone, topicLink } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

const STATES: Record<string, Tone> = { active: "good", copying: "good", failed: "bad", stopped: "plain" };
const SEVERITIES: Record<string, Tone> = { blocker: "bad", warning: "warn" };

export const seconds = (value?: number | null) => duration(value == null ? null : Math.round(value * 1000));

interface Stateful {
  state: string;
  progress?: Api["MirrorProgress"];
  reason?: string | null;
  partitions?: Api["MirrorPartition"][];
  findings?: Api["MirrorFinding"][];
}

/** Whether records may not be arriving, although the state says that they are copied. */
function isImpaired({ progress, reason, partitions = [], findings = [] }: Stateful) {
  return (
    [reason, progress?.failed_count, progress?.unknown_count].some(Boolean) ||
    partitions.some((one) => one.reason) ||
    findings.some((one) => one.severity === "blocker")
  );
}

/** Without contact, the source may have any number of newer records. */
export function mirrorLag(of: Stateful, lag: Maybe) {
  return lag != null && of.state !== "stopped" && isImpaired(of) ? `≥ ${count(lag)}` : count(lag);
}

export function stateOf(of: Stateful) {
  const { state, progress } = of;
  const tone = STATES[state] ?? "warn";
  return (
    <>
      <Badge tone={tone === "good" && isImpaired(of) ? "warn" : tone}>{state}</Badge>{" "}
      {progress?.failed_count ? <Badge tone="bad">{count(progress.failed_count)} failed</Badge> : null}{" "}
      {progress?.unknown_count ? <Badge tone="warn">{count(progress.unknown_count)} unknown</Badge> : null}
    </>
  );
}

export function Findings({ of }: { of: Api["MirrorFinding"][] }) {
  return of.map(({ severity, kind, message, subjects, count: total }) => (
    <Notice key={kind + message} tone={SEVERITIES[severity]}>
      <strong>{severity}:</strong> {message}
      <div>
        <code>{subjects.join(", ")}</code>
        {subjects.length > 0 && total > subjects.length && ` and ${count(total - subjects.length)} more`}
      </div>
    </Notice>
  ));
}

const PARTITIONS: Column<Api["MirrorPartition"] & { topic: string }>[] = [
  { title: "Topic", style: "name", cell: (one) => topicLink(one.topic) },
  { title: "Partition", style: "number", cell: (one) => one.partition },
  { title: "State", cell: stateOf },
  { title: "End offset", style: "number", cell: (one) => exact(one.end_offset) },
  { title: "At the source", style: "number", cell: (one) => exact(one.source_end_offset) },
  { title: "Lag", style: "number", cell: (one) => mirrorLag(one, one.lag_offsets) },
  { title: "Behind", style: "number", cell: (one) => seconds(one.lag_seconds) },
  { title: "Last contact", style: "number", cell: (one) => seconds(one.contact_seconds) },
  { title: "Reason", style: "prose", cell: (one) => one.reason ?? "" },
];

/** Those with a reason come first. */
export function Partitions({ of }: { of: Api["MirrorTopic"][] }) {
  const rows = of.flatMap(({ name, partitions }) => partitions.map((one) => ({ ...one, topic: name })));
  rows.sort((a, b) => Number(!a.reason) - Number(!b.reason));
  return <LongTable columns={PARTITIONS} rows={rows} empty="No topic matches." />;
}
