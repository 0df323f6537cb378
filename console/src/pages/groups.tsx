// The list of groups with their lag: all of them, or those of a topic.

import type { Api } from "../api/client";
import { usePoll } from "../api/poll";
import { count, plural, rate } from "../format";
import { useParams } from "../router";
import { Badge, groupLink, Heading, lagOf, Notice, topicLink } from "../ui/parts";
import { ChoiceFilter, type Column, Filters, PagedTable, TextFilter, usePages, useSorting } from "../ui/table";

export const NO_GROUPS = "No groups yet. A group appears when its first consumer joins.";
const STATES = ["Stable", "Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling"];
const TOPICS_SHOWN = 3;

export function groupState({ state }: { state: string }) {
  return <Badge tone={state === "Stable" ? "good" : state === "Empty" ? "plain" : "warn"}>{state}</Badge>;
}

function topicsOf({ topics }: Api["GroupSummary"]) {
  const more = topics.length - TOPICS_SHOWN;
  return (
    <span class="words">
      {topics.slice(0, TOPICS_SHOWN).map(topicLink)}
      {more > 0 && <small>and {count(more)} more</small>}
    </span>
  );
}

/** A group that retention has overtaken must not look as if it had read everything. */
export function lagAndSkipped(group: Api["GroupSummary"]) {
  const skipped = group.skipped_offsets;
  return (
    <>
      {skipped ? (
        <span title="Deleted before the group read them">
          <Badge tone="warn">{count(skipped)} skipped</Badge>{" "}
        </span>
      ) : null}
      {lagOf(group)}
    </>
  );
}

export const GROUP_COLUMNS: Column<Api["GroupSummary"]>[] = [
  { title: "Group", style: "name", sort: "name", cell: (group) => groupLink(group.group_id) },
  { title: "State", cell: groupState },
  { title: "Type", cell: (group) => group.group_type },
  { title: "Topics", style: "name", cell: topicsOf },
  { title: "Members", style: "number", sort: "members", cell: (group) => count(group.member_count) },
  { title: "Consumed", style: "number", sort: "consumed", cell: (group) => rate(group.consumed_per_second) },
  { title: "Lag", style: "number", sort: "lag", hint: "Offsets left to read", cell: lagAndSkipped },
];

export function GroupList({ topic }: { topic?: string }) {
  const { search, state, type } = useParams();
  const pages = usePages();
  const query = {
    topic,
    search,
    state,
    group_type: type,
    ...useSorting(["members", "consumed", "lag"]),
    ...pages.query,
  };
  const groups = usePoll("GET /v1/groups", { query });
  const none = topic ? "No group has offsets or consumers in this topic." : NO_GROUPS;
  return (
    <>
      <Filters>
        <TextFilter label="Filter groups" />
        <ChoiceFilter label="State" param="state" values={STATES} />
        <ChoiceFilter label="Type" param="type" values={["classic", "consumer", "share"]} />
        {groups.data && <small class="total">{plural(groups.data.total_count, "group")}</small>}
      </Filters>
      <Notice tone="warn">
        {groups.data?.complete === false && "A coordinator did not answer, so groups may be missing."}
      </Notice>
      <PagedTable
        of={groups}
        pages={pages}
        columns={GROUP_COLUMNS}
        rows={(list) => list.groups}
        rowKey={(group) => group.group_id}
        empty={search || state || type ? "No group matches." : none}
      />
    </>
  );
}

export const Groups = () => (
  <>
    <Heading title="Groups" />
    <GroupList />
  </>
);
