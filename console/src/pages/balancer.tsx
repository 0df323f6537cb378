// What the balancer does, what it cannot do, and the topics that it leaves alone.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { count } from "../format";
import { Opens } from "../ui/dialog";
import { Choice, Field, FormDialog, type IfEdited, type Values } from "../ui/form";
import { Badge, brokerLink, Facts, Loaded, Notice, Section, topicLink } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

const MODES: Record<Api["BalancerMode"], string> = { off: "Off", heal: "Heal only", full: "Heal and balance" };

const DOWN: Column<Api["DownBroker"]>[] = [
  { title: "Down", cell: (one) => brokerLink(one.broker_id) },
  { title: "Replicas", style: "number", cell: (one) => count(one.replica_count) },
  { title: "State", cell: (one) => one.detail },
];

function partitionsOf({ examples, partition_count: all }: Api["BalancerObstacle"]) {
  const more = all - examples.length;
  return examples.join(", ") + (more > 0 ? ` and ${count(more)} more` : "");
}

const OBSTACLES: Column<Api["BalancerObstacle"]>[] = [
  { title: "Blocked", cell: (one) => <Badge tone="warn">{one.task}</Badge> },
  { title: "Broker", cell: (one) => brokerLink(one.broker_id) },
  { title: "Partitions", cell: partitionsOf },
  { title: "Why", cell: (one) => one.detail },
];

async function change(body: Api["BalancerChange"]) {
  await call("PATCH /v1/balancer", { body });
  return "Changed the balancer.";
}

function includeButton(topic: string) {
  return (
    <Opens label="Include" needs="operate">
      <FormDialog title={`Balance ${topic} again`} submit="Include" action={() => change({ include: [topic] })}>
        <p>The balancer may then move replicas that were placed by hand.</p>
      </FormDialog>
    </Opens>
  );
}

const EXCLUDED: Column<string>[] = [
  { title: "Excluded topic", style: "name", cell: topicLink },
  { title: "Actions", style: "buttons", cell: includeButton },
];

const names = (text: string) => text.split(",").flatMap((name) => name.trim() || []);

function Configure({ status }: { status: Api["Balancer"] }) {
  const action = (values: Values, ifEdited: IfEdited) =>
    change({
      mode: ifEdited("mode", (mode) => mode as Api["BalancerMode"]),
      leader_racks: ifEdited("racks", names),
      exclude: names(values("exclude")),
    });
  return (
    <Opens label="Configure" needs="operate">
      <FormDialog title="Configure the balancer" submit="Save" action={action}>
        <Choice label="Mode" name="mode" options={MODES} initial={status.mode} />
        <Field
          label="Leader racks"
          name="racks"
          defaultValue={status.leader_racks.join(", ")}
          hint="By preference, for topics without their own leader.racks."
        />
        <Field label="Exclude more topics" name="exclude" hint="Comma-separated. They are still healed." />
      </FormDialog>
    </Opens>
  );
}

export function Balancer() {
  const polled = usePoll("GET /v1/balancer", {}, 2000);
  return (
    <Section title="Balancer" aside={polled.data && <Configure status={polled.data} />}>
      <Loaded of={polled}>
        {(status) => (
          <>
            <Facts
              small
              of={{
                Mode: MODES[status.mode],
                "Leader racks": status.leader_racks.join(", ") || "Any",
                "Excluded topics": count(status.excluded_topic_count),
              }}
            />
            <Notice>{status.paused && `Paused: ${status.paused}.`}</Notice>
            {status.down_brokers.length > 0 && <LongTable columns={DOWN} rows={status.down_brokers} empty="" />}
            {status.obstacles.length > 0 && <LongTable columns={OBSTACLES} rows={status.obstacles} empty="" />}
            {status.excluded_topics.length > 0 && (
              <LongTable columns={EXCLUDED} rows={status.excluded_topics} empty="" />
            )}
          </>
        )}
      </Loaded>
    </Section>
  );
}
