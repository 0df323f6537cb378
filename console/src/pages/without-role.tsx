// For a user without a role, who sees the topics, records, schemas and groups that its ACLs allow.

import { usePoll } from "../api/poll";
import { identity } from "../api/session";
import { Records } from "../records/records";
import { Schemas } from "../records/schemas";
import { Subject } from "../registry/subject";
import { Subjects } from "../registry/subjects";
import { link } from "../router";
import { Field, valuesOf } from "../ui/form";
import { Heading, Notice, Tabs } from "../ui/parts";
import { Group } from "./group";
import { GroupList, Groups } from "./groups";
import { MissingTopic, ReadableTopics, VisibleTopics } from "./topic-names";

function Topics() {
  return (
    <>
      <form
        class="filters"
        onSubmit={(event) => {
          event.preventDefault();
          location.hash = link(["topics", valuesOf(event.currentTarget)("topic").trim()]);
        }}
      >
        <Field label="Topic" name="topic" required />
        <button class="primary">Open</button>
      </form>
      {identity.value?.without_controller ? <ReadableTopics /> : <VisibleTopics />}
    </>
  );
}

function Topic({ id }: { id: string }) {
  // Only a gateway has this route.
  const { isMissing } = usePoll("GET /v1/rights", { query: { topic: id } });
  if (isMissing && identity.value?.serves_records) return <MissingTopic name={id} />;
  return (
    <>
      <Heading parent="Topics" title={id} />
      <Tabs
        views={{ Records: <Records topic={id} />, Schemas: <Schemas topic={id} />, Groups: <GroupList topic={id} /> }}
      />
    </>
  );
}

export function WithoutRole({ path: [page, id] }: { path: string[] }) {
  if (page === "groups") return id === undefined ? <Groups /> : <Group id={id} />;
  if (page === "schemas") return id === undefined ? <Subjects /> : <Subject id={id} />;
  if (page === "topics" && id) return <Topic id={id} />;
  return (
    <>
      <Heading title="Your topics and groups">
        <a href={link(["schemas"])}>Schemas</a>
      </Heading>
      <Notice>You have no role, so the cluster's pages are closed. You can use what your ACLs allow.</Notice>
      <Tabs views={{ Topics: <Topics />, Groups: <GroupList /> }} />
    </>
  );
}
