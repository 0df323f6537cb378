// Unfinished moves of replicas, with their progress.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { replicaText, summaryText } from "../catch-up";
import { byteRate, bytes, count, plural } from "../format";
import { link } from "../router";
import { Opens } from "../ui/dialog";
import { Badge, Bar, Facts, Heading, Notice, topicLink } from "../ui/parts";
import { type Column, PagedTable, usePages } from "../ui/table";
import { Balancer } from "./balancer";
import { RecentEvents } from "./events";
import { ElectLeaders, Limits, PartitionsDialog, Rebalance } from "./move-dialogs";

function progressOf({ active, adding, progress }: Api["Reassignment"]) {
  if (!active) return <Badge>Waiting</Badge>;
  if (adding.length === 0) return <Badge>Finishing</Badge>;
  const bar = (id: number) => {
    const { copy, lag_entries: lag, catch_up } = progress?.replicas.find((replica) => replica.broker_id === id) ?? {};
    const label = `Broker ${id}`;
    const text = catch_up?.remaining_bytes == null ? undefined : replicaText(catch_up);
    if (copy)
      return (
        <Bar label={label} value={copy.copied_bytes} max={copy.total_bytes}>
          {text ?? `${label}: ${bytes(copy.copied_bytes)} of ${bytes(copy.total_bytes)}`}
        </Bar>
      );
    if (!progress || lag == null)
      return (
        <Bar label={label} value={0} max={1}>
          {text ?? `${label}: no progress reported`}
        </Bar>
      );
    return (
      <Bar label={label} value={Number(progress.log_entries) - Number(lag)} max={progress.log_entries}>
        {text ?? `${label}: ${count(lag)} entries behind`}
      </Bar>
    );
  };
  return adding.map((id) => <div key={id}>{bar(id)}</div>);
}

function cancelButton(move?: Api["Reassignment"]) {
  const query = { topic: move?.topic, partition: move?.partition, target: move?.target.join(",") };
  const what = move ? `the move of ${move.topic}-${move.partition}` : "all moves";
  return (
    <Opens label={move ? "Cancel" : "Cancel all"} needs="operate" style="danger">
      <PartitionsDialog
        title={`Cancel ${what}`}
        submit="Stop moving"
        danger
        send={() => call("DELETE /v1/reassignments", { query })}
        done={(cancelled) => `Cancelled ${plural(cancelled, "move")}.`}
      >
        The original replicas stay, and what was copied so far is dropped. If the balancer was spreading a topic, that
        topic is excluded from balancing. To stop the moves of a drain, end it on its broker's page.
      </PartitionsDialog>
    </Opens>
  );
}

const COLUMNS: Column<Api["Reassignment"]>[] = [
  { title: "Topic", style: "name", cell: (move) => topicLink(move.topic) },
  { title: "Partition", style: "number", cell: (move) => move.partition },
  { title: "Brokers", cell: (move) => `${move.original.join(", ")} → ${move.target.join(", ")}` },
  { title: "Cause", cell: (move) => move.cause },
  { title: "Progress", cell: progressOf },
  { title: "Actions", style: "buttons", cell: cancelButton },
];

export function Moves() {
  const pages = usePages();
  const moves = usePoll("GET /v1/reassignments", { query: pages.query }, 2000);
  const settings = usePoll("GET /v1/cluster/settings", {}).data;
  const left = usePoll("GET /v1/cluster", {}, 2000).data?.reassigning_partition_count;
  const limit = settings?.reassignment_bytes_per_second;
  return (
    <>
      <Heading title="Moves">
        {Boolean(left) && cancelButton()}
        {settings && (
          <Opens label="Limits" needs="operate">
            <Limits settings={settings} />
          </Opens>
        )}
        <Opens label="Elect leaders" needs="operate">
          <ElectLeaders />
        </Opens>
        <Opens label="Rebalance" needs="operate" style="primary">
          <Rebalance />
        </Opens>
      </Heading>
      <Facts
        of={{
          "Moves left": count(left),
          "At a time": settings?.reassignment_parallel_max,
          "Into one broker": settings && (limit ? byteRate(limit) : "Unlimited"),
          "Leader balance": settings && (settings.leader_balance_enable ? "Automatic" : "Off"),
        }}
      />
      {moves.data?.catch_up && <Notice>{summaryText(moves.data.catch_up)}</Notice>}
      <PagedTable
        of={moves}
        pages={pages}
        columns={COLUMNS}
        rows={(list) => list.reassignments}
        rowKey={(move) => `${move.topic}-${move.partition}`}
        empty={
          <p>
            Nothing is moving. Rebalance the cluster, or move a single <a href={link(["partitions"])}>partition</a>.
          </p>
        }
      />
      <Balancer />
      <RecentEvents category="move" />
    </>
  );
}
