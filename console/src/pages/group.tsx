// One group: its lag over time, its offsets and its members.

import { type Api, byId, call } from "../api/client";
import { usePoll } from "../api/poll";
import { has } from "../api/session";
import { count, exact, plural, visible } from "../format";
import { link, useParams } from "../router";
import { Charts } from "../ui/chart";
import { Opens } from "../ui/dialog";
import { Confirm } from "../ui/form";
import {
  Badge,
  Bar,
  brokerLink,
  Facts,
  Heading,
  lagOf,
  Loaded,
  Notice,
  shown,
  Tabs,
  topicLink,
  transactionsLink,
  WHY_INCOMPLETE,
} from "../ui/parts";
import { type Column, Filters, LongTable, SwitchFilter, TextFilter } from "../ui/table";
import { CopyOffsets, DeleteOffsets, ResetOffsets } from "./group-offsets";
import { groupState } from "./groups";
import { Queue } from "./queue";

export function partitionsByTopic(topics?: Api["TopicPartitions"][] | null) {
  return topics?.map(({ topic, partitions }) => (
    <div key={topic}>
      {topicLink(topic)} {partitions.join(", ")}
    </div>
  ));
}

const MEMBERS: Column<Api["GroupMember"]>[] = [
  { title: "Client", style: "name", cell: (member) => member.client_id },
  { title: "Host", cell: (member) => member.host },
  { title: "Partitions", style: "name", cell: (member) => partitionsByTopic(member.assignment) },
  { title: "Member id", style: "name", cell: (member) => <small>{visible(member.member_id)}</small> },
  { title: "Instance id", style: "name", cell: (member) => member.instance_id },
];

function offsetLink({ topic, partition, offset, start_offset, beyond_end, lag }: Api["GroupPartition"]) {
  if (offset == null) return lag == null ? null : <Badge tone="warn">never committed</Badge>;
  const href = link(["topics", topic], { from: "offset", offset: String(offset), partitions: String(partition) });
  return (
    <>
      {beyond_end && <Badge tone="bad">beyond the end</Badge>}
      {offset < (start_offset ?? 0) && <Badge tone="warn">before the start</Badge>}{" "}
      <a href={href} title="Show the records that the group reads next">
        {exact(offset)}
      </a>
    </>
  );
}

const SKIPPED: Column<Api["GroupPartition"]> = {
  title: "Skipped",
  style: "number",
  hint: "Deleted before the group read them",
  cell: (one) => count(one.skipped_offsets),
};

const OPEN_TRANSACTION: Column<Api["GroupPartition"]> = {
  title: "Open transaction",
  hint: "Consumers with read_committed stop at its first record",
  cell: ({ topic, partition, open_transaction_offset: offset }) =>
    offset == null ? "" : <a href={transactionsLink(topic, partition)}>from offset {exact(offset)}</a>,
};

/** A lag that an outage hides may be the highest. */
const rankOf = (one: Api["GroupPartition"]) => (one.end_offset == null ? Number.MAX_VALUE : Number(one.lag ?? 0));

function Offsets({ group }: { group: Api["GroupDetails"] }) {
  const { search = "", worst } = useParams();
  const sizeOf = (one: Api["GroupPartition"]) => Number(one.lag ?? 0);
  const most = group.partitions.reduce((most, one) => Math.max(most, sizeOf(one)), 0);
  const clients = new Map(group.members.map((member) => [member.member_id, member.client_id]));
  const rows = group.partitions.filter(({ topic }) => topic.toLowerCase().includes(search.toLowerCase()));
  if (worst) rows.sort((a, b) => rankOf(b) - rankOf(a));
  const columns: Column<Api["GroupPartition"]>[] = [
    { title: "Topic", style: "name", cell: (one) => topicLink(one.topic) },
    { title: "Partition", style: "number", cell: (one) => one.partition },
    { title: "Offset", style: "number", cell: offsetLink },
    { title: "End offset", style: "number", cell: (one) => exact(one.end_offset) },
    {
      title: "Lag",
      cell: (one) => (
        <Bar label="Lag" value={sizeOf(one)} max={most} tone="warn">
          {count(one.lag)}
        </Bar>
      ),
    },
    ...(rows.some((one) => one.skipped_offsets) ? [SKIPPED] : []),
    ...(rows.some((one) => one.open_transaction_offset != null) ? [OPEN_TRANSACTION] : []),
    {
      title: "Client",
      style: "name",
      cell: (one) => one.member_ids.map((id) => clients.get(id) ?? id).join(", ") || null,
    },
  ];
  return (
    <>
      <Filters>
        <TextFilter label="Filter topics" />
        <SwitchFilter label="Highest lag first" param="worst" />
      </Filters>
      <LongTable columns={columns} rows={rows} empty="No offsets." />
    </>
  );
}

function Actions({ group }: { group: Api["GroupDetails"] }) {
  const id = group.group_id;
  const offset_count = group.partitions.filter((one) => one.offset != null).length;
  const remove = async () => {
    await call("DELETE /v1/groups/{group_id}", { ...byId(id), query: { id, offset_count } });
    location.hash = link(["groups"]);
  };
  return (
    <>
      <Opens label="Reset offsets" needs="operate" style="primary">
        <ResetOffsets group={group} />
      </Opens>
      {group.partitions.length > 0 && (
        <>
          <Opens label="Copy offsets" needs="operate">
            <CopyOffsets group={group} />
          </Opens>
          <Opens label="Delete offsets" needs="operate" style="danger">
            <DeleteOffsets group={group} />
          </Opens>
        </>
      )}
      <Opens label="Delete group" needs="operate" style="danger">
        <Confirm
          title={`Delete group ${shown(id)}`}
          submit="Delete"
          done={`Deleted group ${shown(id)}.`}
          action={remove}
        >
          This deletes its {plural(offset_count, "offset")}. Consumers that join it later start where auto.offset.reset
          says.
        </Confirm>
      </Opens>
    </>
  );
}

export function Group({ id }: { id: string }) {
  const polled = usePoll("GET /v1/groups/{group_id}", byId(id));
  return (
    <>
      <Heading parent="Groups" title={shown(id)} badges={polled.data && groupState(polled.data)}>
        {polled.data && <Actions group={polled.data} />}
      </Heading>
      <Loaded of={polled}>
        {(group) => (
          <>
            <Facts
              of={{
                Lag: lagOf(group),
                ...(group.skipped_offsets ? { Skipped: count(group.skipped_offsets) } : {}),
                Members: count(group.members.length),
                Partitions: count(group.partitions.length),
                Type: group.group_type,
                Assignor: group.assignor,
                Coordinator: brokerLink(group.coordinator),
              }}
            />
            <Notice tone="warn">
              {group.lag_incomplete && `The lag is incomplete. Possible causes: ${WHY_INCOMPLETE}`}
            </Notice>
            {has("read") && group.group_type === "share" && <Queue id={id} />}
            {has("read") && <Charts of={{ group: id }} kinds={["lag", "consumed"]} />}
            <Tabs
              views={{
                Offsets: <Offsets group={group} />,
                Members: <LongTable columns={MEMBERS} rows={group.members} empty="No members." />,
              }}
            />
          </>
        )}
      </Loaded>
    </>
  );
}
