// Writes one record: a new one, which the gateway may encode, or a copy, whose unchanged parts keep their bytes.
//
// Invariant: a topic that has a schema gets plain text only if the user has chosen that format, or has confirmed it.

import { useEffect, useState } from "preact/hooks";
import { type Api, ApiError, call, messageOf } from "../api/client";
import { usePoll } from "../api/poll";
import { exact } from "../format";
import { Field, FormDialog, optionalNumber, Row, type Values } from "../ui/form";
import { type Draft, draftOf, encode, encodingOf } from "./bytes";
import { BLANK, choiceOf, describe, HeaderValue, PartFields, type PartName, type Subject } from "./produce-fields";

/** A change of these can lead to another partition. */
const PLACING_FIELDS = /^(topic|key(-.+)?)$/;
/** Each poll reaches the registry. */
const POLL_MS = 60_000;

/** Why the user has to confirm the record. It asks again, because the topic or its subjects may be others by now. */
async function riskOf(
  values: Values,
  record: Api["NewRecord"],
  chosen: Set<PartName>,
  { topic, original }: ProduceProps,
): Promise<string | undefined> {
  const name = values("topic").trim();
  const isPlain = (part: PartName) => ["text", "json"].includes(values(`${part}-format`));
  // A choice counts only for the topic whose schema the dialog has shown. JSON is easily mistaken for that schema.
  const isMeant = (part: PartName) => name === topic && chosen.has(part) && values(`${part}-format`) === "text";
  const parts = (["key", "value"] as const).filter(
    (part) =>
      record[part]?.startsWith("\0") === false &&
      isPlain(part) &&
      !isMeant(part) &&
      !record.headers?.some(({ name }) => name === `__${part}_schema_id`),
  );
  if (!parts.length) return undefined;
  try {
    const schemas = await call("GET /v1/topics/{name}/schemas", { path: { name } });
    const risks = parts.flatMap((part) => {
      const schema = schemas[part];
      return schema ? `The ${part} is plain text, but ${name} has the ${describe(schema)}.` : [];
    });
    return risks.length ? `${risks.join(" ")} Its consumers may fail on this record.` : undefined;
  } catch (error) {
    // The write reports a missing topic or right. A copy into its own topic needs no registry.
    const isCopy = original && name === topic;
    if (isCopy || (error instanceof ApiError && [403, 404].includes(error.status))) return undefined;
    return `The record is plain text, and it is unknown whether ${name} has a schema: ${messageOf(error)}`;
  }
}

/** The dialog has asked about plain text by now, so it always names a format. */
function encodingsOf(values: Values, record: Api["NewRecord"]): Omit<Api["NewRecords"], "records"> {
  // A part that is null or given as bytes needs no schema.
  const format = (name: PartName) =>
    (record[name] == null ? undefined : encodingOf(values(`${name}-format`))) ?? "text";
  const schema = (name: PartName) => (format(name) === "registry" ? choiceOf(values, name) : undefined);
  return {
    key_format: format("key"),
    value_format: format("value"),
    key_schema: schema("key"),
    value_schema: schema("value"),
  };
}

async function write(values: Values, record: Api["NewRecord"]): Promise<string> {
  const name = values("topic").trim();
  const body = { records: [record], ...encodingsOf(values, record), timeout_ms: 30_000 };
  const [result] = (await call("POST /v1/topics/{name}/records", { path: { name }, body })).results;
  if (result?.outcome !== "written") throw new Error(`It is not confirmed: ${result?.error ?? "no result"}`);
  const places = [result, ...(result.also_written ?? [])].map(
    ({ partition, offset }) => `${name}-${partition} at offset ${exact(offset)}`,
  );
  const miss = result.key_not_found ? " It deletes nothing: no value has a key with the same bytes." : "";
  return `Written to ${places.join(" and ")}.${miss}`;
}

interface HeaderRow {
  id: number;
  name: string;
  draft: Draft;
}

/** A copy keeps a header without a name. A row that was added and left empty is no header. */
function headersOf(values: Values, rows: HeaderRow[]): Api["NewHeader"][] {
  return rows.flatMap(({ id, draft }) => {
    const [name, typed] = [values(`name-${id}`), values(`header-${id}`)];
    if (!name && draft === BLANK) {
      if (typed) throw new Error("A header has a value, but no name.");
      return [];
    }
    const { text, base64 } = encode("A header's value", { format: values(`header-${id}-format`), text: typed });
    return { name, value: text, value_base64: base64 };
  });
}

