// ACLs: the list, new rules with the presets of `chronik acl add`, and why a request is allowed or denied.

import { useState } from "preact/hooks";
import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { plural } from "../format";
import { useParams } from "../router";
import { Opens } from "../ui/dialog";
import { Check, Choice, Confirm, Field, FormDialog, Lines, Row, type Values } from "../ui/form";
import { Badge, Heading, Notice, shown, Unmatched } from "../ui/parts";
import { ChoiceFilter, type Column, Filters, PagedTable, TextFilter, usePages } from "../ui/table";

const CONFIGS = ["DESCRIBE_CONFIGS", "ALTER_CONFIGS"];
const OPERATIONS: Record<string, string[]> = {
  TOPIC: ["READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", ...CONFIGS],
  GROUP: ["READ", "DELETE", "DESCRIBE", ...CONFIGS],
  TRANSACTIONAL_ID: ["WRITE", "DESCRIBE"],
  CLUSTER: ["DESCRIBE", "CREATE", "ALTER", "CLUSTER_ACTION", "IDEMPOTENT_WRITE", ...CONFIGS],
};
const PRESETS = { consumer: "Consumer", producer: "Producer", single: "One rule" };

function ResourceFields({ withAll }: { withAll?: boolean }) {
  const [type, setType] = useState("TOPIC");
  return (
    <Row>
      <Choice label="Resource type" name="type" options={Object.keys(OPERATIONS)} onChange={setType} />
      {type !== "CLUSTER" && <Field label="Resource" name="resource" required />}
      <Choice label="Operation" name="operation" options={(OPERATIONS[type] ?? []).concat(withAll ? "ALL" : [])} />
    </Row>
  );
}

function resourceOf(values: Values) {
  return {
    resource_type: values("type"),
    resource_name: values("resource") || "kafka-cluster",
    operation: values("operation"),
  };
}

async function add(values: Values) {
  const operation = values("preset") === "consumer" ? "READ" : "WRITE";
  const named = Object.keys(OPERATIONS).filter((type) => values(type));
  const ofPreset = named.map((type) => ({ resource_type: type, resource_name: values(type), operation }));
  const acls = (values("preset") === "single" ? [resourceOf(values)] : ofPreset).map((resource) => ({
    ...resource,
    principal: values("user"),
    host: values("host") || "*",
    permission: values("permission") || "ALLOW",
    pattern_type: values("prefixed") ? "PREFIXED" : "LITERAL",
  }));
  await call("POST /v1/acls", { body: { acls, exact_names: Boolean(values("exact")) || undefined } });
  return `Added ${plural(acls.length, "ACL")}.`;
}

function UserFields({ hint, hostHint }: { hint?: string; hostHint?: string }) {
  return (
    <Row>
      <Field label="User" name="user" hint={hint} defaultValue={useParams().user} required />
      <Field label="IP address" name="host" hint={hostHint} placeholder="Any" />
    </Row>
  );
}

function AddAcls() {
  const [preset, setPreset] = useState("consumer");
  return (
    <FormDialog title="Add ACLs" submit="Add" action={add}>
      <UserFields
        hint="Or Group:NAME, for all tokens that name this group"
        hostHint="Or a network, such as 10.0.0.0/8"
      />
      <Row>
        <Choice label="Rights" name="preset" options={PRESETS} onChange={setPreset} />
        {preset === "single" && <Choice label="Permission" name="permission" options={["ALLOW", "DENY"]} />}
      </Row>
      {preset === "single" ? (
        <ResourceFields withAll />
      ) : (
        <Row>
          <Field label="Topic" name="TOPIC" hint="* stands for all" required />
          {preset === "consumer" && <Field label="Group" name="GROUP" placeholder="None" />}
          {preset === "producer" && <Field label="Transactional id" name="TRANSACTIONAL_ID" placeholder="None" />}
        </Row>
      )}
      <Check label="Also all names that begin like this" name="prefixed" />
      <Check label="Exact names: blanks, commas and * are part of them" name="exact" />
    </FormDialog>
  );
}

