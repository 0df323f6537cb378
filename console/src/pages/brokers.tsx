// All processes of the cluster: brokers, gateways and controllers.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { byteRate, bytes, count, rate } from "../format";
import { Badge, Bar, brokerLink, Failure, Heading, Loaded, Section, type Tone } from "../ui/parts";
import { type Column, LongTable, Table } from "../ui/table";
import { addressOf } from "./connect";

type Broker = Api["Broker"] & { stats?: Api["BrokerStats"] };

/** Only a broker that responds and has room for records is green. */
function condition({ fenced, version, problems, stats, ...own }: Broker): [Tone, string] {
  const disks = [own.disk ?? stats?.disk, own.wal_disk ?? stats?.wal_disk];
  if (fenced) return ["bad", "Fenced"];
  if (version == null) return ["warn", "No answer"];
  if (disks.some((disk) => disk && disk.available_bytes < disk.reserve_bytes)) return ["bad", "Disk full"];
  return [problems?.length ? "warn" : "good", "Up"];
}

export function brokerState(broker: Broker) {
  const [tone, text] = condition(broker);
  return (
    <>
      <Badge tone={tone}>{text}</Badge> {broker.drain !== "none" && <Badge tone="warn">Drain of {broker.drain}</Badge>}
    </>
  );
}

function diskBar({ total_bytes: total, available_bytes: free, reserve_bytes: reserve }: Api["Disk"]) {
  const tone = free <= reserve ? "bad" : free < Number(total) * 0.15 ? "warn" : undefined;
  return (
    <Bar label="Used disk space" value={Number(total) - Number(free)} max={total} tone={tone}>
      {bytes(free)} free
    </Bar>
  );
}

function memory(usage?: Api["ProcessUsage"] | null) {
  const budget = usage?.memory_budget_bytes;
  return (
    <>
      <div>{bytes(usage?.memory_bytes)}</div>
      {budget != null && <small>of {bytes(budget)}</small>}
    </>
  );
}

const BROKERS: Column<Broker>[] = [
  { title: "Broker", cell: (broker) => brokerLink(broker.broker_id) },
  { title: "State", style: "wraps", cell: brokerState },
  { title: "Address", style: "wraps", cell: (broker) => broker.rpc_address },
  { title: "Rack", cell: (broker) => broker.rack },
  { title: "Leaders", style: "number", cell: (broker) => count(broker.leader_count) },
  { title: "Replicas", style: "number", cell: (broker) => count(broker.replica_count) },
  { title: "In", style: "number", cell: ({ stats }) => byteRate(stats?.bytes_in_per_second) },
  { title: "Out", style: "number", cell: ({ stats }) => byteRate(stats?.bytes_out_per_second) },
  { title: "Size", style: "number", cell: ({ stats }) => bytes(stats?.disk_bytes) },
  { title: "Memory", style: "number", cell: ({ stats }) => memory(stats?.process) },
  { title: "Disk", cell: ({ stats }) => stats?.disk && diskBar(stats.disk) },
];

function endpoint(one: Api["Endpoint"]) {
  return (
    <div>
      {addressOf(one)} <small>{one.protocol ?? "PLAINTEXT"}</small>
    </div>
  );
}

function brokerAddresses({ listener, form, value }: Api["BrokerAddresses"]) {
  return (
    <div>
      {listener !== "default" && `${listener}: `}
      {form} {value !== form && <small>{value}</small>}
    </div>
  );
}

const GATEWAYS: Column<Api["Gateway"] & { stats?: Api["GatewayStats"] }>[] = [
  { title: "Gateway", style: "name", cell: (gateway) => gateway.gateway_id },
  { title: "Kafka endpoints", style: "wraps", cell: (gateway) => gateway.endpoints.map(endpoint) },
  { title: "Broker addresses", style: "wraps", cell: (gateway) => gateway.broker_addresses?.map(brokerAddresses) },
  { title: "Rack", cell: (gateway) => gateway.rack },
  { title: "Connections", style: "number", cell: ({ stats }) => count(stats?.connection_count) },
  { title: "Requests", style: "number", cell: ({ stats }) => rate(stats?.requests_per_second) },
  { title: "In", style: "number", cell: ({ stats }) => byteRate(stats?.bytes_in_per_second) },
  { title: "Out", style: "number", cell: ({ stats }) => byteRate(stats?.bytes_out_per_second) },
  { title: "Memory", style: "number", cell: ({ stats }) => memory(stats?.process) },
];

const CONTROLLERS: Column<Api["Controller"]>[] = [
  { title: "Controller", cell: (controller) => `Controller ${controller.controller_id}` },
  {
    title: "State",
    cell: ({ is_up, is_leader }) =>
      is_up ? <Badge tone="good">{is_leader ? "Leader" : "Up"}</Badge> : <Badge tone="bad">Down</Badge>,
  },
  { title: "Membership", cell: ({ is_voter }) => (is_voter ? "Voter" : <Badge tone="warn">Joining</Badge>) },
  { title: "Address", cell: ({ rpc_address, ip }) => (ip ? `${rpc_address} (${ip})` : rpc_address) },
  { title: "REST", cell: (controller) => controller.rest_address },
];

export function Brokers() {
  const stats = usePoll("GET /v1/stats", {});
  const ofBroker = (one: Api["Broker"]) => ({
    ...one,
    stats: stats.data?.brokers.find(({ broker_id }) => broker_id === one.broker_id),
  });
  const ofGateway = (one: Api["Gateway"]) => ({
    ...one,
    stats: stats.data?.gateways.find(({ gateway_id }) => gateway_id === one.gateway_id),
  });
  return (
    <>
      <Heading title="Brokers" />
      <Failure of={stats} />
      <Loaded of={usePoll("GET /v1/brokers", {})}>
        {({ brokers }) => (
          <LongTable columns={BROKERS} rows={brokers.map(ofBroker)} empty="No broker has registered." />
        )}
      </Loaded>
      <Section title="Gateways">
        <Loaded of={usePoll("GET /v1/gateways", {})}>
          {({ gateways }) => (
            <LongTable columns={GATEWAYS} rows={gateways.map(ofGateway)} empty="No gateway is running." />
          )}
        </Loaded>
      </Section>
      <Section title="Controllers">
        <Loaded of={usePoll("GET /v1/controllers", {})}>
          {({ controllers }) => <Table columns={CONTROLLERS} rows={controllers} />}
        </Loaded>
      </Section>
    </>
  );
}
