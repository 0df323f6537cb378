// Deletes the oldest records of a topic.
//
// Invariant: only the offsets of the preview are deleted, even if the topic has grown or was created again since.

import { type Api, call } from "../api/client";
import { count, exact, parseIds, parseInteger, plural } from "../format";
import { Field, FormDialog, Row, usePreview, type Values } from "../ui/form";
import { Notice } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

const END = -1;

const sizeOf = (range: Api["DeletedRange"]) => BigInt(range.start_offset) - BigInt(range.old_start_offset);
const totalOf = (ranges: Api["DeletedRange"][]) =>
  plural(Number(ranges.map(sizeOf).reduce((a, b) => a + b, 0n)), "offset");

const PREVIEW: Column<Api["DeletedRange"]>[] = [
  { title: "Partition", cell: (one) => one.partition },
  { title: "Old start", style: "number", cell: (one) => exact(one.old_start_offset) },
  { title: "New start", style: "number", cell: (one) => <b>{exact(one.start_offset)}</b> },
  { title: "End offset", style: "number", cell: (one) => exact(one.end_offset) },
  { title: "Offsets to delete", style: "number", cell: (one) => count(sizeOf(one)) },
];

function cutsOf(values: Values): Api["PartitionCut"][] {
  const text = values("offset").trim();
  const before_offset = text === "end" ? END : parseInteger(text);
  if (text.startsWith("-")) throw new Error('The offset is negative. To delete all records, write "end".');
  const partitions = parseIds(values("partitions"));
  return partitions.length ? partitions.map((partition) => ({ partition, before_offset })) : [{ before_offset }];
}

export function DeleteRecords({ topic, onDeleted }: { topic: string; onDeleted: () => void }) {
  const { preview, load, onInput } = usePreview<Api["DeletedRecords"]>();
  const doomed = preview?.partitions.filter((range) => sizeOf(range) > 0) ?? [];
  const isReady = doomed.length > 0;
  const send = (body: Api["RecordDeletion"]) =>
    call("POST /v1/topics/{name}/records/delete", { path: { name: topic }, body });
  const action = async (values: Values) => {
    if (!isReady) return load(send({ partitions: cutsOf(values), validate_only: true }));
    const partitions = doomed.map(({ partition, start_offset }) => ({ partition, before_offset: start_offset }));
    const deleted = await send({ partitions, topic_id: preview?.topic_id }).finally(onDeleted);
    return `Deleted ${totalOf(deleted.partitions)} of ${topic}.`;
  };
  return (
    <FormDialog
      title={`Delete records of ${topic}`}
      shape="wide"
      submit={isReady ? "Delete" : "Preview"}
      danger={isReady}
      action={action}
      onInput={onInput}
    >
      <Row>
        <Field label="Before offset" name="offset" hint='This offset stays. "end" deletes all records.' required />
        <Field label="Partitions" name="partitions" placeholder="All" />
      </Row>
      {preview && (
        <>
          <LongTable columns={PREVIEW} rows={preview.partitions} />
          <Notice tone={isReady ? "warn" : "plain"}>
            {isReady ? `This deletes ${totalOf(doomed)} for good.` : "There is nothing to delete."}
          </Notice>
        </>
      )}
    </FormDialog>
  );
}
