// The configs in force for a topic, with its own first. Values stay text, so none is rounded.

import { useState } from "preact/hooks";
import { type Api, call, messageOf } from "../api/client";
import { usePoll } from "../api/poll";
import { canDelete, meaning, plainValue } from "../config-values";
import { useParams } from "../router";
import { Opens } from "../ui/dialog";
import { Confirm, Field, FormDialog } from "../ui/form";
import { Badge, Loaded, Notice } from "../ui/parts";
import { type Column, Filters, SwitchFilter, Table, TextFilter } from "../ui/table";

type Config = Api["TopicConfig"];

const isOwn = (config: Config) => config.source === "topic";

interface ShownTopic {
  name: string;
  topic_id?: string | null;
  /** Its `cleanup.policy`, which decides whether a limit deletes records. */
  policy?: string;
}

/** The route refuses the change unless the topic, its policy and the old value are those that the dialog shows. */
async function change({ name, topic_id, policy }: ShownTopic, config: Config, value: string | null) {
  const expected = { [config.name]: config.value };
  if (policy !== undefined) expected["cleanup.policy"] ??= policy;
  const body = { configs: { [config.name]: value }, expected };
  try {
    await call("PATCH /v1/topics/{name}/configs", { path: { name }, query: { topic_id: topic_id ?? undefined }, body });
  } catch (error) {
    const why = messageOf(error);
    if (!why.includes("the request expects")) throw error;
    throw new Error(`${why}. It was changed elsewhere: close this dialog, and open it again.`, { cause: error });
  }
}

function hintOf(name: string, typed: string) {
  try {
    return meaning(name, plainValue(name, typed));
  } catch {
    // Saving says what is wrong.
    return undefined;
  }
}

function Edit({ topic, config }: { topic: ShownTopic; config: Config }) {
  const { name } = config;
  const [typed, setTyped] = useState(config.value);
  const [risk, setRisk] = useState<string>();
  const shown = (value: string) => meaning(name, value) ?? (value || "none");
  const action = async () => {
    const value = plainValue(name, typed);
    if (!risk && canDelete(name, config.value.trim(), value, topic.policy)) {
      setRisk(`The change from ${shown(config.value)} to ${shown(value)} can delete records.`);
      return null;
    }
    await change(topic, config, value);
    return `Changed ${name}.`;
  };
  return (
    <FormDialog
      title={name}
      submit={risk ? "Save anyway" : "Save"}
      danger={Boolean(risk)}
      action={action}
      onInput={() => setRisk(undefined)}
    >
      <p>{config.documentation}.</p>
      <Field
        label="Value"
        name="value"
        value={typed}
        hint={hintOf(name, typed)}
        onInput={(event) => setTyped(event.currentTarget.value)}
      />
      <Notice tone="warn">{risk}</Notice>
    </FormDialog>
  );
}

function buttons(topic: ShownTopic, config: Config) {
  return (
    <>
      {isOwn(config) && (
        <Opens label="Reset" needs="operate">
          <Confirm
            title={`Reset ${config.name}`}
            submit="Reset"
            done={`Reset ${config.name}.`}
            action={() => change(topic, config, null)}
          >
            The cluster's default applies at once. If that keeps fewer records, the others are deleted.
          </Confirm>
        </Opens>
      )}
      <Opens label="Edit" needs="operate">
        <Edit topic={topic} config={config} />
      </Opens>
    </>
  );
}

export function Configs({ name }: { name: string }) {
  const { search = "", all } = useParams();
  const polled = usePoll("GET /v1/topics/{name}/configs", { path: { name } });
  const policy = polled.data?.configs.find((config) => config.name === "cleanup.policy")?.value;
  const columns: Column<Config>[] = [
    {
      title: "Config",
      style: "prose",
      cell: (config) => (
        <>
          <b>{config.name}</b>
          <br />
          <small>{config.documentation}</small>
        </>
      ),
    },
    {
      title: "Value",
      cell: ({ name, value, has_effect }) => (
        <>
          <code>{value}</code>{" "}
          <div class="muted">{has_effect ? meaning(name, value) : <Badge tone="warn">no effect</Badge>}</div>
        </>
      ),
    },
    { title: "Source", cell: (config) => <Badge tone={isOwn(config) ? "good" : "plain"}>{config.source}</Badge> },
    {
      title: "Actions",
      style: "buttons",
      cell: (config) => buttons({ name, topic_id: polled.data?.topic_id, policy }, config),
    },
  ];
  const isShown = (config: Config) =>
    config.name.includes(search.toLowerCase()) && (config.has_effect || isOwn(config) || all);
  const rows = (configs: Config[]) => configs.filter(isShown).sort((a, b) => Number(isOwn(b)) - Number(isOwn(a)));
  return (
    <>
      <Filters>
        <TextFilter label="Filter configs" />
        <SwitchFilter label="Also those without effect" param="all" />
      </Filters>
      <Loaded of={polled}>
        {({ configs }) => (
          <Table columns={columns} rows={rows(configs)} rowKey={(config) => config.name} empty="No config matches." />
        )}
      </Loaded>
    </>
  );
}
