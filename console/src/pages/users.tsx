// Users and groups with their roles, and what is still open without a login.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { link } from "../router";
import { Opens } from "../ui/dialog";
import { Choice, Confirm, Field, FormDialog, type Values } from "../ui/form";
import { Badge, Heading, Loaded, Section, shown } from "../ui/parts";
import { type Column, PagedTable, Table, usePages } from "../ui/table";

const ROLES = {
  none: "none: only what its ACLs allow",
  read: "read: the state of the cluster",
  operate: "operate: also change topics, groups and brokers",
  administer: "administer: everything, with all records",
};

const LOGINS = [
  "password",
  "token",
  "certificate",
  "password, token",
  "password, certificate",
  "token, certificate",
  "password, token, certificate",
];

function EditUser({ user }: { user?: Api["User"] }) {
  const oldRole = user?.role ?? "none";
  const oldLogins = user?.logins?.join(", ") ?? "not listed";
  const action = async (values: Values) => {
    if (values("password") !== values("again")) throw new Error("The two passwords differ.");
    const name = user?.name ?? values("name");
    const body = {
      role: values("role") === oldRole ? undefined : values("role"),
      password: values("password") || undefined,
      logins: values("logins") === oldLogins ? undefined : values("logins").split(", "),
    };
    if (user) await call("PATCH /v1/users/{name}", { path: { name }, body });
    else await call("POST /v1/users", { body: { name, ...body } });
    return `Saved user ${name}.`;
  };
  return (
    <FormDialog title={user ? `Edit user ${user.name}` : "Create user"} submit="Save" action={action}>
      {!user && <Field label="Name" name="name" required />}
      <Choice label="Role" name="role" options={ROLES} initial={oldRole} />
      <Choice
        label="Logs in with"
        name="logins"
        options={user?.logins ? LOGINS : [oldLogins, ...LOGINS]}
        initial={oldLogins}
      />
      <Field
        label="Password"
        name="password"
        type="password"
        autocomplete="new-password"
        placeholder={user && "Unchanged"}
      />
      <Field label="Password again" name="again" type="password" autocomplete="new-password" />
    </FormDialog>
  );
}

function LogOutUser() {
  const action = async (values: Values) => {
    const name = values("name");
    await call("DELETE /v1/users/{name}/sessions", { path: { name } });
    return `Logged out ${name}.`;
  };
  return (
    <FormDialog title="End a user's sessions" submit="End sessions" danger action={action}>
      <p>
        All sessions of this name end, and its present tokens are refused. New logins still work, so disable the account
        at the identity provider first.
      </p>
      <Field label="Name" name="name" hint="A stored user, or the name in a person's tokens." required />
    </FormDialog>
  );
}

function buttons(user: Api["User"]) {
  const { name } = user;
  return (
    <>
      <Opens label="Edit">
        <EditUser user={user} />
      </Opens>
      <Opens label="Delete" style="danger">
        <Confirm
          title={`Delete user ${name}`}
          submit="Delete"
          done={`Deleted user ${name}.`}
          action={() => call("DELETE /v1/users/{name}", { path: { name } })}
        >
          Its connections end. Its ACLs and quotas stay.
        </Confirm>
      </Opens>
    </>
  );
}

const USERS: Column<Api["User"]>[] = [
  { title: "User", style: "name", cell: (user) => <b>{shown(user.name)}</b> },
  { title: "Role", cell: ({ role }) => <Badge tone={role ? "good" : "plain"}>{role ?? "none"}</Badge> },
  { title: "Password", cell: (user) => user.mechanisms.join(", ") || "none" },
  { title: "Logs in with", cell: (user) => user.logins?.join(", ") ?? "not listed" },
  { title: "Rights", cell: ({ name }) => <a href={link(["acls"], { user: `User:${name}` })}>ACLs</a> },
  { title: "Actions", style: "buttons", cell: buttons },
];

function EditGroup({ group }: { group?: Api["GroupRole"] }) {
  const action = async (values: Values) => {
    const name = group?.name ?? values("name");
    await call("PUT /v1/group-roles/{name}", { path: { name }, body: { role: values("role") } });
    return `Saved the role of group ${name}.`;
  };
  const { read, operate, administer } = ROLES;
  return (
    <FormDialog title={group ? `Edit group ${group.name}` : "Give a group a role"} submit="Save" action={action}>
      {!group && <Field label="Name" name="name" hint="As tokens name it" required />}
      <Choice label="Role" name="role" options={{ read, operate, administer }} initial={group?.role ?? "read"} />
    </FormDialog>
  );
}

function groupButtons(group: Api["GroupRole"]) {
  const { name } = group;
  return (
    <>
      <Opens label="Edit">
        <EditGroup group={group} />
      </Opens>
      <Opens label="Remove" style="danger">
        <Confirm
          title={`Remove the role of group ${name}`}
          submit="Remove"
          done={`Group ${name} has no role.`}
          action={() => call("DELETE /v1/group-roles/{name}", { path: { name } })}
        >
          Its members lose the role with their next request. Its ACLs stay.
        </Confirm>
      </Opens>
    </>
  );
}

const GROUPS: Column<Api["GroupRole"]>[] = [
  { title: "Group", style: "name", cell: (group) => <b>{shown(group.name)}</b> },
  { title: "Role", cell: ({ role }) => <Badge tone="good">{role}</Badge> },
  { title: "Rights", cell: ({ name }) => <a href={link(["acls"], { user: `Group:${name}` })}>ACLs</a> },
  { title: "Actions", style: "buttons", cell: groupButtons },
];

const FINDINGS: Column<Api["SecurityFinding"]>[] = [
  { title: "Finding", cell: (finding) => <Badge tone="warn">{finding.kind}</Badge> },
  {
    title: "Detail",
    style: "name",
    cell: ({ detail, subjects }) => (
      <>
        {detail}
        <br />
        <small>{subjects.join(", ")}</small>
      </>
    ),
  },
  { title: "What to do", style: "name", cell: (finding) => finding.advice },
];

export function Users() {
  const pages = usePages();
  const users = usePoll("GET /v1/users", { query: pages.query });
  return (
    <>
      <Heading title="Users">
        <Opens label="End a user's sessions">
          <LogOutUser />
        </Opens>
        <Opens label="Give a group a role">
          <EditGroup />
        </Opens>
        <Opens label="Create user" style="primary">
          <EditUser />
        </Opens>
      </Heading>
      <PagedTable
        of={users}
        pages={pages}
        columns={USERS}
        rows={(list) => list.users}
        rowKey={(user) => user.name}
        empty="No users yet."
      />
      <Section title="Roles of groups">
        <Loaded of={usePoll("GET /v1/group-roles", { query: {} })}>
          {({ groups }) => <Table columns={GROUPS} rows={groups} empty="No group has a role." />}
        </Loaded>
      </Section>
      <Section title="Security check">
        <Loaded of={usePoll("GET /v1/cluster/security", {}, 30_000)}>
          {({ open, warnings }) => (
            <Table columns={FINDINGS} rows={[...open, ...warnings]} empty="The check has found nothing open." />
          )}
        </Loaded>
      </Section>
    </>
  );
}
