// The list of topics, and the creation of one.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { identity } from "../api/session";
import { plainValue } from "../config-values";
import { byteRate, bytes, count, duration, plural, rate } from "../format";
import { link, useParams } from "../router";
import { Opens } from "../ui/dialog";
import { Choice, Field, FormDialog, Lines, optionalNumber, Row, type Values } from "../ui/form";
import { Badge, Heading, lagOf, topicLink } from "../ui/parts";
import { type Column, Filters, PagedTable, SwitchFilter, TextFilter, usePages, useSorting } from "../ui/table";
import { offlineBadge, ReadableTopics, topicMarks } from "./topic-names";

const POLICIES = {
  "": "Default",
  delete: "Delete old records",
  compact: "Keep the newest of each key",
  "compact,delete": "Both",
};
const RETENTIONS = {
  "": "Default",
  "1h": "1 hour",
  "24h": "1 day",
  "168h": "7 days",
  "720h": "30 days",
  forever: "Forever",
};

/** One copy, with what is only in the tier. */
export const sizeOf = (topic?: Api["TopicStats"]) => bytes(topic?.tiered ? topic.total_bytes : topic?.size_bytes);

export const WITHOUT_INTERNAL = { internal: false, holds_schemas: false };

/** What a topic keeps, by its two limits and its policy. */
export function retentionOf({ retention }: Api["TopicStats"]) {
  if (!retention) return undefined;
  const { time_ms, size_bytes, compacts } = retention;
  const [first, second] = [
    time_ms == null || time_ms > Number.MAX_SAFE_INTEGER ? [] : duration(time_ms),
    size_bytes == null ? [] : bytes(size_bytes),
  ].flat();
  return (
    <span title="A limit in bytes counts for each partition">
      <span class="nowrap">{first ?? (!compacts && "unlimited")}</span>{" "}
      {second && <small class="nowrap">or {second}</small>} {compacts && <Badge>compacted</Badge>}
    </span>
  );
}

export function topicBadges({ under_replicated_count, ...topic }: Api["TopicStats"]) {
  return (
    <>
      {topicMarks(topic)} {topic.takes_dead_letters && <Badge>dead letters</Badge>}{" "}
      {offlineBadge(topic.offline_count ?? topic.leaderless_count)}{" "}
      {under_replicated_count > 0 && <Badge tone="warn">{count(under_replicated_count)} under-replicated</Badge>}
    </>
  );
}

export const TOPIC_COLUMNS: Column<Api["TopicStats"]>[] = [
  {
    title: "Topic",
    style: "name",
    sort: "name",
    cell: (topic) => (
      <>
        {topicLink(topic.name)} {topicBadges(topic)}
      </>
    ),
  },
  { title: "Partitions", style: "number", sort: "partitions", cell: (topic) => count(topic.partition_count) },
  { title: "Replicas", style: "number", cell: (topic) => topic.replication_factor },
  { title: "Retention", style: "wraps", cell: retentionOf },
  {
    title: "Records",
    style: "number",
    hint: "Counts offsets, so compaction and transactions make it too high",
    cell: (topic) => count(topic.offset_count),
  },
  { title: "Size", style: "number", sort: "size", hint: "One copy, with what is only in the tier", cell: sizeOf },
  { title: "Records in", style: "number", sort: "records-in", cell: (topic) => rate(topic.records_in_per_second) },
  { title: "In", style: "number", sort: "bytes-in", cell: (topic) => byteRate(topic.bytes_in_per_second) },
  { title: "Out", style: "number", sort: "bytes-out", cell: (topic) => byteRate(topic.bytes_out_per_second) },
  { title: "Groups", style: "number", cell: (topic) => count(topic.group_count) },
  { title: "Highest lag", style: "number", sort: "lag", cell: lagOf },
];

function configsOf(values: Values): Record<string, string> {
  const configs = new Map<string, string>();
  const retention = values("retention");
  if (values("policy")) configs.set("cleanup.policy", values("policy"));
  if (retention) configs.set("retention.ms", String(retention === "forever" ? -1 : parseInt(retention) * 3_600_000));
  for (const line of values("configs").match(/\S.*/g) ?? []) {
    const [, name, value = ""] = /^([^=]+?)\s*=(.*)/.exec(line) ?? [];
    if (!name) throw new Error(`The line "${line}" is not name=value.`);
    if (configs.has(name)) throw new Error(`${name} is given twice.`);
    configs.set(name, plainValue(name, value));
  }
  return Object.fromEntries(configs);
}

async function create(values: Values) {
  const name = values("name").trim();
  const counts = {
    partition_count: optionalNumber(values("partitions")),
    replication_factor: optionalNumber(values("replicas")),
  };
  const body = { name, ...counts, configs: configsOf(values), timeout_ms: 30_000 };
  const { warnings = [] } = await call("POST /v1/topics", { body });
  location.hash = link(["topics", name]);
  return [`Created topic ${name}.`, ...warnings.map((warning) => `Warning: ${warning}.`)].join(" ");
}

export function CreateTopicButton() {
  return (
    <Opens label="Create topic" needs="operate" style="primary">
      <FormDialog title="Create topic" submit="Create" action={create}>
        <Field label="Name" name="name" required />
        <Row>
          <Field label="Partitions" name="partitions" type="number" min={1} placeholder="Default" />
          <Field label="Replicas" name="replicas" type="number" min={1} placeholder="Default" />
        </Row>
        <Row>
          <Choice label="Cleanup" name="policy" options={POLICIES} />
          <Choice label="Retention" name="retention" options={RETENTIONS} />
        </Row>
        <Lines label="Other configs" name="configs" rows={3} hint="One on each line, such as min.insync.replicas=2" />
      </FormDialog>
    </Opens>
  );
}

function TopicList() {
  const { search, internal } = useParams();
  const pages = usePages();
  const sorting = useSorting(["partitions", "size", "records-in", "bytes-in", "bytes-out", "lag"]);
  const query = { search, ...(!internal && WITHOUT_INTERNAL), ...sorting, ...pages.query };
  const topics = usePoll("GET /v1/stats/topics", { query });
  return (
    <>
      <Filters>
        <TextFilter label="Filter topics" />
        <SwitchFilter label="Internal topics" param="internal" />
        {topics.data && <small class="total">{plural(topics.data.total_count, "topic")}</small>}
      </Filters>
      <PagedTable
        of={topics}
        pages={pages}
        columns={TOPIC_COLUMNS}
        rows={(list) => list.topics}
        rowKey={(topic) => topic.name}
        empty={search ? "No topic matches." : "No topics yet."}
      />
    </>
  );
}

export const Topics = () => (
  <>
    <Heading title="Topics">
      <CreateTopicButton />
    </Heading>
    {identity.value?.without_controller ? <ReadableTopics /> : <TopicList />}
  </>
);