const RULE: Column<Api["Acl"]>[] = [
  { title: "Principal", style: "name", cell: (acl) => <b>{shown(acl.principal)}</b> },
  {
    title: "Permission",
    cell: ({ permission }) => <Badge tone={permission === "ALLOW" ? "good" : "bad"}>{permission}</Badge>,
  },
  { title: "Operation", cell: (acl) => acl.operation },
  { title: "Type", cell: (acl) => acl.resource_type },
  {
    title: "Resource",
    style: "name",
    cell: (acl) => (
      <>
        {shown(acl.resource_name)} {acl.pattern_type === "PREFIXED" && <Badge>prefix</Badge>}
        <Unmatched why={acl.unmatched} />
      </>
    ),
  },
  { title: "Host", cell: (acl) => acl.host },
];

function describe(acl: Api["Acl"]): string {
  const resource = `${acl.pattern_type} ${acl.resource_type} ${shown(acl.resource_name)}`;
  return `${acl.permission} ${shown(acl.principal)} from ${acl.host} to ${acl.operation} on ${resource}`;
}

function Explain() {
  const [response, setResponse] = useState<Api["AclExplanation"]>();
  const [source, setSource] = useState("password");
  const action = async (values: Values) => {
    const query = {
      principal: values("user"),
      host: values("host") || undefined,
      source: values("source"),
      groups: values("groups") || undefined,
      ...resourceOf(values),
    };
    setResponse(await call("GET /v1/acls/explain", { query }));
    return null;
  };
  return (
    <FormDialog title="Check access" submit="Check" action={action} onInput={() => setResponse(undefined)}>
      <UserFields hint="Or Group:NAME, for a token that names this group" />
      <Choice label="Logs in with" name="source" options={["password", "token", "certificate"]} onChange={setSource} />
      {source === "token" && <Lines label="Member of" name="groups" hint="One group on each line" rows={2} />}
      <ResourceFields />
      {response && (
        <Notice tone={response.allowed ? "good" : "warn"}>
          <b>{response.allowed ? "Allowed" : "Denied"}</b>: {response.reason}
          {response.groups?.map(({ name, role }) => (
            <p key={name}>
              Group {name}: role {role ?? "none"}
            </p>
          ))}
          {response.notes.map((note) => (
            <p key={note}>{note}</p>
          ))}
        </Notice>
      )}
    </FormDialog>
  );
}

function removeButton(acl: Api["Acl"]) {
  return (
    <Opens label="Remove" style="danger">
      <Confirm
        title="Remove ACL"
        submit="Remove"
        done="Removed the ACL."
        action={() => call("POST /v1/acls/delete", { body: { acls: [acl] } })}
      >
        {describe(acl)}
      </Confirm>
    </Opens>
  );
}

export function Acls() {
  const { user, type, resource } = useParams();
  const unenforced = usePoll("GET /v1/cluster/security", {}, 30_000).data?.open.find(({ kind }) => kind === "acls");
  const pages = usePages();
  const query = { principal: user, resource_type: type, resource_name: resource, ...pages.query };
  return (
    <>
      <Heading title="ACLs">
        <Opens label="Check access">
          <Explain />
        </Opens>
        <Opens label="Add ACLs" style="primary">
          <AddAcls />
        </Opens>
      </Heading>
      <Notice tone="warn">{unenforced && `${unenforced.detail} (${unenforced.subjects.join(", ")})`}</Notice>
      <Filters>
        <TextFilter label="Applies to user" param="user" />
        <TextFilter label="Covers resource" param="resource" />
        <ChoiceFilter label="Type" param="type" values={Object.keys(OPERATIONS)} />
      </Filters>
      <PagedTable
        of={usePoll("GET /v1/acls", { query })}
        pages={pages}
        columns={[...RULE, { title: "Actions", style: "buttons", cell: removeButton }]}
        rows={(list) => list.acls}
        rowKey={describe}
        empty={user || type || resource ? "No ACL matches." : "No ACLs yet."}
      />
    </>
  );
}
