// One topic: its numbers, and a tab for each of its sides.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { byteRate, bytes, count, plural } from "../format";
import { Records } from "../records/records";
import { Schemas } from "../records/schemas";
import { link } from "../router";
import { Charts } from "../ui/chart";
import { Opens } from "../ui/dialog";
import { Confirm, Field, FormDialog, type Values } from "../ui/form";
import { Facts, Failure, Heading, lagOf, Tabs } from "../ui/parts";
import { Configs } from "./configs";
import { RecentEvents } from "./events";
import { GroupList } from "./groups";
import { TablesOfTopic } from "./iceberg";
import { TopicPartitions } from "./partitions";
import { RetentionHold } from "./retention-hold";
import { isInternal, MissingTopic } from "./topic-names";
import { retentionOf, sizeOf, topicBadges } from "./topics";

function Actions({ topic: { name, topic_id, partition_count } }: { topic: Api["TopicStats"] }) {
  const grow = async (values: Values) => {
    await call("POST /v1/topics/{name}/partitions", {
      path: { name },
      query: { topic_id },
      body: { total_count: Number(values("total")), timeout_ms: 30_000 },
    });
    return `${name} has ${values("total")} partitions.`;
  };
  const remove = async () => {
    await call("DELETE /v1/topics/{name}", { path: { name }, query: { topic_id } });
    location.hash = link(["topics"]);
  };
  return (
    <>
      <Opens label="Add partitions" needs="operate">
        <FormDialog title={`Add partitions to ${name}`} submit="Add" action={grow}>
          <p>New records of a key may then go to another partition than its old ones. Partitions cannot be removed.</p>
          <Field
            label="New total"
            name="total"
            type="number"
            min={partition_count + 1}
            hint={`Now ${partition_count}`}
            required
          />
        </FormDialog>
      </Opens>
      <Opens label="Delete topic" needs="operate" style="danger">
        <Confirm
          title={`Delete topic ${name}`}
          submit="Delete"
          done={`Deleted topic ${name}.`}
          typed={name}
          action={remove}
        >
          All its records are deleted for good.
        </Confirm>
      </Opens>
    </>
  );
}

export function Topic({ id }: { id: string }) {
  const polled = usePoll("GET /v1/stats/topics", { query: { topic: id } });
  const topic = polled.data?.topics[0];
  if (polled.isMissing || (polled.data && !topic)) return <MissingTopic name={id} />;
  return (
    <>
      <Heading parent="Topics" title={id} badges={topic && topicBadges(topic)}>
        {topic && !isInternal(topic) && <Actions topic={topic} />}
      </Heading>
      <Failure of={polled} />
      <Facts
        of={{
          Partitions: topic && (
            <>
              {count(topic.partition_count)} <small>× {plural(topic.replication_factor, "replica")}</small>
            </>
          ),
          Size: (
            <>
              {sizeOf(topic)} {topic?.tiered && <small>{bytes(topic.size_bytes)} on disk</small>}
            </>
          ),
          Retention: topic && retentionOf(topic),
          Offsets: (
            <span title="After compaction or transactions, there are fewer records than offsets">
              {count(topic?.offset_count)}
            </span>
          ),
          In: byteRate(topic?.bytes_in_per_second),
          Out: byteRate(topic?.bytes_out_per_second),
          "Highest lag": topic && lagOf(topic),
        }}
      />
      {topic && <RetentionHold topic={topic} />}
      {topic && !isInternal(topic) && <TablesOfTopic topic={id} />}
      <Tabs
        views={{
          Records: <Records topic={id} stats={topic} />,
          Partitions: <TopicPartitions name={id} />,
          Groups: <GroupList topic={id} />,
          ...(!(topic && isInternal(topic)) && { Schemas: <Schemas topic={id} /> }),
          Configs: <Configs name={id} />,
          History: (
            <>
              <Charts of={{ topic: id }} kinds={["traffic", "records", "lag", "disk"]} />
              <RecentEvents category="topic" subject={id} />
            </>
          ),
        }}
      />
    </>
  );
}
