// Partitions: those of the cluster by state, topic and broker, and those of a topic with their offsets and replicas.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { replicaText } from "../catch-up";
import { bytes, count, exact } from "../format";
import { useParams } from "../router";
import { Dialog, Opens } from "../ui/dialog";
import { optionalNumber } from "../ui/form";
import { Badge, brokerLink, Heading, Replicas, topicLink, transactionsLink } from "../ui/parts";
import { ChoiceFilter, type Column, Filters, PagedTable, SwitchFilter, Table, TextFilter, usePages } from "../ui/table";
import { MoveButton } from "./move-dialogs";

const STATES: Api["PartitionState"][] = [
  "offline",
  "under-min-isr",
  "at-min-isr",
  "under-replicated",
  "reassigning",
  "not-preferred-leader",
];

const leaderOf = ({ leader }: { leader?: number | null }) =>
  leader == null ? <Badge tone="bad">No leader</Badge> : brokerLink(leader);
const OFFLINE = <Badge tone="bad">Takes no writes</Badge>;
const idsOf = (replicas: Api["ReplicaOffsets"][]) => replicas.map((replica) => replica.broker_id);

function inSync({ isr, replicas, min_insync_replicas, offline }: Api["PartitionOfTopic"]) {
  if (offline) return OFFLINE;
  const tone = isr.length < min_insync_replicas ? "bad" : isr.length < replicas.length ? "warn" : "good";
  return (
    <Badge tone={tone}>
      {isr.length} of {replicas.length}
    </Badge>
  );
}

/** Puts a column on the replicas that are behind before the buttons, while any row has such replicas. */
function withCatchUps<Row>(
  columns: Column<Row>[],
  rows: Row[] | undefined,
  of: (row: Row) => Api["CatchUp"][],
): Column<Row>[] {
  if (!rows?.some((row) => of(row).length > 0)) return columns;
  const cell = (row: Row) => of(row).map((one) => <div key={one.broker_id}>{replicaText(one)}</div>);
  return [...columns.slice(0, -1), { title: "Catching up", style: "note", cell }, ...columns.slice(-1)];
}

const OF_CLUSTER: Column<Api["PartitionOfTopic"]>[] = [
  { title: "Topic", style: "name", cell: (one) => topicLink(one.topic) },
  { title: "Partition", style: "number", cell: (one) => one.partition },
  { title: "Leader", cell: leaderOf },
  {
    title: "Replicas",
    cell: (one) => <Replicas ids={one.replicas} isr={one.isr} leader={one.leader} offline={one.offline} />,
  },
  { title: "In sync", cell: inSync },
  { title: "Minimum in sync", style: "number", cell: (one) => one.min_insync_replicas },
  { title: "Leader epoch", style: "number", cell: (one) => one.leader_epoch },
  { title: "Actions", style: "buttons", cell: (one) => <MoveButton {...one} /> },
];

export function Partitions() {
  const params = useParams();
  const state = STATES.find((one) => one === params.state);
  const pages = usePages();
  const topic = params.topic?.trim() || undefined;
  const broker = optionalNumber(params.broker ?? "");
  // Health links to a state, and its list must not look empty because only internal partitions are in it.
  const isNarrow = Boolean(state ?? topic);
  const internal = isNarrow || params.internal ? undefined : false;
  const polled = usePoll("GET /v1/partitions", { query: { state, topic, broker, internal, ...pages.query } });
  const brokers = usePoll("GET /v1/brokers", { query: { page_size: 1000 } }, 60_000).data?.brokers ?? [];
  const none = topic || broker !== undefined ? "No partition matches." : "No partitions yet.";
  return (
    <>
      <Heading title="Partitions" />
      <Filters>
        <TextFilter label="Exact topic" param="topic" />
        <ChoiceFilter
          label="Broker"
          param="broker"
          prefix="Broker "
          values={brokers.map((one) => String(one.broker_id))}
        />
        <ChoiceFilter label="State" param="state" values={STATES} />
        {!isNarrow && <SwitchFilter label="Internal topics" param="internal" />}
      </Filters>
      <PagedTable
        of={polled}
        pages={pages}
        columns={withCatchUps(OF_CLUSTER, polled.data?.partitions, (one) => one.catch_ups ?? [])}
        rows={(list) => list.partitions}
        empty={state ? "No partition is in this state." : none}
      />
    </>
  );
}

