// The cluster's health. The menu asks for it, and the overview shows the same response.

import { useLayoutEffect } from "preact/hooks";
import type { Api } from "../api/client";
import { type Polled, usePoll } from "../api/poll";
import { summaryText } from "../catch-up";
import { plural } from "../format";
import { link } from "../router";
import { Store, useStore } from "../store";
import { Badge, Notice, type Tone } from "../ui/parts";
import { AfterRestore } from "./restore";

const health = new Store<Polled<Api["ClusterHealth"]>>({});

function pageOf(kind: string): string | undefined {
  const state = /^partitions-(offline|under-.*)/.exec(kind)?.[1];
  if (state) return link(["partitions"], { state });
  if (kind === "copies-without-room") return link(["brokers"]);
  if (/^(healing|relief)-blocked/.test(kind)) return link(["moves"]);
  if (/broker|controller|gateway|disks|peers/.test(kind)) return link(["brokers"]);
  if (kind.startsWith("mirrors-")) return link(["mirrors"]);
  return kind === "tier-failing" ? link(["tier"]) : undefined;
}

export function HealthBadge() {
  const polled = usePoll("GET /v1/cluster/health", {});
  useLayoutEffect(() => health.set(polled), [polled]);
  const { data, error } = polled;
  return (
    <a href={link([])} aria-live="polite">
      {error ? (
        <Badge tone="bad">No answer</Badge>
      ) : (
        data && (
          <Badge tone={data.healthy ? "good" : "bad"}>
            {data.healthy ? "Healthy" : plural(data.problems.length, "problem")}
          </Badge>
        )
      )}
    </a>
  );
}

export const useProblems = () => useStore(health).data?.problems;

export function Problems({ of, tone }: { of?: Api["HealthProblem"][]; tone: Tone }) {
  if (!of?.length) return null;
  return (
    <Notice tone={tone}>
      <ul class="problems">
        {of.map(({ kind, detail }) => (
          <li key={kind + detail}>
            <a href={pageOf(kind)}>{kind}</a> <span>{detail}</span>
          </li>
        ))}
      </ul>
    </Notice>
  );
}

export function Health() {
  const { data, error } = useStore(health);
  if (error) return <Notice tone="bad">The cluster's health is unknown: {error}</Notice>;
  if (!data) return <Notice>Checking the cluster's health…</Notice>;
  return (
    <>
      <Notice tone="good">{data.healthy && "The cluster is healthy."}</Notice>
      <Problems of={data.problems} tone="bad" />
      {!data.healthy && data.catch_up && <Notice>{summaryText(data.catch_up)}</Notice>}
      <Problems of={data.warnings} tone="warn" />
      {data.warnings?.some(({ kind }) => kind === "deletions-paused") && <AfterRestore />}
    </>
  );
}
