// Writes one record: a new one, which the gateway may encode, or a copy with the same bytes.

import { useState } from "preact/hooks";
import { type Api, call } from "../api/client";
import { exact } from "../format";
import { Choice, Field, FormDialog, Lines, optionalNumber, Row, type Values } from "../ui/form";
import { type Draft, draftOf, encode, encodingOf, HEADER_FORMATS, WRITE_FORMATS } from "./bytes";

const BLANK: Draft = { format: "text", text: "" };

/** A change of these can lead to another partition. */
const PLACING_FIELDS = /^(topic|key(-.+)?)$/;

const JSON_FORMATS = ["registry", "msgpack", "cbor"];

type Subject = Api["SubjectSchema"] | null;

function SchemaFields({ label, name, schema }: { label: string; name: string; schema?: Subject }) {
  return (
    <Row>
      <Field
        label={`${label}'s schema id`}
        name={`${name}-schema`}
        type="number"
        min={0}
        placeholder="The topic's latest"
        defaultValue={schema?.id.toString()}
      />
      {schema?.messages.length !== 0 && (
        <Field
          label={`${label}'s message`}
          name={`${name}-message`}
          placeholder={schema?.messages[0] ?? "The first"}
          hint="Only for Protobuf"
          list={`${name}-messages`}
        />
      )}
      <datalist id={`${name}-messages`}>
        {schema?.messages.map((message) => (
          <option key={message} value={message} />
        ))}
      </datalist>
    </Row>
  );
}

interface BytesProps {
  label: string;
  name: string;
  draft: Draft;
  rows?: number;
}

function BytesField(props: BytesProps & { formats: Record<string, string>; onFormat?: (format: string) => void }) {
  const { label, name, draft, rows = 1 } = props;
  const [format, setFormat] = useState(draft.format);
  const onChange = (chosen: string) => {
    setFormat(chosen);
    props.onFormat?.(chosen);
  };
  return (
    <>
      <Lines
        label={label}
        name={name}
        rows={rows}
        defaultValue={draft.text}
        placeholder={JSON_FORMATS.includes(format) ? "JSON" : undefined}
        disabled={format === "null"}
      />
      <Choice
        label={`${label} as`}
        name={`${name}-format`}
        options={props.formats}
        initial={draft.format}
        onChange={onChange}
      />
    </>
  );
}

/** The key or the value. */
function PartFields(
  props: Omit<BytesProps, "draft"> & { original?: Api["RecordBytes"] | null; isCopy: boolean; schema?: Subject },
) {
  const [draft] = useState(() =>
    props.isCopy ? draftOf(props.original) : props.schema ? { format: "registry", text: "" } : BLANK,
  );
  const [format, setFormat] = useState(draft.format);
  return (
    <>
      <Row>
        <BytesField {...props} draft={draft} formats={WRITE_FORMATS} onFormat={setFormat} />
      </Row>
      {format === "registry" && <SchemaFields {...props} />}
    </>
  );
}

function encodingsOf(values: Values): Omit<Api["NewRecords"], "records"> {
  // An empty key is no key, and needs no schema.
  const format = (name: string) => (name === "key" && !values(name) ? undefined : encodingOf(values(`${name}-format`)));
  const schema = (name: string) =>
    format(name) === "registry"
      ? { id: optionalNumber(values(`${name}-schema`)), message: values(`${name}-message`).trim() || undefined }
      : undefined;
  return {
    key_format: format("key"),
    value_format: format("value"),
    key_schema: schema("key"),
    value_schema: schema("value"),
  };
}

async function write(values: Values, record: Api["NewRecord"]): Promise<string> {
  const name = values("topic").trim();
  const body = { records: [record], ...encodingsOf(values), timeout_ms: 30_000 };
  const [result] = (await call("POST /v1/topics/{name}/records", { path: { name }, body })).results;
  if (result?.outcome === "written") return `Written to ${name}-${result.partition} at offset ${exact(result.offset)}.`;
  const outcome =
    result?.outcome === "refused" ? "Not written" : "It may have been written, so check before you send it again";
  throw new Error(`${outcome}: ${result?.error ?? "no result"}`);
}

function recordOf(values: Values, headerIds: number[], keepsEmptyKey: boolean): Api["NewRecord"] {
  const read = (label: string, name: string) => encode(label, { format: values(`${name}-format`), text: values(name) });
  const [key, value] = [read("The key", "key"), read("The value", "value")];
  const headers = headerIds.map((id) => {
    const { text, base64 } = read("A header's value", `header-${id}`);
    return { name: values(`name-${id}`), value: text, value_base64: base64 };
  });
  return {
    partition: optionalNumber(values("partition")),
    key: keepsEmptyKey ? key.text : key.text || undefined,
    key_base64: key.base64,
    value: value.text,
    value_base64: value.base64,
    headers,
  };
}

export function Produce(props: {
  topic: string;
  original?: Api["FoundRecord"];
  schemas?: { key?: Subject; value?: Subject };
  onProduced: () => void;
}) {
  const { topic, original, schemas } = props;
  const [headers, setHeaders] = useState(
    original?.headers.map(({ name, value }, id) => ({ id, name, draft: draftOf(value) })) ?? [],
  );
  const addHeader = () => setHeaders([...headers, { id: (headers.at(-1)?.id ?? 0) + 1, name: "", draft: BLANK }]);
  const [partition, setPartition] = useState({ text: original?.partition.toString() ?? "", isTyped: false });
  // In its original's partition, a copy with another topic or key would be out of its key's order.
  const onInput = ({ target }: Event) => {
    const { name, value } = target as HTMLInputElement;
    if (name === "partition") setPartition({ text: value, isTyped: true });
    else if (PLACING_FIELDS.test(name) && !partition.isTyped) setPartition({ text: "", isTyped: false });
  };
  const action = async (values: Values) => {
    const headerIds = headers.map(({ id }) => id);
    const done = await write(values, recordOf(values, headerIds, original?.key?.size_bytes === 0));
    props.onProduced();
    return done;
  };
  const isCopy = Boolean(original);
  return (
    <FormDialog title="Produce a record" shape="wide" submit="Produce" action={action} onInput={onInput}>
      <PartFields label="Key" name="key" isCopy={isCopy} original={original?.key} schema={schemas?.key} />
      <PartFields
        label="Value"
        name="value"
        rows={8}
        isCopy={isCopy}
        original={original?.value}
        schema={schemas?.value}
      />
      {headers.map(({ id, name, draft }) => (
        <Row key={id}>
          <Field label="Header name" name={`name-${id}`} defaultValue={name} />
          <BytesField label="Header value" name={`header-${id}`} draft={draft} formats={HEADER_FORMATS} />
          <button type="button" onClick={() => setHeaders(headers.filter((header) => header.id !== id))}>
            Remove
          </button>
        </Row>
      ))}
      <Row>
        <Field label="Topic" name="topic" defaultValue={topic} required />
        <Field
          label="Partition"
          name="partition"
          type="number"
          min={0}
          placeholder="By the key"
          value={partition.text}
        />
        <button type="button" onClick={addHeader}>
          Add header
        </button>
      </Row>
    </FormDialog>
  );
}