const REPLICAS: Column<Api["ReplicaOffsets"]>[] = [
  { title: "Replica", cell: (one) => brokerLink(one.broker_id) },
  {
    title: "State",
    cell: (one) =>
      one.log_end_offset == null ? (
        <Badge tone="bad">No answer</Badge>
      ) : one.in_sync ? (
        <Badge tone="good">{one.resting ? "Resting" : "In sync"}</Badge>
      ) : (
        <Badge tone="bad">Out of sync</Badge>
      ),
  },
  { title: "Log end", style: "number", cell: (one) => exact(one.log_end_offset) },
  { title: "Lag", style: "number", cell: (one) => count(one.lag) },
  { title: "Size", style: "number", cell: (one) => bytes(one.size_bytes) },
  { title: "Term", style: "number", cell: (one) => exact(one.term) },
  { title: "Last index", style: "number", cell: (one) => exact(one.last_log_index) },
  { title: "Committed", style: "number", cell: (one) => exact(one.commit_index) },
  { title: "Applied", style: "number", cell: (one) => exact(one.applied_index) },
];

/** The highest one, which is unknown if one is. */
function followerLag({ replicas }: Api["PartitionOffsets"]) {
  const lags = replicas.map((replica) => replica.lag);
  return count(lags.reduce((most, lag) => (most == null || lag == null ? null : lag > most ? lag : most), 0));
}

export function TopicPartitions({ name }: { name: string }) {
  const pages = usePages();
  const polled = usePoll("GET /v1/topics/{name}/offsets", { path: { name }, query: pages.query });
  const buttons = ({ partition, replicas, target }: Api["PartitionOffsets"]) => (
    <>
      <Opens label="Replicas">
        <Dialog title={`Replicas of ${name}-${partition}`} shape="wide">
          <Table columns={REPLICAS} rows={replicas} />
        </Dialog>
      </Opens>
      <MoveButton
        topic={name}
        topic_id={polled.data?.topic_id}
        partition={partition}
        replicas={idsOf(replicas)}
        target={target}
      />
    </>
  );
  const columns: Column<Api["PartitionOffsets"]>[] = [
    { title: "Partition", cell: (one) => one.partition },
    {
      title: "Leader",
      style: "wraps",
      cell: (one) => (
        <>
          {leaderOf(one)} {one.offline && OFFLINE}
        </>
      ),
    },
    {
      title: "Replicas",
      cell: ({ replicas, leader, offline }) => (
        <Replicas ids={idsOf(replicas)} isr={idsOf(replicas.filter((one) => one.in_sync))} {...{ leader, offline }} />
      ),
    },
    { title: "Start offset", style: "number", cell: (one) => exact(one.start_offset) },
    {
      title: "Last stable",
      style: "number",
      hint: "Below the end while a transaction is open",
      cell: ({ partition, last_stable_offset: stable, end_offset: end }) =>
        stable != null && end != null && stable < end ? (
          <a href={transactionsLink(name, partition)} title="Show the open transaction">
            {exact(stable)}
          </a>
        ) : (
          exact(stable)
        ),
    },
    { title: "End offset", style: "number", hint: "The high watermark", cell: (one) => exact(one.end_offset) },
    { title: "Follower lag", style: "number", cell: followerLag },
    { title: "Size", style: "number", cell: (one) => bytes(one.size_bytes) },
    { title: "Actions", style: "buttons", cell: buttons },
  ];
  const shown = withCatchUps(columns, polled.data?.partitions, (one) =>
    one.replicas.flatMap((it) => it.catch_up ?? []),
  );
  return <PagedTable of={polled} pages={pages} columns={shown} rows={(list) => list.partitions} />;
}
