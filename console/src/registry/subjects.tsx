// The list of subjects. The registry filters only by prefix, so the console gets all names and filters them itself.

import { useMemo } from "preact/hooks";
import { useFresh } from "../api/poll";
import { useAclRefusal } from "../api/rights";
import { plural } from "../format";
import { useParams } from "../router";
import { Opens } from "../ui/dialog";
import { Badge, Heading, Loaded } from "../ui/parts";
import { type Column, Filters, SwitchFilter, TextFilter } from "../ui/table";
import { POLL_MS, refusalOf, registry, registryUrl, type Rules, unless, type Version } from "./api";
import { SetLevel } from "./level";
import { DELETED, LoadedTable, ModeNotice, subjectLink, typeName, WithRegistry } from "./parts";
import { Register } from "./register";

interface Listed {
  subject: string;
  isDeleted: boolean;
  latest?: Version;
}

const COLUMNS: Column<Listed>[] = [
  {
    title: "Subject",
    style: "name",
    cell: ({ subject, isDeleted }) => (
      <>
        {subjectLink(subject)} {isDeleted && DELETED}
      </>
    ),
  },
  { title: "Type", cell: ({ latest }) => latest && typeName(latest) },
  { title: "Latest version", style: "number", cell: ({ latest }) => latest?.version },
  { title: "Schema id", style: "number", cell: ({ latest }) => latest?.id },
];

async function loadSubjects(withDeleted: boolean, signal: AbortSignal): Promise<Listed[]> {
  const live = new Set(await registry<string[]>("GET", ["subjects"], { signal }));
  const all = withDeleted ? await registry<string[]>("GET", ["subjects"], { flags: ["deleted"], signal }) : [...live];
  return all.sort().map((subject) => ({ subject, isDeleted: !live.has(subject) }));
}

async function withLatest(listed: Listed, signal: AbortSignal): Promise<Listed> {
  // No URL can name the subjects "." and "..", which another registry may have stored.
  if (listed.isDeleted || /^\.\.?$/.test(listed.subject)) return listed;
  const path = ["subjects", listed.subject, "versions", "latest"];
  return { ...listed, latest: await registry<Version>("GET", path, { signal }).catch(unless(403, 404, 422)) };
}

function List({ mode, level }: Rules) {
  const { search = "", deleted = "" } = useParams();
  const subjects = useFresh(deleted, (signal) => loadSubjects(Boolean(deleted), signal), POLL_MS);
  const matches = useMemo(() => {
    const part = search.trim().toLowerCase();
    return subjects.data?.filter(({ subject }) => subject.toLowerCase().includes(part)) ?? [];
  }, [subjects.data, search]);
  const aclRefusal = useAclRefusal({});
  const empty = search
    ? "No subject matches."
    : `No schemas yet. Register one, or give a serializer the URL ${registryUrl()}`;
  return (
    <>
      <Heading title="Schemas" badges={level && <Badge>Compatibility: {level}</Badge>}>
        <Opens label="Set global level" refusal={refusalOf(mode) ?? aclRefusal("alter_configs")}>
          <SetLevel level={level} />
        </Opens>
        <Opens label="Register schema" refusal={refusalOf(mode, "register")} style="primary">
          <Register />
        </Opens>
      </Heading>
      <ModeNotice mode={mode} of="The registry" />
      <Filters>
        <TextFilter label="Filter subjects" />
        <SwitchFilter label="Deleted subjects" param="deleted" />
        {subjects.data && <small class="total">{plural(matches.length, "subject")}</small>}
      </Filters>
      <Loaded of={subjects}>
        {() => <LoadedTable keys={matches} load={withLatest} columns={COLUMNS} empty={empty} />}
      </Loaded>
    </>
  );
}

export const Subjects = () => <WithRegistry>{(rules) => <List {...rules} />}</WithRegistry>;
