// The decision after a restore of the controllers, which ends the pause of retention and compaction.

import { type Api, call } from "../api/client";
import { usePoll } from "../api/poll";
import { count, plural } from "../format";
import { Opens } from "../ui/dialog";
import { Confirm } from "../ui/form";
import { Loaded, Notice, Section } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

const pairs = (configs: Record<string, string>) => Object.entries(configs).map(([name, value]) => `${name}=${value}`);

const COLUMNS: Column<Api["ForgottenTopic"]>[] = [
  { title: "Topic", style: "name", cell: (one) => one.name },
  { title: "Missing partitions", style: "number", cell: (one) => count(one.missing_count) },
  { title: "Moved partitions", style: "number", cell: (one) => count(one.moved_count) },
  { title: "Newer configs", style: "prose", cell: (one) => pairs(one.configs).join(", ") },
  { title: "Set after the restore", style: "prose", cell: (one) => pairs(one.later_configs ?? {}).join(", ") },
  { title: "Obstacle", style: "prose", cell: (one) => one.obstacle ?? "" },
];

function Decisions({ plan }: { plan: Api["ForgottenTopics"] }) {
  const topics = plan.topics.map(({ topic_id, fingerprint }) => ({ topic_id, fingerprint }));
  const decide = (keep_restored: boolean) => () =>
    call("POST /v1/recovery/topics", { body: { topics, keep_restored, resume_deletions: true } });
  const done = "Retention and compaction have resumed.";
  return (
    <>
      {plan.unreachable_brokers.length === 0 && (
        <Opens label="Recover and resume" needs="administer" style="primary">
          <Confirm
            title={`Recover ${plural(topics.length, "topic")}`}
            submit="Recover"
            done={done}
            action={decide(false)}
          >
            The topics come back as the brokers last saw them. Retention and compaction then delete records again.
          </Confirm>
        </Opens>
      )}
      <Opens label="Keep the backup" needs="administer" style="danger">
        <Confirm title="Keep the backup's state" submit="Keep" done={done} action={decide(true)}>
          Later changes of topics are given up. Retention and compaction then delete records by the backup's configs.
        </Confirm>
      </Opens>
    </>
  );
}

export function AfterRestore() {
  const polled = usePoll("GET /v1/recovery/topics", {});
  return (
    <Section title="Changes after the backup" aside={polled.data?.deletions_paused && <Decisions plan={polled.data} />}>
      <Loaded of={polled}>
        {({ topics, unreachable_brokers: silent }) => (
          <>
            <Notice tone="warn">
              {silent.length > 0 &&
                `Start the brokers that do not answer (${silent.join(", ")}): they may have newer configs.`}
            </Notice>
            <LongTable columns={COLUMNS} rows={topics} empty="No topic has changed since the backup." />
          </>
        )}
      </Loaded>
    </Section>
  );
}
