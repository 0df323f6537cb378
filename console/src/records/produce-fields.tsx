// The fields for a key, a value or a header in the form for new records.
//
// Invariant: a topic's schema replaces neither a format that the user has chosen, nor text that the user has typed.

import { useEffect, useState } from "preact/hooks";
import { type Api, call, messageOf } from "../api/client";
import { indent } from "../api/json";
import { visible } from "../format";
import { Choice, Field, Lines, optionalNumber, Row, type Values, valuesOf } from "../ui/form";
import { Notice } from "../ui/parts";
import { type Draft, HEADER_FORMATS, WRITE_FORMATS } from "./bytes";

export const BLANK: Draft = { format: "text", text: "" };

const JSON_FORMATS = ["registry", "msgpack", "cbor"];
const ROWS_MAX = 16;

export type PartName = "key" | "value";
export type Subject = Api["SubjectSchema"] | null;

interface SchemaChoice {
  id?: number;
  message?: string;
}

export const describe = ({ format, subject, version }: Api["SubjectSchema"]) =>
  `${format} schema ${visible(subject)}, version ${version}`;

export const choiceOf = (values: Values, name: PartName): SchemaChoice => ({
  id: optionalNumber(values(`${name}-schema`)),
  message: values(`${name}-message`).trim() || undefined,
});

async function loadSample(topic: string, part: PartName, choice: SchemaChoice): Promise<string> {
  const { json } = await call("GET /v1/topics/{name}/schemas/sample", {
    path: { name: topic },
    query: { part, ...choice },
  });
  return (indent(json) ?? [{ text: json }]).map(({ text }) => text).join("");
}

function BytesField(props: {
  label: string;
  name: string;
  draft: Draft;
  formats: Record<string, string>;
  rows?: number;
  hint?: string;
  onChange: (change: Partial<Draft>) => void;
}) {
  const { label, name, draft, rows = 1, onChange } = props;
  return (
    <>
      <Lines
        label={label}
        name={name}
        rows={Math.max(rows, Math.min(draft.text.split("\n", ROWS_MAX).length, ROWS_MAX))}
        value={draft.text}
        hint={props.hint}
        placeholder={JSON_FORMATS.includes(draft.format) ? "JSON" : undefined}
        disabled={draft.format === "null"}
        onInput={(event) => onChange({ text: event.currentTarget.value })}
      />
      <Choice
        label={`${label} as`}
        name={`${name}-format`}
        options={props.formats}
        initial={draft.format}
        onChange={(format) => onChange({ format })}
      />
    </>
  );
}

export function HeaderValue({ name, initial }: { name: string; initial: Draft }) {
  const [draft, setDraft] = useState(initial);
  const onChange = (change: Partial<Draft>) => setDraft((old) => ({ ...old, ...change }));
  return <BytesField label="Header value" formats={HEADER_FORMATS} {...{ name, draft, onChange }} />;
}

interface PartProps {
  label: string;
  name: PartName;
  topic: string;
  rows?: number;
  /** The original's bytes, in a copy. */
  initial?: Draft;
  /** The topic's schema, which may arrive later. */
  schema?: Subject;
  /** Whether the user has asked for this version. Otherwise the latest at the time of the write is used. */
  isPinned: boolean;
  /** Has the part's name once the user has chosen its format. */
  chosen: Set<PartName>;
}

function SchemaFields(props: PartProps & { onSample: (values: Values) => void }) {
  const { label, name, initial, schema, isPinned, onSample } = props;
  const pinnedId = initial?.original?.schemaId ?? (isPinned ? schema?.id : undefined);
  return (
    <Row>
      <Field
        label={`${label}'s schema id`}
        name={`${name}-schema`}
        type="number"
        min={0}
        placeholder="The topic's latest"
        defaultValue={pinnedId?.toString()}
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
      <button type="button" onClick={({ currentTarget: { form } }) => form && onSample(valuesOf(form))}>
        Sample {name}
      </button>
      <datalist id={`${name}-messages`}>
        {schema?.messages.map((message) => (
          <option key={message} value={message} />
        ))}
      </datalist>
    </Row>
  );
}

/** The key or the value. */
export function PartFields(props: PartProps) {
  const { name, initial, schema, chosen } = props;
  const [draft, setDraft] = useState(initial ?? BLANK);
  const [failure, setFailure] = useState("");
  const insertSample = (topic: string, choice: SchemaChoice, replaced: string) => {
    setFailure("");
    loadSample(topic, name, choice).then(
      (text) => setDraft((old) => (old.format === "registry" && old.text === replaced ? { ...old, text } : old)),
      (error: unknown) => setFailure(`No sample: ${messageOf(error)}`),
    );
  };
  useEffect(() => {
    if (!schema || initial || chosen.has(name)) return;
    setDraft((old) => ({ ...old, format: "registry" }));
    // In a compacted topic, a sample key could replace or delete the record of a real one.
    if (name === "value") insertSample(props.topic, { id: schema.id }, "");
  }, [schema?.id]);
  const onChange = (change: Partial<Draft>) => {
    if (change.format) chosen.add(name);
    setDraft((old) => ({ ...old, ...change }));
  };
  const onSample = (values: Values) => insertSample(values("topic").trim(), choiceOf(values, name), draft.text);
  const usesSchema = draft.format === "registry";
  const hint = schema ? `${props.topic} has the ${describe(schema)}.` : undefined;
  return (
    <>
      <Row>
        <BytesField {...props} formats={WRITE_FORMATS} {...{ draft, hint, onChange }} />
      </Row>
      {usesSchema && <SchemaFields {...props} onSample={onSample} />}
      <Notice>{usesSchema && failure}</Notice>
    </>
  );
}
