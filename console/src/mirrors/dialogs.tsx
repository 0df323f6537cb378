// Dialogs that create, change and switch a mirror.
//
// Invariant: a mirror is created or switched only with the values of the preview that the user sees.

import { useState } from "preact/hooks";
import { type Api, call } from "../api/client";
import { parseByteRate } from "../config-values";
import { plural } from "../format";
import { link } from "../router";
import { Check, Field, FormDialog, type IfEdited, Row, type Values } from "../ui/form";
import { Findings, Partitions } from "./parts";

/** The controller may wait twice this long, and the request must end before the console gives it up. */
const SWITCH_TIMEOUT_MS = 14_000;
const PATTERNS = "Separated by commas; * stands for any text.";

const entries = (text: string) => [...(text.match(/[^\s,]+/g) ?? [])];

const sourceOf = (values: Values) => ({
  source: entries(values("source")),
  topics: entries(values("topics")),
  exclude_topics: entries(values("exclude")),
});

function Settings({ of }: { of?: Api["Mirror"] }) {
  return (
    <>
      <Row>
        <Field
          label="Source"
          name="source"
          defaultValue={of?.source.join(", ")}
          hint="Kafka addresses, as host:port."
          required
        />
        <Field
          label="Credentials"
          name="credentials"
          defaultValue={of?.credentials ?? ""}
          placeholder="None"
          hint="A name in mirror-credentials."
        />
      </Row>
      <Row>
        <Field label="Topics" name="topics" defaultValue={of?.topics.join(", ") ?? "*"} hint={PATTERNS} required />
        <Field label="Except" name="exclude" defaultValue={of?.exclude_topics.join(", ")} />
      </Row>
      <Field
        label="Bytes per second"
        name="rate"
        defaultValue={of?.bytes_per_second?.toString()}
        placeholder="Unlimited"
      />
      <Check label="Copy ACLs" name="acls" initial={of?.acls} />
    </>
  );
}

export function CreateMirror() {
  const [check, setCheck] = useState<Api["MirrorCheck"] & { asked: string }>();
  const action = async (values: Values) => {
    const source = { ...sourceOf(values), credentials: values("credentials").trim() || null };
    const asked = JSON.stringify(source);
    if (check?.asked !== asked) {
      setCheck({ ...(await call("POST /v1/mirror-checks", { body: source })), asked });
      return null;
    }
    const name = values("name").trim();
    const bytes_per_second = parseByteRate(values("rate") || "0") || null;
    await call("POST /v1/mirrors", { body: { name, ...source, bytes_per_second, acls: Boolean(values("acls")) } });
    location.hash = link(["mirrors", name]);
    return `Created mirror ${name}.`;
  };
  return (
    <FormDialog
      title="Create mirror"
      submit={check ? "Create" : "Check the source"}
      action={action}
      onInput={() => setCheck(undefined)}
    >
      <Field label="Name" name="name" required />
      <Settings />
      {check && (
        <>
          <p>
            Found {plural(check.topic_count, "topic")} with {plural(check.partition_count, "partition")}, and{" "}
            {plural(check.group_count, "group")}.
          </p>
          <Findings of={check.findings} />
        </>
      )}
    </FormDialog>
  );
}

export function EditMirror({ mirror }: { mirror: Api["Mirror"] }) {
  const action = async (values: Values, ifEdited: IfEdited) => {
    const body = {
      source: ifEdited("source", entries),
      topics: ifEdited("topics", entries),
      exclude_topics: ifEdited("exclude", entries),
      credentials: ifEdited("credentials", (text) => text.trim()),
      bytes_per_second: ifEdited("rate", (text) => parseByteRate(text || "0")),
      acls: ifEdited("acls", Boolean),
      retry: Boolean(values("retry")),
    };
    await call("PATCH /v1/mirrors/{name}", { path: { name: mirror.name }, body });
    return `Changed mirror ${mirror.name}.`;
  };
  return (
    <FormDialog title={`Edit mirror ${mirror.name}`} submit="Save" action={action}>
      <Settings of={mirror} />
      {mirror.progress.failed_count > 0 && <Check label="Let failed partitions try again" name="retry" />}
    </FormDialog>
  );
}

const SWITCHES = {
  Promote: {
    route: "POST /v1/mirrors/{name}/promote",
    effect:
      "Copies the last records and group offsets, then makes the copies writable. Stop the source's clients first.",
  },
  "Fail over": {
    route: "POST /v1/mirrors/{name}/failover",
    effect:
      "Makes the copies writable at once. What is not copied yet will be missing, and open transactions are aborted.",
  },
} as const;

/** The findings with which `chronik mirror promote` fails. */
const LEFT_BEHIND = ["records-missing", "source-grown", "lag-unknown"];

export function SwitchMirror({ name, kind }: { name: string; kind: keyof typeof SWITCHES }) {
  const { route, effect } = SWITCHES[kind];
  const [plan, setPlan] = useState<Api["MirrorSwitch"] & { asked: string }>();
  const isReady = plan?.outcome === "ready";
  const action = async (values: Values) => {
    const asked = values("topics");
    const previewed = isReady && plan.asked === asked ? plan : undefined;
    const body = {
      topics: entries(asked),
      dry_run: !previewed,
      plan_id: previewed?.plan_id,
      timeout_ms: SWITCH_TIMEOUT_MS,
    };
    const response = await call(route, { path: { name }, body }).catch((error: unknown) => {
      setPlan(undefined);
      throw error;
    });
    if (body.dry_run) {
      setPlan({ ...response, asked });
      return null;
    }
    if (kind === "Promote" && response.findings.some((one) => LEFT_BEHIND.includes(one.kind))) {
      setPlan({ ...response, asked });
      throw new Error("The topics take writes here, but the source may have records that were not copied.");
    }
    return response.outcome === "done"
      ? `Switched ${plural(response.topics.length, "topic")}. Restart their clients with this cluster's address.`
      : "The switch completes when all partitions have leaders.";
  };
  return (
    <FormDialog
      title={`${kind} ${name}`}
      shape="wide"
      submit={isReady ? kind : "Preview"}
      danger={isReady}
      action={action}
      onInput={() => setPlan(undefined)}
    >
      <p>{effect}</p>
      <Field label="Topics" name="topics" defaultValue="*" hint={PATTERNS} required />
      {plan && <Findings of={plan.findings} />}
      {plan && <Partitions of={plan.topics} />}
    </FormDialog>
  );
}
