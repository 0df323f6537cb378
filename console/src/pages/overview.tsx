// The first page: health, traffic, and where to look next.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { bytes, count } from "../format";
import { link } from "../router";
import { Charts } from "../ui/chart";
import { Opens } from "../ui/dialog";
import { Facts, Failure, Heading, Loaded, Section } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { Connect } from "./connect";
import { RecentEvents } from "./events";
import { GROUP_COLUMNS, NO_GROUPS } from "./groups";
import { Health, useProblems } from "./health";
import { CreateTopicButton, TOPIC_COLUMNS, WITHOUT_INTERNAL } from "./topics";

function only<T>(columns: Column<T>[], ...titles: string[]): Column<T>[] {
  return columns.filter(({ title }) => titles.includes(title)).map((column) => ({ ...column, sort: undefined }));
}

function Share({ all, failed, href }: { all: number; failed: number; href: string }) {
  return (
    <a href={href} class={failed ? "alarming" : undefined}>
      {count(all - failed)} <small>of {count(all)}</small>
    </a>
  );
}

function OnlinePartitions({ cluster }: { cluster: Api["Cluster"] }) {
  // Health has just asked the brokers, so it can know of more.
  const reported = useProblems()?.find(({ kind }) => kind === "partitions-offline")?.count ?? 0;
  const offline = Math.max(reported, cluster.offline_partition_count ?? cluster.leaderless_partition_count);
  const href = link(["partitions"], offline ? { state: "offline" } : {});
  return <Share all={cluster.partition_count} failed={offline} href={href} />;
}

const underReplicated = ({ under_replicated_partition_count: degraded }: Api["Cluster"]) => (
  <a href={link(["partitions"], { state: "under-replicated" })} class={degraded ? "alarming" : undefined}>
    {count(degraded)}
  </a>
);

export function Overview() {
  const polled = usePoll("GET /v1/cluster", {});
  const cluster = polled.data;
  const stats = usePoll("GET /v1/stats", {}).data?.cluster;
  const topics = usePoll("GET /v1/stats/topics", { query: { sort: "bytes-in", ...WITHOUT_INTERNAL, page_size: 5 } });
  const groups = usePoll("GET /v1/groups", { query: { sort: "lag", page_size: 5 } });
  return (
    <>
      <Heading title="Overview">
        {cluster && (
          <small>
            Cluster <code>{cluster.cluster_id}</code>
          </small>
        )}
        <Opens label="Connect">
          <Connect />
        </Opens>
      </Heading>
      <Health />
      <Failure of={polled} />
      <Facts
        of={{
          "Brokers up": cluster && (
            <Share all={cluster.broker_count} failed={cluster.fenced_broker_count} href={link(["brokers"])} />
          ),
          "Partitions online": cluster && <OnlinePartitions cluster={cluster} />,
          "Under-replicated": cluster && underReplicated(cluster),
          Topics: <a href={link(["topics"])}>{count(topics.data?.total_count)}</a>,
          Groups: <a href={link(["groups"])}>{count(stats?.group_count)}</a>,
          "On disk": bytes(stats?.disk_bytes),
        }}
      />
      <Charts kinds={["traffic", "records", "lag"]} />
      {stats?.lag_incomplete && <small>The lag is incomplete: see the marks in the list of groups.</small>}
      <div class="halves">
        <Section title="Busiest topics" aside={<a href={link(["topics"], { sort: "bytes-in" })}>All topics</a>}>
          <Loaded of={topics}>
            {({ topics }) => (
              <Table
                columns={only(TOPIC_COLUMNS, "Topic", "Size", "In", "Out")}
                rows={topics}
                empty={
                  <>
                    No topics yet. <CreateTopicButton />
                  </>
                }
              />
            )}
          </Loaded>
        </Section>
        <Section title="Groups by lag" aside={<a href={link(["groups"], { sort: "lag" })}>All groups</a>}>
          <Loaded of={groups}>
            {({ groups }) => (
              <Table
                columns={only(GROUP_COLUMNS, "Group", "State", "Consumed", "Lag")}
                rows={groups}
                empty={NO_GROUPS}
              />
            )}
          </Loaded>
        </Section>
      </div>
      <RecentEvents />
    </>
  );
}
