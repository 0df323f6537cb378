// Dialogs that start moves of replicas and leaders, and that limit them.

import { useState } from "preact/hooks";
import { type Api, call, messageOf } from "../api/client";
import { parseByteRate } from "../config-values";
import { parseIds, plural } from "../format";
import { link } from "../router";
import { Opens } from "../ui/dialog";
import { Check, Field, FormDialog, type IfEdited, usePreview, type Values } from "../ui/form";
import type { Parent } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

/** This many fit into one request, also with the longest names. */
const MOVES_PER_REQUEST = 8000;

const REFUSED: Column<string>[] = [{ title: "Refused", style: "prose", cell: (detail) => detail }];

/** A dialog for a route that returns 200 even if it refuses some of the partitions. It then lists those. */
export function PartitionsDialog(
  props: Parent & {
    title: string;
    submit: string;
    danger?: boolean;
    send: () => Promise<Api["PartitionResults"]>;
    done: (count: number) => string;
  },
) {
  const { send, done, children, ...frame } = props;
  const [refusals, setRefusals] = useState<string[]>([]);
  const action = async () => {
    setRefusals([]);
    const { partitions } = await send();
    const refused = partitions.flatMap((one) => one.problem?.detail ?? []);
    if (refused.length === 0) return done(partitions.length);
    setRefusals(refused);
    throw new Error(`${done(partitions.length - refused.length)} Refused ${plural(refused.length, "partition")}.`);
  };
  return (
    <FormDialog {...frame} action={action}>
      <p>{children}</p>
      {refusals.length > 0 && <LongTable columns={REFUSED} rows={refusals} />}
    </FormDialog>
  );
}

type Movable = Pick<Api["PartitionOfTopic"], "topic" | "topic_id" | "partition" | "replicas" | "target">;

export function MoveButton({ topic, topic_id, partition, replicas, target }: Movable) {
  const present = target ?? replicas;
  // A controller that names no topic id would refuse this field.
  const planned_from = topic_id ? present : undefined;
  const action = async (values: Values) => {
    const partitions = [{ topic, topic_id, partition, planned_from, replicas: parseIds(values("replicas")) }];
    await call("POST /v1/reassignments", { body: { partitions } });
    location.hash = link(["moves"]);
    return `Requested the move of ${topic}-${partition}.`;
  };
  return (
    <Opens label="Move" needs="operate">
      <FormDialog title={`Move ${topic}-${partition}`} submit="Move" action={action}>
        <Field
          label="Brokers"
          name="replicas"
          defaultValue={present.join(", ")}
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

/** Requests the moves of a preview and no others. Fails unless all are accepted. */
async function startMoves(plan: Api["RebalanceMove"][], include_excluded?: true) {
  const all = plan.map(({ from, to, ...partition }) => ({ ...partition, planned_from: from, replicas: to }));
  let accepted = 0;
  const shortfall = (why: string) => new Error(`Requested ${accepted} of ${plural(all.length, "move")}. ${why}`);
  try {
    for (let at = 0; at < all.length; at += MOVES_PER_REQUEST) {
      const body = { dry_run: false, include_excluded, moves: all.slice(at, at + MOVES_PER_REQUEST) };
      accepted += (await call("POST /v1/rebalance", { body })).moves.length;
    }
  } catch (error) {
    throw accepted > 0 ? shortfall(messageOf(error)) : error;
  }
  if (accepted < all.length)
    throw shortfall("The others were refused, because the cluster has changed since the preview.");
  return `Requested ${plural(accepted, "move")}.`;
}

export function Rebalance() {
  const { preview, load, onInput } = usePreview<Api["Rebalance"]>();
  const action = (values: Values) => {
    const include_excluded = values("excluded") ? true : undefined;
    if (preview) return startMoves(preview.moves, include_excluded).finally(onInput);
    return load(call("POST /v1/rebalance", { body: { dry_run: true, include_excluded } }));
  };
  const spared = preview?.excluded_topic_count;
  return (
    <FormDialog
      title="Rebalance"
      submit={preview ? "Start moves" : "Preview"}
      disabled={preview?.moves.length === 0}
      action={action}
      onInput={onInput}
    >
      <p>Spreads replicas and preferred leaders evenly over the brokers.</p>
      <Check label="Also move excluded topics, such as those placed by hand" name="excluded" />
      {preview && (
        <p>
          <b>{plural(preview.moves.length, "move")} in total.</b>
          {spared ? ` The plan leaves ${plural(spared, "excluded topic")} alone.` : null}
        </p>
      )}
      {preview && preview.moves.length > 0 && <LongTable columns={PLAN} rows={preview.moves} />}
    </FormDialog>
  );
}

export function ElectLeaders() {
  return (
    <PartitionsDialog
      title="Elect preferred leaders"
      submit="Elect"
      send={() => call("POST /v1/leader-elections", { body: {} })}
      done={(count) => `Elected ${plural(count, "leader")}.`}
    >
      The first replica of each partition takes over as its leader. No records are copied.
    </PartitionsDialog>
  );
}

export function Limits({ settings }: { settings: Api["ClusterSettings"] }) {
  const action = async (_: Values, ifEdited: IfEdited) => {
    const body = {
      reassignment_parallel_max: ifEdited("parallel", Number),
      reassignment_bytes_per_second: ifEdited("rate", (text) => parseByteRate(text || "0")),
      leader_balance_enable: ifEdited("balance", Boolean),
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
