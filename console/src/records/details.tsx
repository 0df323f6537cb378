// One record. What is cut says so, and can be loaded or downloaded whole.

import { useState } from "preact/hooks";
import { type Api, type Input, messageOf, send } from "../api/client";
import { count, exact, preciseTime, visible } from "../format";
import { link, currentPage, setParams, useParams } from "../router";
import { closeDialog, Dialog, dialog } from "../ui/dialog";
import { Badge, Facts, Notice, Section } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";
import { save } from "./bytes";
import { conditionsOf } from "./fields";
import { Produce } from "./produce";
import { formatsOf } from "./search-form";
import { preview, Viewer } from "./viewer";
import { isCut, whole } from "./whole";

const DOWNLOAD = "GET /v1/topics/{name}/records/{partition}/{offset}";
const UNBROKEN_CHARS_MAX = 36;

type Found = Api["FoundRecord"];
type Download = (query: NonNullable<Input<typeof DOWNLOAD>["query"]>) => void;

/** A long name breaks after its punctuation, and a short one not at all. */
function headerName(name: string) {
  const text = visible(name);
  if (text.length <= UNBROKEN_CHARS_MAX) return <code class="nowrap">{text}</code>;
  return <code>{text.split(/(?<=[._/:])(?![._/:])/).flatMap((word, at) => [word, <wbr key={at} />])}</code>;
}

function Headers({ record: { headers, header_count }, download }: { record: Api["FoundRecord"]; download: Download }) {
  const columns: Column<Api["RecordHeader"]>[] = [
    { title: "Name", style: "name", cell: (header) => headerName(header.name) },
    { title: "Value", style: "prose", cell: (header) => preview(header.value) },
    {
      title: "Actions",
      style: "buttons",
      cell: (header) =>
        header.value && (
          <button onClick={() => download({ part: "header", header_index: headers.indexOf(header) })}>Download</button>
        ),
    },
  ];
  return (
    <Section
      title="Headers"
      aside={
        headers.length < header_count && (
          <Badge tone="warn">
            {count(headers.length)} of {count(header_count)}
          </Badge>
        )
      }
    >
      <LongTable columns={columns} rows={headers} />
    </Section>
  );
}

function addFilter(condition: string) {
  closeDialog();
  setParams({ fields: [...new Set([...conditionsOf(currentPage.value.params.fields), condition])].join("\n") });
}

function Contents({ topic, record, onError }: { topic: string; record: Found; onError: (error: unknown) => void }) {
  const { partition, offset } = record;
  const formats = formatsOf(useParams());
  const download: Download = (query) => {
    const extension = query.decoded ? "json" : query.format ? "txt" : "bin";
    send(DOWNLOAD, { path: { name: topic, partition, offset }, query: { ...query, read_uncommitted: true } }).then(
      (content) => save(`${topic}-${partition}-${offset}-${query.part ?? ""}.${extension}`, content),
      onError,
    );
  };
  const viewer = (title: string, part: "key" | "value") => {
    const bytes = record[part];
    if (!bytes) return <Section title={title} aside={<Badge>null</Badge>} />;
    const decoding = bytes.schema ? { decoded: true } : { format: formats[`${part}_format`] ?? undefined };
    const downloadPart = (decoded: boolean) => download({ part, ...(decoded && decoding) });
    return <Viewer title={title} part={bytes} download={downloadPart} onFilter={addFilter} />;
  };
  return (
    <>
      <Facts
        small
        of={{
          Time: preciseTime(record.timestamp_ms),
          Timestamp: exact(record.timestamp_ms),
          Compression: record.compression,
          Transactional: record.transactional ? "yes" : "no",
        }}
      />
      {viewer("Key", "key")}
      {viewer("Value", "value")}
      {record.header_count > 0 && <Headers record={record} download={download} />}
    </>
  );
}

export function RecordDetails(props: {
  topic: string;
  records: Found[];
  first: number;
  isWritable: boolean;
  onProduced: () => void;
}) {
  const { topic, records } = props;
  const params = useParams();
  const [{ index, loaded, busy, error }, setState] = useState<{
    index: number;
    loaded?: Found;
    busy?: boolean;
    error?: string;
  }>({ index: props.first });
  const record = loaded ?? records[index];
  if (!record) return null;
  // A response may come after the user has gone on to another record.
  const update = (change: object) =>
    setState((old) => (old.index === index ? { index, loaded: old.loaded, ...change } : old));
  const onError = (error: unknown) => update({ error: messageOf(error) });
  const load = (then: (loaded: Found) => void) => {
    update({ busy: true });
    whole(topic, record, formatsOf(params)).then(then, onError);
  };
  const own = dialog.value;
  const produce = (original: Found) => {
    if (dialog.value === own) dialog.set(<Produce topic={topic} original={original} onProduced={props.onProduced} />);
  };
  const { partition, offset } = record;
  const { uncommitted, key_format, value_format } = params;
  const start = { from: "offset", offset: exact(offset), partitions: exact(partition) };
  return (
    <Dialog title={`${topic}-${partition}, offset ${offset}`} shape="drawer">
      <div class="filters">
        <button disabled={index === 0} onClick={() => setState({ index: index - 1 })}>
          Previous
        </button>
        <button disabled={index === records.length - 1} onClick={() => setState({ index: index + 1 })}>
          Next
        </button>
        <div class="actions">
          <a href={link(["topics", topic], { ...start, uncommitted, key_format, value_format })} onClick={closeDialog}>
            Read from here
          </a>
          {isCut(record) && (
            <button aria-busy={busy} onClick={() => load((loaded) => update({ loaded }))}>
              Load all
            </button>
          )}
          {props.isWritable && (
            <button aria-busy={busy} onClick={() => load(produce)}>
              Produce a copy
            </button>
          )}
        </div>
      </div>
      <Notice tone="bad">{error}</Notice>
      <Contents topic={topic} record={record} onError={onError} />
    </Dialog>
  );
}
