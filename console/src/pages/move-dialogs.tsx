// Dialogs that start moves of replicas and leaders, and that limit them.

import { useState } from "preact/hooks";
import { type Api, call } from "../api/client";
import { parseIds, parseInteger, plural } from "../format";
import { link } from "../router";
import { Opens } from "../ui/dialog";
import { Check, Field, FormDialog, type Values } from "../ui/form";
import { type Column, LongTable } from "../ui/table";

/** These routes return 200 even if they refuse some of the partitions. */
export function acceptedCount({ partitions }: Api["PartitionResults"]): number {
  const refusals = partitions.flatMap((one) =>
    one.problem ? `${one.topic}-${one.partition}: ${one.problem.detail}` : [],
  );
  if (refusals[0]) throw new Error(`${refusals.length} of ${partitions.length} failed. ${refusals[0]}`);
  return partitions.length;
}

export function MoveButton({ topic, partition, replicas }: Api["NewReassignment"]) {
  const action = async (values: Values) => {
    const partitions = [{ topic, partition, replicas: parseIds(values("replicas")) }];
    acceptedCount(await call("POST /v1/reassignments", { body: { partitions } }));
    location.hash = link(["moves"]);
    return `Requested the move of ${topic}-${partition}.`;
  };
  return (
    <Opens label="Move" needs="operate">
      <FormDialog title={`Move ${topic}-${partition}`} submit="Move" action={action}>
        <Field
          label="Brokers"
          name="replicas"
          defaultValue={replicas.join(", ")}
          hint="The first is the preferred leader. The move excludes the topic from balancing."
          required
        />
      </FormDialog>
    </Opens>
  );
}

const PLAN: Column<Api["RebalanceMove"]>[] = [
  { title: "Partition", style: "name", cell: (move) => `${move.topic}-${move.partition}` },
  { title: "From", cell: (move) => move.from.join(", ") },
  { title: "To", cell: (move) => move.to.join(", ") },
];

export function Rebalance() {
  const [plan, setPlan] = useState<Api["RebalanceMove"][]>();
  const action = async () => {
    const { executed, moves } = await call("POST /v1/rebalance", { body: { dry_run: !plan } });
    setPlan(moves);
    return executed ? `Requested ${plural(moves.length, "move")}.` : null;
  };
  return (
    <FormDialog
      title="Rebalance"
      submit={plan ? "Start moves" : "Preview"}
      disabled={plan?.length === 0}
      action={action}
    >
      <p>Spreads replicas and preferred leaders evenly over the brokers.</p>
      {plan && <LongTable columns={PLAN} rows={plan} empty="The cluster is balanced." />}
    </FormDialog>
  );
}

export function ElectLeaders() {
  const action = async () =>
    `Elected ${plural(acceptedCount(await call("POST /v1/leader-elections", { body: {} })), "leader")}.`;
  return (
    <FormDialog title="Elect preferred leaders" submit="Elect" action={action}>
      <p>The first replica of each partition takes over as its leader. No records are copied.</p>
    </FormDialog>
  );
}

export function Limits({ settings }: { settings: Api["ClusterSettings"] }) {
  const action = async (values: Values) => {
    const body = {
      reassignment_parallel_max: Number(values("parallel")),
      reassignment_bytes_per_second: parseInteger(values("rate") || "0"),
      leader_balance_enable: Boolean(values("balance")),
    };
    await call("PATCH /v1/cluster/settings", { body });
    return "Changed the limits.";
  };
  return (
    <FormDialog title="Limits of moves" submit="Save" action={action}>
      <Field
        label="Moves at a time"
        name="parallel"
        type="number"
        min={1}
        defaultValue={String(settings.reassignment_parallel_max)}
        required
      />
      <Field
        label="Bytes per second into one broker"
        name="rate"
        placeholder="Unlimited"
        defaultValue={settings.reassignment_bytes_per_second?.toString()}
      />
      <Check
        label="Return leadership to preferred leaders automatically"
        name="balance"
        initial={settings.leader_balance_enable}
      />
    </FormDialog>
  );
}
