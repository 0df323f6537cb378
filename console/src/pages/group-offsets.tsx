// Changes of a group's offsets.
//
// Invariant: a reset or a copy stores exactly the offsets of its preview, even if the topic has grown since. The
// route refuses them if the topic has been replaced, or the group has moved.

import { useState } from "preact/hooks";
import { type Api, byId, call } from "../api/client";
import { count, exact, parseIds, parseInteger, plural } from "../format";
import { parseTime } from "../time";
import { Choice, Field, FormDialog, Row, usePreview, type Values } from "../ui/form";
import { Badge, Notice, type Parent, shown } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";
import { TimeField } from "../ui/time-field";

interface Props {
  group: Api["GroupDetails"];
}

const TARGETS = {
  earliest: "The start",
  latest: "The end",
  time: "A time",
  offset: "An offset",
  shift: "Forward or back",
};

const topicsOf = ({ partitions }: Api["GroupDetails"]) => [...new Set(partitions.map((one) => one.topic))];

function selection(topic: string, values: Values, topic_id?: string | null): Api["TopicSelection"][] {
  const partitions = parseIds(values("partitions"));
  return [{ topic, topic_id, partitions: partitions.length ? partitions : undefined }];
}

function topicsIn(values: Values) {
  const topic = values("topic").trim();
  if (!topic && values("partitions").trim()) throw new Error("Partitions need a topic.");
  return topic ? selection(topic, values) : undefined;
}

function targetOf(values: Values): Api["NewOffsetReset"] {
  const to = values("to");
  if (to === "time") return { to_time_ms: parseTime(values(to)) };
  if (to === "offset") return { to_offset: parseInteger(values(to)) };
  if (to === "shift") return { shift_by: parseInteger(values(to)) };
  return { to };
}

function effect({ old_offset, new_offset }: Api["ResetPartition"]) {
  if (old_offset == null) return <Badge>new</Badge>;
  const shift = BigInt(new_offset) - BigInt(old_offset);
  if (shift > 0) return <Badge tone="warn">skips {count(shift)}</Badge>;
  return <Badge>{shift ? `repeats ${count(-shift)}` : "no change"}</Badge>;
}

const PREVIEW: Column<Api["ResetPartition"]>[] = [
  { title: "Topic", style: "name", cell: (one) => one.topic },
  { title: "Partition", style: "number", cell: (one) => one.partition },
  { title: "Old offset", style: "number", cell: (one) => exact(one.old_offset) },
  { title: "New offset", style: "number", cell: (one) => <b>{exact(one.new_offset)}</b> },
  {
    title: "Effect",
    cell: (one) => (
      <>
        {effect(one)} {one.clamped && <small>limited to the log</small>}
      </>
    ),
  },
];

interface Plan {
  /** The group that gets the offsets. */
  id: string;
  create?: string;
  target: Api["NewOffsetReset"];
}

/** `members` are those of the group that gets the offsets, as far as they are known before the preview. */
function StoreOffsets(
  props: Props & Parent & { verb: string; done: string; members: number; plan: (values: Values) => Plan },
) {
  const { group } = props;
  const { preview, load, confirm, onInput } = usePreview<Api["OffsetReset"]>();
  const members = preview?.member_count ?? props.members;
  const isReady = preview && members === 0;
  const action = async (values: Values) => {
    const { id, create, target } = props.plan(values);
    const send = (body: Api["NewOffsetReset"]) =>
      call("POST /v1/groups/{group_id}/reset", { ...byId(id), body: { ...body, create } });
    if (!isReady) return load(send({ ...target, topics: topicsIn(values), dry_run: true }));
    const offsets = preview.partitions.map(({ topic, topic_id, partition, old_offset, new_offset }) => ({
      topic,
      topic_id,
      partition,
      // A controller that names no topic id would refuse this field.
      old_offset: topic_id ? (old_offset ?? -1) : undefined,
      offset: new_offset,
    }));
    await confirm(send({ offsets }));
    return `${props.done} ${plural(offsets.length, "offset")}.`;
  };
  return (
    <FormDialog
      title={`${props.verb} offsets of ${shown(group.group_id)}`}
      shape="wide"
      submit={isReady ? props.verb : "Preview"}
      danger={isReady}
      action={action}
      onInput={onInput}
    >
      <Row>
        {props.children}
        <Field label="Topic" name="topic" placeholder="All of the group" list="group-topics" />
        <Field label="Partitions" name="partitions" placeholder="All" />
      </Row>
      <datalist id="group-topics">
        {topicsOf(group).map((topic) => (
          <option key={topic} value={topic} />
        ))}
      </datalist>
      <Notice tone="warn">
        {members > 0 &&
          `The group has ${plural(members, "member")}. Only a preview is possible until its consumers stop.`}
      </Notice>
      {preview && <LongTable columns={PREVIEW} rows={preview.partitions} />}
    </FormDialog>
  );
}

export function ResetOffsets({ group }: Props) {
  const [to, setTo] = useState("earliest");
  const plan = (values: Values) => ({ id: group.group_id, target: targetOf(values) });
  return (
    <StoreOffsets group={group} verb="Reset" done="Reset" members={group.members.length} plan={plan}>
      <Choice label="Move to" name="to" options={TARGETS} onChange={setTo} />
      {to === "time" && <TimeField label="Time" name="time" />}
      {to === "offset" && <Field label="Offset" name="offset" required />}
      {to === "shift" && <Field label="By offsets" name="shift" placeholder="-100 goes back" required />}
    </StoreOffsets>
  );
}

export function CopyOffsets({ group }: Props) {
  const create = group.group_type === "share" ? "share" : "consumer";
  const plan = (values: Values) => ({ id: values("group"), create, target: { from_group: group.group_id } });
  return (
    <StoreOffsets group={group} verb="Copy" done="Copied" members={0} plan={plan}>
      <Field label="To group" name="group" hint="It is created if it does not exist" required />
    </StoreOffsets>
  );
}

export function DeleteOffsets({ group }: Props) {
  const action = async (values: Values) => {
    const topicId = group.partitions.find((one) => one.topic === values("topic"))?.topic_id;
    const body = { topics: selection(values("topic"), values, topicId) };
    const { topics } = await call("POST /v1/groups/{group_id}/offsets/delete", { ...byId(group.group_id), body });
    return `Deleted ${plural(topics.flatMap((topic) => topic.partitions).length, "offset")}.`;
  };
  return (
    <FormDialog title={`Delete offsets of ${shown(group.group_id)}`} submit="Delete" danger action={action}>
      <p>For a topic that the group no longer reads. Its lag there stops counting.</p>
      <Row>
        <Choice label="Topic" name="topic" options={topicsOf(group)} />
        <Field label="Partitions" name="partitions" placeholder="All" />
      </Row>
    </FormDialog>
  );
}
