// The groups for which a topic's retention waits, with the slowest first.

import { type Api, ApiError, byId, call } from "../api/client";
import { useFresh } from "../api/poll";
import { itemsOf, meaning } from "../config-values";
import { count, plural } from "../format";
import { groupLink, Notice } from "../ui/parts";

type Topic = Api["TopicStats"];

const INTERVAL_MS = 10_000;

/** `lag` is infinite if retention keeps all records of a partition, or may do so. */
async function progressOf(id: string, topic: Topic, signal: AbortSignal) {
  const unknown = (text: string) => ({ id, lag: Infinity, text });
  let partitions: Api["GroupPartition"][] = [];
  try {
    ({ partitions } = await call("GET /v1/groups/{group_id}", byId(id), signal));
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 404)) return unknown("progress unknown");
  }
  const read = partitions.filter((one) => one.topic === topic.name && one.offset != null && !one.beyond_end);
  const missing = topic.partition_count - read.length;
  if (missing > 0)
    return unknown(`no valid offset in ${count(missing)} of ${plural(topic.partition_count, "partition")}`);
  if (read.some((one) => one.lag == null)) return unknown("progress unknown");
  const lag = read.reduce((sum, one) => sum + Number(one.lag), 0);
  return { id, lag, text: `${plural(lag, "offset")} behind` };
}

export function RetentionHold({ topic }: { topic: Topic }) {
  const load = async (signal: AbortSignal) => {
    const { configs } = await call("GET /v1/topics/{name}/configs", { path: { name: topic.name } }, signal);
    const valueOf = (name: string) => configs.find((config) => config.name === name)?.value ?? "";
    const asked = itemsOf(valueOf("retention.hold.groups")).map((id) => progressOf(id, topic, signal));
    const groups = (await Promise.all(asked)).sort((a, b) => Number(b.lag > a.lag) - Number(a.lag > b.lag));
    return { groups, limit: valueOf("retention.hold.bytes") };
  };
  const hold = useFresh(`${topic.name}/${topic.partition_count}`, load, INTERVAL_MS).data;
  if (!hold?.groups.length) return null;
  return (
    <Notice>
      Retention waits for these groups. The limit for each partition is{" "}
      {meaning("retention.hold.bytes", hold.limit) ?? `${hold.limit} bytes`}.
      <ul>
        {hold.groups.map(({ id, text }) => (
          <li key={id}>
            {groupLink(id)}: {text}
          </li>
        ))}
      </ul>
    </Notice>
  );
}
