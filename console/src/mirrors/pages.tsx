// The list of mirrors, and one mirror: how far its copies are, and what it cannot copy.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { byteRate, count, time } from "../format";
import { link, useParams } from "../router";
import { Opens } from "../ui/dialog";
import { Confirm } from "../ui/form";
import { Facts, Heading, Loaded, Tabs } from "../ui/parts";
import { type Column, Filters, LongTable, PagedTable, TextFilter, usePages } from "../ui/table";
import { CreateMirror, EditMirror, SwitchMirror } from "./dialogs";
import { Findings, mirrorLag, Partitions, seconds, stateOf } from "./parts";

/** While a leader does not respond, 0 is not known to be true. */
const lostOffsets = ({ lost_offsets, unknown_count }: Api["MirrorProgress"]) =>
  count(unknown_count > 0 && lost_offsets === 0 ? null : lost_offsets);

const PROGRESS: Column<Api["Mirror"] | Api["MirrorTopic"]>[] = [
  { title: "State", cell: stateOf },
  { title: "Partitions", style: "number", cell: ({ progress }) => count(progress.partition_count) },
  { title: "Lag", style: "number", hint: "In offsets", cell: (one) => mirrorLag(one, one.progress.lag_offsets) },
  {
    title: "Behind",
    style: "number",
    hint: "Time since the copy last had all that the source had",
    cell: ({ progress }) => seconds(progress.lag_seconds),
  },
  {
    title: "Lost offsets",
    style: "number",
    hint: "Deleted at the source before they were copied",
    cell: ({ progress }) => lostOffsets(progress),
  },
];

const MIRRORS: Column<Api["Mirror"]>[] = [
  { title: "Mirror", style: "name", cell: ({ name }) => <a href={link(["mirrors", name])}>{name}</a> },
  { title: "Source", style: "name", cell: ({ source }) => source.join(", ") },
  ...PROGRESS,
];

export function Mirrors() {
  const empty = "No mirrors. A mirror copies topics of Apache Kafka or of another Chronik, with their offsets.";
  return (
    <>
      <Heading title="Mirrors">
        <Opens label="Create mirror" needs="administer" style="primary">
          <CreateMirror />
        </Opens>
      </Heading>
      <Loaded of={usePoll("GET /v1/mirrors", {})}>
        {({ mirrors }) => <LongTable columns={MIRRORS} rows={mirrors} empty={empty} />}
      </Loaded>
    </>
  );
}

const usePattern = () => `*${useParams().search?.replace(/[^\w.*-]/g, "") ?? ""}*`;

const filter = (
  <Filters>
    <TextFilter label="Filter topics" />
  </Filters>
);

function TopicsTab({ name }: { name: string }) {
  const pages = usePages();
  const query = { topic: usePattern(), ...pages.query };
  const polled = usePoll("GET /v1/mirrors/{name}/topics", { path: { name }, query });
  const cell = (topic: Api["MirrorTopic"]) => (
    <a href={link(["mirrors", name], { tab: "partitions", search: topic.name })}>{topic.name}</a>
  );
  const columns: Column<Api["MirrorTopic"]>[] = [{ title: "Topic", style: "name", cell }, ...PROGRESS];
  return (
    <>
      {filter}
      <PagedTable of={polled} pages={pages} columns={columns} rows={(list) => list.topics} empty="No topic matches." />
    </>
  );
}

function PartitionsTab({ name }: { name: string }) {
  const polled = usePoll("GET /v1/mirrors/{name}/topics", { path: { name }, query: { topic: usePattern() } });
  return (
    <>
      {filter}
      <Loaded of={polled}>{({ topics }) => <Partitions of={topics} />}</Loaded>
    </>
  );
}

function SettingsTab({ mirror }: { mirror: Api["Mirror"] }) {
  const list = (items: string[]) => items.join(", ") || "None";
  const facts = {
    Source: list(mirror.source),
    "Source cluster": mirror.source_cluster_id,
    Credentials: mirror.credentials ?? "None",
    "Chosen topics": list(mirror.topics),
    "Excluded topics": list(mirror.exclude_topics),
    "Chosen groups": list(mirror.groups),
    "Excluded groups": list(mirror.exclude_groups),
    ACLs: mirror.acls ? "Copied" : "Not copied",
    "Replicas of new topics": mirror.replication_factor ?? "Default",
    "Configs of new topics": list(Object.entries(mirror.topic_configs).map((pair) => pair.join("="))),
    "Last sync": time(mirror.synced_ms),
  };
  return <Facts small of={facts} />;
}

function Actions({ mirror }: { mirror: Api["Mirror"] }) {
  const { name } = mirror;
  const remove = async () => {
    await call("DELETE /v1/mirrors/{name}", { path: { name } });
    location.hash = link(["mirrors"]);
  };
  return (
    <>
      {mirror.state === "active" && (
        <>
          <Opens label="Promote" needs="operate" style="primary">
            <SwitchMirror name={name} kind="Promote" />
          </Opens>
          <Opens label="Edit" needs="administer">
            <EditMirror mirror={mirror} />
          </Opens>
          <Opens label="Fail over" needs="operate" style="danger">
            <SwitchMirror name={name} kind="Fail over" />
          </Opens>
        </>
      )}
      <Opens label="Delete mirror" needs="administer" style="danger">
        <Confirm title={`Delete mirror ${name}`} submit="Delete" done={`Deleted mirror ${name}.`} action={remove}>
          Its topics must be switched first. They stay, with their group offsets and ACLs.
        </Confirm>
      </Opens>
    </>
  );
}

export function Mirror({ id }: { id: string }) {
  const polled = usePoll("GET /v1/mirrors/{name}", { path: { name: id } });
  return (
    <>
      <Heading parent="Mirrors" title={id} badges={polled.data && stateOf(polled.data)}>
        {polled.data && <Actions mirror={polled.data} />}
      </Heading>
      <Loaded of={polled}>
        {(mirror) => (
          <>
            <Facts
              of={{
                Topics: count(mirror.topic_count),
                Partitions: count(mirror.progress.partition_count),
                Lag: mirrorLag(mirror, mirror.progress.lag_offsets),
                Behind: seconds(mirror.progress.lag_seconds),
                "Lost offsets": lostOffsets(mirror.progress),
                "Rate limit": mirror.bytes_per_second ? byteRate(mirror.bytes_per_second) : "None",
              }}
            />
            <Findings of={mirror.findings} />
            <Tabs
              views={{
                Topics: <TopicsTab name={id} />,
                Partitions: <PartitionsTab name={id} />,
                Settings: <SettingsTab mirror={mirror} />,
              }}
            />
          </>
        )}
      </Loaded>
    </>
  );
}
