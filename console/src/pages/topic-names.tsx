// Topics without their numbers: for a user without a role, and while no controller responds.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { count } from "../format";
import { useParams } from "../router";
import { Badge, Empty, Heading, Loaded, topicLink } from "../ui/parts";
import { type Column, Filters, LongTable, PagedTable, TextFilter, usePages } from "../ui/table";

type Marks = Partial<Pick<Api["TopicSummary"], "internal" | "holds_schemas" | "tiered" | "mirror">>;

/** Only Chronik writes to such a topic, and it refuses to grow or delete it. */
export const isInternal = (topic: Marks) => Boolean(topic.internal) || Boolean(topic.holds_schemas);

export function topicMarks(topic: Marks) {
  const { tiered, mirror } = topic;
  return (
    <>
      {isInternal(topic) && <Badge>internal</Badge>} {tiered && <Badge>tiered</Badge>}{" "}
      {mirror != null && <Badge>read-only, mirrored by {mirror}</Badge>}
    </>
  );
}

export const offlineBadge = (partitions?: number | null) =>
  partitions ? <Badge tone="bad">{count(partitions)} offline</Badge> : null;

export const MissingTopic = ({ name }: { name: string }) => (
  <>
    <Heading parent="Topics" title={name} />
    <Empty>This topic does not exist.</Empty>
  </>
);

const COLUMNS: Column<Api["ReadableTopic"] & Marks & { offline_count?: number | null }>[] = [
  {
    title: "Topic",
    style: "name",
    cell: (topic) => (
      <>
        {topicLink(topic.name)} {topicMarks(topic)} {offlineBadge(topic.offline_count)}
      </>
    ),
  },
  { title: "Partitions", style: "number", cell: (topic) => count(topic.partition_count) },
];

/** The gateway responds by itself. */
export function ReadableTopics() {
  const search = useParams().search?.toLowerCase() ?? "";
  const table = ({ topics }: Api["ReadableTopics"]) => (
    <LongTable
      columns={COLUMNS}
      rows={topics.filter(({ name }) => name.toLowerCase().includes(search))}
      empty={search ? "No topic matches." : "There is no topic that you may read."}
    />
  );
  return (
    <>
      <Filters>
        <TextFilter label="Filter topics" />
      </Filters>
      <Loaded of={usePoll("GET /v1/readable-topics", {})}>{table}</Loaded>
    </>
  );
}

export function VisibleTopics() {
  const pages = usePages();
  return (
    <PagedTable
      of={usePoll("GET /v1/topics", { query: pages.query })}
      pages={pages}
      columns={COLUMNS}
      rows={(list) => list.topics.toSorted((a, b) => Number(isInternal(a)) - Number(isInternal(b)))}
      empty="Your ACLs allow no topic."
    />
  );
}
