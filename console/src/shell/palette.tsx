// Goes to a page, a topic, a group or a subject by a part of its name.

import { useLayoutEffect, useState } from "preact/hooks";
import { call, messageOf } from "../api/client";
import { useFresh } from "../api/poll";
import { has } from "../api/session";
import { WITHOUT_INTERNAL } from "../pages/topics";
import { POLL_MS, registry } from "../registry/api";
import { link } from "../router";
import { closeDialog, Dialog } from "../ui/dialog";
import { Notice, shown } from "../ui/parts";
import { PAGES } from "./pages";

/** Of each kind. */
const MATCHES_MAX = 6;

const NAMES_POLL_MS = 5000;

const failureOf = (kind: string, why: string) => `${kind} could not be searched: ${why}`;

/** A list that fails does not hold back the other. */
async function loadNames(search: string, signal: AbortSignal) {
  const query = { search, page_size: MATCHES_MAX };
  const failures: string[] = [];
  const failed = (kind: string) => (error: unknown) => void failures.push(failureOf(kind, messageOf(error)));
  const [ofTopics, ofGroups] = await Promise.all([
    call("GET /v1/stats/topics", { query: { ...query, ...WITHOUT_INTERNAL } }, signal).catch(failed("Topics")),
    call("GET /v1/groups", { query }, signal).catch(failed("Groups")),
  ]);
  return { search, topics: ofTopics?.topics ?? [], groups: ofGroups?.groups ?? [], failures: failures.sort() };
}

/** `isComplete` is false while a response for this text is missing. */
function useTargets(search: string) {
  const names = useFresh(search, (signal) => loadNames(search, signal), NAMES_POLL_MS).data;
  const { topics = [], groups = [] } = names ?? {};
  const isFound = (name: string) => name.toLowerCase().includes(search.toLowerCase());
  // The registry filters only by prefix. Without the built-in one, its route is missing.
  const all = useFresh("subjects", (signal) => registry<string[]>("GET", ["subjects"], { signal }), POLL_MS);
  const subjects = all.data?.filter(isFound).slice(0, MATCHES_MAX) ?? [];
  const failures = [...(names?.failures ?? [])];
  if (all.error && !all.isMissing) failures.push(failureOf("Subjects", all.error));
  const pages = PAGES.filter((page) => has(page.needs ?? "read"));
  // The lists may still be the responses for an earlier text.
  const targets = [
    ...pages.map(({ title, path }) => ({ kind: "Page", name: title, href: link([path]) })),
    ...topics.map(({ name }) => ({ kind: "Topic", name, href: link(["topics", name]) })),
    ...groups.map(({ group_id }) => ({ kind: "Group", name: shown(group_id), href: link(["groups", group_id]) })),
    ...subjects.map((subject) => ({ kind: "Subject", name: shown(subject), href: link(["schemas", subject]) })),
  ]
    .filter(({ name }) => isFound(name))
    .slice(0, search ? undefined : 12);
  return { targets, failures, isComplete: names?.search === search && (all.data ?? all.error) !== undefined };
}

function go(href: string) {
  closeDialog();
  location.hash = href;
}

export function Palette() {
  const [{ search, index, isEntered }, setState] = useState({ search: "", index: 0, isEntered: false });
  const { targets, failures, isComplete } = useTargets(search);
  // Enter waits for the matches, unless they cannot change the choice: pages come first, and the arrows were seen.
  const target = targets[index];
  const chosen = isEntered && (isComplete || index > 0 || target?.kind === "Page") ? target?.href : undefined;
  useLayoutEffect(() => {
    if (chosen) go(chosen);
    else if (isEntered && isComplete) setState((old) => ({ ...old, isEntered: false }));
  }, [chosen, isEntered, isComplete]);
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && targets.length)
      setState({ search, index: (index + step + targets.length) % targets.length, isEntered: false });
    else if (event.key === "Enter") setState((old) => ({ ...old, isEntered: true }));
    else return;
    event.preventDefault();
  };
  return (
    <Dialog title="Go to">
      <input
        role="combobox"
        aria-label="Page, topic, group or subject"
        placeholder="Page, topic, group or subject"
        aria-expanded
        aria-controls="targets"
        aria-activedescendant={`target-${index}`}
        onInput={(event) => setState({ search: event.currentTarget.value, index: 0, isEntered: false })}
        onKeyDown={onKeyDown}
      />
      <div id="targets" role="listbox" aria-label="Matches">
        {targets.map(({ kind, name, href }, at) => (
          <div key={href} id={`target-${at}`} role="option" aria-selected={at === index} onClick={() => go(href)}>
            <span>{name}</span> <small>{kind}</small>
          </div>
        ))}
      </div>
      {targets.length === 0 && !isComplete && <p class="muted">Searching…</p>}
      {targets.length === 0 && isComplete && failures.length === 0 && <p class="muted">Nothing matches.</p>}
      {failures.map((failure) => (
        <Notice key={failure} tone="warn">
          {failure}
        </Notice>
      ))}
      <small>
        <kbd>↑</kbd> <kbd>↓</kbd> choose, <kbd>Enter</kbd> opens. On a page, <kbd>/</kbd> filters and <kbd>r</kbd>{" "}
        refreshes.
      </small>
    </Dialog>
  );
}