function partOf(values: Values, name: PartName, original?: Api["FoundRecord"]): { text?: string; base64?: string } {
  const draft = { format: values(`${name}-format`), text: values(name) };
  const initial = original && draftOf(original[name]);
  const { id, message } = choiceOf(values, name);
  const isSame = initial?.format === draft.format && initial.text === draft.text && !message;
  // Encoding the same JSON again can give other bytes, and a key would then be another key.
  if (isSame && initial.original && initial.original.schemaId === id) return { base64: initial.original.base64 };
  return encode(`The ${name}`, draft);
}

function recordOf(values: Values, headers: HeaderRow[], original?: Api["FoundRecord"]): Api["NewRecord"] {
  const [key, value] = [partOf(values, "key", original), partOf(values, "value", original)];
  return {
    partition: optionalNumber(values("partition")),
    key: original?.key?.size_bytes === 0 ? key.text : key.text || undefined,
    key_base64: key.base64,
    value: value.text,
    value_base64: value.base64,
    headers: headersOf(values, headers),
  };
}

function usePartition(original?: Api["FoundRecord"]) {
  const [partition, setPartition] = useState({ text: original?.partition.toString() ?? "", isTyped: false });
  // In its original's partition, a copy with another topic or key would be out of its key's order.
  const onInput = ({ target }: Event) => {
    const { name, value } = target as HTMLInputElement;
    if (name === "partition") setPartition({ text: value, isTyped: true });
    else if (PLACING_FIELDS.test(name) && !partition.isTyped) setPartition({ text: "", isTyped: false });
  };
  return { text: partition.text, onInput };
}

const PartitionField = ({ text }: { text: string }) => (
  <Field label="Partition" name="partition" type="number" min={0} placeholder="By the key" value={text} />
);

interface ProduceProps {
  topic: string;
  original?: Api["FoundRecord"];
  /** Default: the latest of the topic. */
  schemas?: { key?: Subject; value?: Subject };
  onProduced: () => void;
}

export function Produce(props: ProduceProps) {
  const { topic, original } = props;
  const latest = usePoll("GET /v1/topics/{name}/schemas", { path: { name: topic } }, POLL_MS).data;
  const schemas = props.schemas ?? latest;
  const [chosen] = useState(new Set<PartName>());
  const [risk, setRisk] = useState<string>();
  // A schema that arrives late changes the format.
  useEffect(() => setRisk(undefined), [schemas?.key?.id, schemas?.value?.id]);
  const [headers, setHeaders] = useState<HeaderRow[]>(
    original?.headers.map(({ name, value }, id) => ({ id, name, draft: draftOf(value) })) ?? [],
  );
  const addHeader = () => setHeaders([...headers, { id: (headers.at(-1)?.id ?? 0) + 1, name: "", draft: BLANK }]);
  const partition = usePartition(original);
  const onInput = (event: Event) => {
    setRisk(undefined);
    partition.onInput(event);
  };
  const action = async (values: Values) => {
    const record = recordOf(values, headers, original);
    const found = risk ? undefined : await riskOf(values, record, chosen, props);
    setRisk(found);
    if (found) return null;
    const done = await write(values, record);
    props.onProduced();
    return done;
  };
  const part = (name: PartName) => ({
    name,
    topic,
    chosen,
    initial: original && draftOf(original[name]),
    schema: schemas?.[name],
    isPinned: Boolean(props.schemas),
  });
  return (
    <FormDialog
      title="Produce a record"
      shape="wide"
      submit={risk ? "Produce anyway" : "Produce"}
      danger={Boolean(risk)}
      warning={risk}
      action={action}
      onInput={onInput}
    >
      <PartFields label="Key" {...part("key")} />
      <PartFields label="Value" rows={8} {...part("value")} />
      {headers.map(({ id, name, draft }) => (
        <Row key={id}>
          <Field label="Header name" name={`name-${id}`} defaultValue={name} />
          <HeaderValue name={`header-${id}`} initial={draft} />
          <button type="button" onClick={() => setHeaders(headers.filter((header) => header.id !== id))}>
            Remove
          </button>
        </Row>
      ))}
      <Row>
        <Field label="Topic" name="topic" defaultValue={topic} required />
        <PartitionField text={partition.text} />
        <button type="button" onClick={addHeader}>
          Add header
        </button>
      </Row>
    </FormDialog>
  );
}
