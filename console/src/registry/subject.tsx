// One subject: its rules, what can be done to it, and a tab for each view of its versions.

import { useFresh } from "../api/poll";
import { useAclRefusal } from "../api/rights";
import { count } from "../format";
import { Opens } from "../ui/dialog";
import { Empty, Facts, Heading, Loaded, shown, Tabs } from "../ui/parts";
import { loadRules, loadVersion, POLL_MS, refusalOf, registry, type Rules, unless } from "./api";
import { DeleteButton } from "./delete";
import { SetLevel } from "./level";
import { DELETED, ModeNotice, typeName, WithRegistry } from "./parts";
import { Register } from "./register";
import { Comparison, OneVersion, VersionList, type Versions } from "./versions";

type State = Versions & Rules & { ownLevel?: string };

async function loadSubject(subject: string, signal: AbortSignal): Promise<{ found?: State }> {
  const path = ["subjects", subject, "versions"];
  const [all = [], live = []] = await Promise.all([
    registry<number[]>("GET", path, { flags: ["deleted"], signal }).catch(unless(404)),
    registry<number[]>("GET", path, { signal }).catch(unless(404)),
  ]);
  const last = live.at(-1) ?? all.at(-1);
  if (last === undefined) return {};
  const [latest, rules, own] = await Promise.all([
    loadVersion(subject, last, signal),
    loadRules(signal, subject),
    registry<{ compatibilityLevel?: string }>("GET", ["config", subject], { signal }).catch(unless(403, 404)),
  ]);
  return { found: { subject, all, live: new Set(live), latest, ...rules, ownLevel: own?.compatibilityLevel } };
}

function Actions({ of: { subject, all, live, latest, mode, ownLevel }, global }: { of: State; global: Rules }) {
  const aclRefusal = useAclRefusal({ subject });
  return (
    <>
      <Opens label="Set level" refusal={refusalOf(mode) ?? aclRefusal("alter_configs")}>
        <SetLevel subject={subject} level={ownLevel} globalLevel={global.level} />
      </Opens>
      <DeleteButton subject={subject} all={all} isDeleted={live.size === 0} mode={mode} aclRefusal={aclRefusal} />
      <Opens label="New version" refusal={refusalOf(mode, "register") ?? aclRefusal("write")} style="primary">
        <Register latest={latest} />
      </Opens>
    </>
  );
}

function Details({ of, global }: { of: State; global: Rules }) {
  const { all, live, latest, level, ownLevel, mode } = of;
  return (
    <>
      <ModeNotice mode={mode} of={mode === global.mode ? "The registry" : "This subject"} />
      <Facts
        of={{
          Type: typeName(latest),
          "Latest version": live.size ? latest.version : undefined,
          Versions: (
            <>
              {count(live.size)} {all.length > live.size && <small>and {count(all.length - live.size)} deleted</small>}
            </>
          ),
          Compatibility: level && (
            <>
              {level.replace("_", " ")}{" "}
              {!ownLevel && <small>{level === global.level ? "global" : "of its context"}</small>}
            </>
          ),
        }}
      />
      <Tabs
        views={{
          Schema: <OneVersion of={of} />,
          Versions: <VersionList of={of} mode={mode} />,
          Compare: <Comparison of={of} />,
        }}
      />
    </>
  );
}

function Page({ subject, global }: { subject: string; global: Rules }) {
  const polled = useFresh(subject, (signal) => loadSubject(subject, signal), POLL_MS);
  const found = polled.data?.found;
  return (
    <>
      <Heading parent="Schemas" title={shown(subject)} badges={found?.live.size === 0 && DELETED}>
        {found && <Actions of={found} global={global} />}
      </Heading>
      <Loaded of={polled}>
        {() => (found ? <Details of={found} global={global} /> : <Empty>This subject does not exist.</Empty>)}
      </Loaded>
    </>
  );
}

export const Subject = ({ id }: { id: string }) => (
  <WithRegistry>{(rules) => <Page subject={id} global={rules} />}</WithRegistry>
);
