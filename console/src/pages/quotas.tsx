// Quotas of users, client ids and IP addresses.

import { useState } from "preact/hooks";
import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { parseByteRate } from "../config-values";
import { byteRate, rate } from "../format";
import { Opens } from "../ui/dialog";
import { Check, Choice, Confirm, Field, FormDialog, optionalNumber, Row, type Values } from "../ui/form";
import { Heading, shown, Unmatched } from "../ui/parts";
import { type Column, PagedTable, usePages } from "../ui/table";

const ENTITIES: Record<string, string> = {
  user: "User",
  "client-id": "Client id",
  "user,client-id": "User and client id",
  ip: "IP address",
};
const KEYS = [
  { key: "producer_byte_rate", title: "Produce", unit: "Bytes per second, such as 10MB", format: byteRate },
  { key: "consumer_byte_rate", title: "Consume", unit: "Bytes per second, such as 10MB", format: byteRate },
  {
    key: "request_percentage",
    title: "Request time",
    unit: "Percent of one thread",
    format: (value: number) => `${value}%`,
  },
  { key: "controller_mutation_rate", title: "Partition changes", unit: "Per second", format: rate },
  { key: "connection_creation_rate", title: "New connections", unit: "Per second", format: rate, isForIp: true },
];

function describe({ entity }: Api["Quota"]): string {
  return Object.entries(entity)
    .map(([type, name]) => (name === null ? `default ${type}` : `${type} ${shown(name)}`))
    .join(", ");
}

const takesUnit = (key: string) => key.endsWith("byte_rate");

function limitOf(form: Values, key: string) {
  return takesUnit(key) && form(key) ? Number(parseByteRate(form(key))) : optionalNumber(form(key));
}

function EditQuota({ quota }: { quota?: Api["Quota"] }) {
  const [types, setTypes] = useState(quota ? Object.keys(quota.entity) : ["user"]);
  const keys = KEYS.filter(({ isForIp = false }) => isForIp === types.includes("ip"));
  const action = async (form: Values) => {
    const entity = quota?.entity ?? Object.fromEntries(types.map((type) => [type, form(type) || null]));
    // An empty field removes only a quota that the form has shown.
    const changed = keys.filter(({ key }) => limitOf(form, key) !== quota?.values[key]);
    if (changed.length === 0) throw new Error("No limit was entered or changed.");
    const values = Object.fromEntries(changed.map(({ key }) => [key, limitOf(form, key) ?? null]));
    const exact_names = Boolean(quota?.unmatched ?? form("exact")) || undefined;
    await call("PATCH /v1/quotas", { body: { entity, values, exact_names } });
    return "Saved the quota.";
  };
  return (
    <FormDialog title={quota ? `Quota of ${describe(quota)}` : "Set quota"} submit="Save" action={action}>
      {!quota && (
        <Row>
          <Choice label="For" name="types" options={ENTITIES} onChange={(value) => setTypes(value.split(","))} />
          {types.map((type) => (
            <Field key={type} label={ENTITIES[type] ?? type} name={type} placeholder="The default for all" />
          ))}
        </Row>
      )}
      <div class="halves">
        {keys.map(({ key, title, unit }) => {
          const field = { label: title, name: key, hint: unit, defaultValue: quota?.values[key]?.toString() };
          return takesUnit(key) ? (
            <Field key={key} {...field} />
          ) : (
            <Field key={key} {...field} type="number" min={0} step="any" />
          );
        })}
      </div>
      {!quota && <Check label="Exact names: blanks, commas and * are part of them" name="exact" />}
    </FormDialog>
  );
}

function buttons(quota: Api["Quota"]) {
  const body = {
    entity: quota.entity,
    values: Object.fromEntries(Object.keys(quota.values).map((key) => [key, null])),
  };
  return (
    <>
      <Opens label="Edit" needs="administer">
        <EditQuota quota={quota} />
      </Opens>
      <Opens label="Remove" needs="administer" style="danger">
        <Confirm
          title="Remove quota"
          submit="Remove"
          done="Removed the quota."
          action={() => call("PATCH /v1/quotas", { body })}
        >
          This removes all limits of {describe(quota)}.
        </Confirm>
      </Opens>
    </>
  );
}

const COLUMNS: Column<Api["Quota"]>[] = [
  {
    title: "For",
    style: "name",
    cell: (quota) => (
      <>
        <b>{describe(quota)}</b>
        <Unmatched why={quota.unmatched} />
      </>
    ),
  },
  ...KEYS.map(({ key, title, format }): Column<Api["Quota"]> => ({
    title,
    style: "number",
    hint: key,
    cell: ({ values }) => (values[key] === undefined ? "" : format(values[key])),
  })),
  { title: "Actions", style: "buttons", cell: buttons },
];

export function Quotas() {
  const pages = usePages();
  const quotas = usePoll("GET /v1/quotas", { query: pages.query });
  return (
    <>
      <Heading title="Quotas">
        <Opens label="Set quota" needs="administer" style="primary">
          <EditQuota />
        </Opens>
      </Heading>
      <PagedTable
        of={quotas}
        pages={pages}
        columns={COLUMNS}
        rows={(list) => list.quotas}
        rowKey={describe}
        empty="No quotas yet."
      />
      <small>Each gateway counts for itself, so a client that uses two gateways can get twice its quota.</small>
    </>
  );
}
