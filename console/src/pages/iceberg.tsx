// Iceberg tables and their lag. They are known from the groups to which chronik-iceberg commits each table's offsets.

import { type Api, byId } from "../api/client";
import { usePoll } from "../api/poll";
import { count, exact, plural, visible } from "../format";
import { link } from "../router";
import { Charts } from "../ui/chart";
import { Badge, Bar, Facts, groupLink, Heading, lagOf, Loaded, Notice, topicLink, WHY_INCOMPLETE } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";
import { lagAndSkipped } from "./groups";

/** A table's group has this prefix, followed by the table's namespace and name. */
const GROUP_PREFIX = "chronik-iceberg.";
const LAG_HINT = "Offsets that are not in the table yet";

type Group = Api["GroupSummary"];
type Partition = Api["GroupPartition"];

/** The route's search also finds the prefix in the middle of an id. */
const tablesOf = ({ groups }: Api["Groups"]) => groups.filter(({ group_id }) => group_id.startsWith(GROUP_PREFIX));

function tableLink({ group_id }: Group) {
  const name = group_id.slice(GROUP_PREFIX.length);
  return <a href={link(["iceberg", name])}>{visible(name)}</a>;
}

const topicLinks = (topics: string[]) => <span class="words">{topics.map(topicLink)}</span>;

const TABLES: Column<Group>[] = [
  { title: "Table", style: "name", cell: tableLink },
  { title: "Topic", style: "name", cell: ({ topics }) => topicLinks(topics) },
  { title: "Lag", style: "number", hint: LAG_HINT, cell: lagAndSkipped },
];

const NO_TABLES = (
  <p>
    No Iceberg tables. To write topics into tables, run <code>chronik iceberg --config FILE</code>. A table appears here
    after its first pass.
  </p>
);

export function IcebergTables() {
  const polled = usePoll("GET /v1/groups", { query: { search: GROUP_PREFIX } });
  return (
    <>
      <Heading title="Iceberg tables" />
      <Notice tone="warn">
        {polled.data?.complete === false && "A coordinator did not respond, so tables may be missing."}
      </Notice>
      <Loaded of={polled}>
        {(list) => (
          <>
            <LongTable columns={TABLES} rows={tablesOf(list)} rowKey={(one) => one.group_id} empty={NO_TABLES} />
            {tablesOf(list).length > 0 && (
              <small>
                The lag grows between commits, which are five minutes apart by default. If it never falls,{" "}
                <code>/tables</code> on the HTTP port of chronik-iceberg has the cause.
              </small>
            )}
          </>
        )}
      </Loaded>
    </>
  );
}

function nextOffset({ offset, start_offset, beyond_end }: Partition) {
  return (
    <>
      {beyond_end && <Badge tone="bad">beyond the end</Badge>}
      {offset != null && offset < (start_offset ?? 0) && <Badge tone="warn">overtaken by retention</Badge>}{" "}
      {exact(offset)}
    </>
  );
}

function Partitions({ partitions }: { partitions: Partition[] }) {
  const most = partitions.reduce((most, one) => Math.max(most, Number(one.lag ?? 0)), 0);
  const columns: Column<Partition>[] = [
    { title: "Topic", style: "name", cell: (one) => topicLink(one.topic) },
    { title: "Partition", style: "number", cell: (one) => one.partition },
    { title: "Next offset", style: "number", hint: "Where the table continues", cell: nextOffset },
    { title: "End offset", style: "number", cell: (one) => exact(one.end_offset) },
    {
      title: "Lag",
      hint: LAG_HINT,
      cell: (one) => (
        <Bar label="Lag" value={one.lag ?? 0} max={most} tone="warn">
          {count(one.lag)}
        </Bar>
      ),
    },
  ];
  return <LongTable columns={columns} rows={partitions} empty="No offsets." />;
}

export function IcebergTable({ id }: { id: string }) {
  const group = GROUP_PREFIX + id;
  const polled = usePoll("GET /v1/groups/{group_id}", byId(group));
  return (
    <>
      <Heading parent="Iceberg" title={visible(id)} />
      <Loaded of={polled}>
        {(table) => (
          <>
            <Facts
              of={{
                Lag: lagOf(table),
                ...(table.skipped_offsets ? { Skipped: count(table.skipped_offsets) } : {}),
                Partitions: count(table.partitions.length),
              }}
            />
            <Notice tone="warn">
              {table.lag_incomplete && `The lag is incomplete. Possible causes: ${WHY_INCOMPLETE}`}
            </Notice>
            <Partitions partitions={table.partitions} />
            <Charts of={{ group }} kinds={["lag"]} />
            <small>
              These offsets are a copy in the group {groupLink(group)}. Resetting or deleting them does not change the
              table.
            </small>
          </>
        )}
      </Loaded>
    </>
  );
}

/** For a topic's page. Shows nothing if the topic has no table. */
export function TablesOfTopic({ topic }: { topic: string }) {
  const list = usePoll("GET /v1/groups", { query: { topic, search: GROUP_PREFIX } }, 10_000).data;
  const tables = list ? tablesOf(list) : [];
  if (tables.length === 0) return null;
  return (
    <Notice>
      {tables.map((one) => (
        <div key={one.group_id}>
          This topic is written to the Iceberg table {tableLink(one)}
          {one.lag == null || one.lag_incomplete
            ? ", whose lag is unknown."
            : `, which is ${plural(Number(one.lag), "offset")} behind.`}
          {one.skipped_offsets ? ` ${plural(one.skipped_offsets, "offset")} had expired unread.` : null}
        </div>
      ))}
    </Notice>
  );
}
