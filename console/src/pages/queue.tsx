// What makes a share group a queue: its dead-letter topic and its delays.

import { type Api, byId, call } from "../api/client";
import { usePoll } from "../api/poll";
import { meaning, plainValue } from "../config-values";
import { Opens } from "../ui/dialog";
import { Check, Field, FormDialog, Row, type Values } from "../ui/form";
import { Facts, Loaded, Section, shown, topicLink } from "../ui/parts";
import { Problems, useProblems } from "./health";
import { Resend } from "./resend";

const TOPIC = "errors.deadletterqueue.topic.name";
const COPY = "errors.deadletterqueue.copy.record.enable";
const DELAYS = {
  "Delivery delay": "share.delivery.delay.ms",
  "First pause": "share.redelivery.backoff.ms",
  "Longest pause": "share.redelivery.backoff.max.ms",
};
const UNITS = Object.entries({ h: 3_600_000, m: 60_000, s: 1000 });

const find = (list: Api["GroupConfigList"] | undefined, name: string) =>
  list?.configs.find((config) => config.name === name);
const valueOf = (list: Api["GroupConfigList"] | undefined, name: string) => find(list, name)?.value ?? "";

/** Exact, and as the form reads it. */
function withUnit(value: string) {
  const [unit, size] = UNITS.find(([, size]) => Number(value) % size === 0) ?? ["ms", 1];
  return value === "0" ? value : `${Number(value) / size}${unit}`;
}

function Edit({ id, list }: { id: string; list: Api["GroupConfigList"] }) {
  const own = (name: string) => (find(list, name)?.source === "group" ? valueOf(list, name) : "");
  const action = async (values: Values) => {
    // Only changes are sent, so that those of another operator stay.
    const configs: Record<string, string | null> = {};
    for (const name of [TOPIC, ...Object.values(DELAYS)]) {
      const typed = values(name).trim();
      if (name !== TOPIC && Number(typed) > 0) throw new Error(`Write ${typed} with its unit, such as ${typed}s.`);
      const value = typed && plainValue(name, typed);
      if (value !== own(name)) configs[name] = value || null;
    }
    const copies = String(Boolean(values(COPY)));
    if (copies !== valueOf(list, COPY)) configs[COPY] = copies;
    await call("PATCH /v1/groups/{group_id}/configs", { ...byId(id), body: { configs } });
    return `Changed the configs of ${shown(id)}.`;
  };
  return (
    <FormDialog title={`Dead letters and delays of ${shown(id)}`} shape="wide" submit="Save" action={action}>
      <Field
        label="Dead-letter topic"
        name={TOPIC}
        defaultValue={own(TOPIC)}
        placeholder="None"
        hint='By default, its name must begin with "dlq.". It needs errors.deadletterqueue.group.enable=true.'
      />
      <Check label="Copy keys and values into the letters" name={COPY} initial={valueOf(list, COPY) === "true"} />
      <Row>
        {Object.entries(DELAYS).map(([label, name]) => (
          <Field
            key={name}
            label={label}
            name={name}
            defaultValue={own(name) && withUnit(own(name))}
            placeholder="Default"
          />
        ))}
      </Row>
      <small>
        A new record waits for the delivery delay. The pause before a redelivery doubles each time, from the first to
        the longest. Write times such as 500ms, 5s or 10m.
      </small>
    </FormDialog>
  );
}

export function Queue({ id }: { id: string }) {
  const polled = usePoll("GET /v1/groups/{group_id}/configs", byId(id));
  const topic = valueOf(polled.data, TOPIC);
  const failing = useProblems()?.filter(
    ({ kind, detail }) => kind === "dead-letters-failing" && detail.includes(` for group '${id}' (`),
  );
  const delay = (name: string) => {
    const value = valueOf(polled.data, name);
    return value === "0" ? "none" : meaning(name, value);
  };
  const buttons = polled.data && (
    <>
      <Opens label="Send dead letters back" refusal={topic ? undefined : "The group has no dead-letter topic"}>
        <Resend topic={topic} group={id} />
      </Opens>
      <Opens label="Edit" needs="operate">
        <Edit id={id} list={polled.data} />
      </Opens>
    </>
  );
  return (
    <Section title="Dead letters and delays" aside={buttons}>
      <Problems of={failing} tone="bad" />
      <Loaded of={polled}>
        {(list) => (
          <Facts
            small
            of={{
              "Dead-letter topic": topic ? topicLink(topic) : "none",
              "Copies in letters": valueOf(list, COPY) === "true" ? "yes" : "no",
              ...Object.fromEntries(Object.entries(DELAYS).map(([label, name]) => [label, delay(name)])),
            }}
          />
        )}
      </Loaded>
    </Section>
  );
}
