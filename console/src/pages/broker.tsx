// One broker, and its drain.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { bytes, count, duration, exact, plural } from "../format";
import { link } from "../router";
import { Charts } from "../ui/chart";
import { Dialog, Opens } from "../ui/dialog";
import { Choice, Confirm, FormDialog, type Values } from "../ui/form";
import { Facts, Heading, Loaded, Notice } from "../ui/parts";
import { brokerState } from "./brokers";
import { RecentEvents } from "./events";
import { Problems } from "./health";

interface Props {
  path: { broker_id: number };
}

function StartDrain({ path }: Props) {
  const action = async (values: Values) => {
    await call("POST /v1/brokers/{broker_id}/drain", { path, body: { decommission: values("what") === "replicas" } });
    return "The drain has started.";
  };
  return (
    <FormDialog title={`Drain broker ${path.broker_id}`} submit="Drain" action={action}>
      <Choice
        label="Move off the broker"
        name="what"
        options={{ leaders: "Leadership, for a restart", replicas: "All replicas, to remove the broker" }}
      />
    </FormDialog>
  );
}

function DrainProgress({ path }: Props) {
  const drain = usePoll("GET /v1/brokers/{broker_id}/drain", { path }, 2000).data;
  if (!drain) return null;
  if (drain.done)
    return (
      <Notice tone="good">
        {drain.drain === "replicas" ? (
          <>
            The drain is done. To remove the broker, stop it and run{" "}
            <code>chronik broker unregister {path.broker_id}</code>.
          </>
        ) : (
          `The broker leads no partition, and keeps its ${plural(drain.replica_count, "replica")}. End the drain after the maintenance.`
        )}
      </Notice>
    );
  return (
    <Notice tone="warn">
      The broker still leads {plural(drain.leader_count, "partition")}, with{" "}
      <a href={link(["moves"])}>{plural(drain.moving_count, "move")}</a> left.
      {drain.stuck_leader_count > 0 && ` No other broker can lead ${count(drain.stuck_leader_count)} of them.`}
    </Notice>
  );
}

function MayStop({ path }: Props) {
  const polled = usePoll("GET /v1/brokers/{broker_id}/may-stop", { path });
  return (
    <Dialog title={`May broker ${path.broker_id} stop now?`}>
      <Loaded of={polled}>
        {({ may_stop, problems, warnings }) => (
          <>
            <p>{may_stop ? "Yes, if no other broker stops at the same time." : "No. Wait until this is resolved:"}</p>
            <Problems of={problems} tone="bad" />
            <Problems of={warnings} tone="warn" />
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

const partitionsLink = ({ broker_id }: Api["Broker"], state?: string) =>
  link(["partitions"], { broker: String(broker_id), internal: "1", state });

function Fenced({ broker }: { broker: Api["Broker"] }) {
  return (
    <Notice tone="bad">
      This broker sends no heartbeats. It has replicas of{" "}
      <a href={partitionsLink(broker)}>{plural(broker.replica_count, "partition")}</a>. See{" "}
      <a href={partitionsLink(broker, "offline")}>which of them take no writes</a>.
    </Notice>
  );
}

function Numbers({ broker, stats }: { broker: Api["Broker"]; stats?: Api["BrokerStats"] }) {
  const { disk, wal_disk: wal } = broker;
  const usage = stats?.process;
  return (
    <>
      <Facts
        of={{
          Leaders: count(broker.leader_count),
          Replicas: <a href={partitionsLink(broker)}>{count(broker.replica_count)}</a>,
          "Free space": bytes(disk?.available_bytes),
          "Time of an fsync": duration(stats?.fsync_ms),
          "Cores in use": usage?.cpu_cores?.toFixed(2),
          Memory: bytes(usage?.memory_bytes),
        }}
      />
      <Facts
        small
        of={{
          Address: broker.rpc_address,
          Rack: broker.rack,
          Version: broker.version,
          Epoch: exact(broker.broker_epoch),
          "Disk size": bytes(disk?.total_bytes),
          Reserve: bytes(disk?.reserve_bytes),
          ...(wal && { "WAL disk": `${bytes(wal.available_bytes)} of ${bytes(wal.total_bytes)} free` }),
          "Memory budget": bytes(usage?.memory_budget_bytes),
          "Open files": count(usage?.open_files),
        }}
      />
    </>
  );
}

export function Broker({ id }: { id: string }) {
  const path = { broker_id: Number(id) };
  const polled = usePoll("GET /v1/brokers/{broker_id}", { path });
  const stats = usePoll("GET /v1/stats", {}).data?.brokers.find((one) => one.broker_id === path.broker_id);
  const drains = polled.data && polled.data.drain !== "none";
  return (
    <>
      <Heading parent="Brokers" title={`Broker ${id}`} badges={polled.data && brokerState(polled.data)}>
        {polled.data?.fenced === false && (
          <Opens label="May it stop?">
            <MayStop path={path} />
          </Opens>
        )}
        {polled.data && (
          <Opens
            label="Drain"
            needs="operate"
            refusal={polled.data.drain === "replicas" ? "A drain of all replicas is in force" : undefined}
          >
            <StartDrain path={path} />
          </Opens>
        )}
        {drains && (
          <Opens label="End drain" needs="operate">
            <Confirm
              title={`End the drain of broker ${id}`}
              submit="End drain"
              done="The drain has ended."
              action={() => call("DELETE /v1/brokers/{broker_id}/drain", { path })}
            >
              The broker may lead and hold replicas again. Unfinished moves off it are cancelled.
            </Confirm>
          </Opens>
        )}
      </Heading>
      <Loaded of={polled}>
        {(broker) => (
          <>
            {broker.fenced && <Fenced broker={broker} />}
            <Problems of={broker.problems} tone="bad" />
            {drains && <DrainProgress path={path} />}
            <Numbers broker={broker} stats={stats} />
            <Charts of={{ broker: broker.broker_id }} kinds={["traffic", "records", "disk"]} />
          </>
        )}
      </Loaded>
      <RecentEvents category="broker" subject={id} />
    </>
  );
}
