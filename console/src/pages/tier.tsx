// The S3 tier: what is on the disks, what is in the bucket, and what waits or fails.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { bytes, count, duration, exact } from "../format";
import { link } from "../router";
import { Badge, Empty, Facts, Heading, Loaded } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

const INTERVAL_MS = 10_000;

const SIZES: Column<Api["TierTopic"] | Api["TierPartition"]>[] = [
  { title: "On disk", style: "number", cell: (one) => bytes(one.local_bytes) },
  { title: "In the bucket", style: "number", cell: (one) => bytes(one.bucket_bytes) },
  { title: "Waiting", style: "number", cell: (one) => bytes(one.waiting_bytes) },
  { title: "Longest wait", style: "number", cell: (one) => duration(one.waiting_ms) },
  { title: "Failure", style: "name", cell: ({ failure }) => (failure ? <span class="alarming">{failure}</span> : "") },
];

const TOPICS: Column<Api["TierTopic"]>[] = [
  { title: "Topic", style: "name", cell: ({ name }) => <a href={link(["tier", name])}>{name}</a> },
  { title: "Mode", cell: ({ mode, failing_count }) => <Badge tone={failing_count ? "bad" : "plain"}>{mode}</Badge> },
  ...SIZES,
];

const PARTITIONS: Column<Api["TierPartition"]>[] = [
  { title: "Partition", cell: (one) => one.partition },
  { title: "Start offset", style: "number", cell: (one) => exact(one.log_start_offset) },
  { title: "On disk from", style: "number", cell: (one) => exact(one.local_start_offset) },
  { title: "Uploaded below", style: "number", cell: (one) => exact(one.bucket_end_offset) },
  { title: "End offset", style: "number", cell: (one) => exact(one.high_watermark) },
  ...SIZES,
];

function Totals({ topics }: { topics: Api["TierTopic"][] }) {
  const sum = (field: keyof Api["TierTopic"]) =>
    topics.some((topic) => topic[field] == null) ? null : topics.reduce((sum, topic) => sum + Number(topic[field]), 0);
  return (
    <Facts
      of={{
        "On disk": bytes(sum("local_bytes")),
        "In the bucket": bytes(sum("bucket_bytes")),
        "Waiting for upload": bytes(sum("waiting_bytes")),
        "Failing partitions": count(sum("failing_count")),
      }}
    />
  );
}

export function Tier() {
  const polled = usePoll("GET /v1/tier", {}, INTERVAL_MS);
  const hint = polled.data?.url
    ? "Set remote.storage.enable in a topic's configs."
    : "Brokers and controllers need the setting bucket.url.";
  return (
    <>
      <Heading title="Tier">
        <code class="muted">{polled.data?.url}</code>
      </Heading>
      <Loaded of={polled}>
        {({ topics }) =>
          topics.length ? (
            <>
              <Totals topics={topics} />
              <LongTable columns={TOPICS} rows={topics} />
            </>
          ) : (
            <Empty>No topic keeps records in a bucket. {hint}</Empty>
          )
        }
      </Loaded>
    </>
  );
}

export function TierTopic({ id }: { id: string }) {
  return (
    <>
      <Heading parent="Tier" title={id}>
        <a href={link(["topics", id], { tab: "configs" })}>Configs of the topic</a>
      </Heading>
      <Loaded of={usePoll("GET /v1/tier", { query: { topic: id } }, INTERVAL_MS)}>
        {({ topics }) => (
          <>
            <Totals topics={topics} />
            <LongTable columns={PARTITIONS} rows={topics[0]?.partitions ?? []} />
          </>
        )}
      </Loaded>
    </>
  );
}
