// How far replicas are behind, and how long they will take, as text.

import type { Api } from "./api/client";
import { bytes, duration, type Maybe, plural } from "./format";

const STATES: Record<string, string> = {
  waiting: "waiting for other replicas",
  "not-catching-up": "not catching up",
  "no-room": "a disk lacks room",
};

function outlook(state: string, timeLeftMs: Maybe, bound: string) {
  if (timeLeftMs == null) return STATES[state] ?? "time unknown";
  return `${bound} ${duration(Math.ceil(Number(timeLeftMs) / 1000) * 1000 || 1000)}`;
}

export function replicaText(replica: Api["CatchUp"]) {
  const { broker_id, method, state, remaining_bytes, time_left_ms, lacking_bytes } = replica;
  const name = `Broker ${broker_id}${method === "entries" ? "" : ` (${method})`}`;
  if (remaining_bytes == null) return `${name}: no progress reported`;
  const rest = lacking_bytes == null ? outlook(state, time_left_ms, "about") : `the disk lacks ${bytes(lacking_bytes)}`;
  return `${name}: ${bytes(remaining_bytes)} left, ${rest}`;
}

/** The bytes and the time are lower bounds if they leave replicas out. */
export function summaryText(summary: Api["CatchUpSummary"]) {
  const { replica_count, unknown_count, remaining_bytes, state, time_left_ms } = summary;
  const name = `${plural(replica_count, "replica")} behind`;
  if (unknown_count === replica_count) return `${name}: no progress reported`;
  const left = `${unknown_count ? "at least " : ""}${bytes(remaining_bytes)} left`;
  return `${name}: ${left}, ${outlook(state, time_left_ms, unknown_count ? "at least" : "about")}`;
}
