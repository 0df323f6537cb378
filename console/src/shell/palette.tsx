// Goes to a page, a topic, a group or a subject by a part of its name.

import { useState } from "preact/hooks";
import { useFresh, usePoll } from "../api/poll";
import { has } from "../api/session";
import { WITHOUT_INTERNAL } from "../pages/topics";
import { POLL_MS, registry } from "../registry/api";
import { link } from "../router";
import { closeDialog, Dialog } from "../ui/dialog";
import { shown } from "../ui/parts";
import { PAGES } from "./pages";

/** Of each kind. */
const MATCHES_MAX = 6;

function useTargets(search: string) {
  const query = { search, page_size: MATCHES_MAX };
  const topics = usePoll("GET /v1/stats/topics", { query: { ...query, ...WITHOUT_INTERNAL } }).data?.topics ?? [];
  const groups = usePoll("GET /v1/groups", { query }).data?.groups ?? [];
  const isFound = (name: string) => name.toLowerCase().includes(search.toLowerCase());
  // The registry filters only by prefix. Without the built-in one, the request fails.
  const all = useFresh("subjects", (signal) => registry<string[]>("GET", ["subjects"], { signal }), POLL_MS).data;
  const subjects = all?.filter(isFound).slice(0, MATCHES_MAX) ?? [];
  const pages = PAGES.filter((page) => has(page.needs ?? "read"));
  // The lists may still be the responses for an earlier text.
  return [
    ...pages.map(({ title, path }) => ({ kind: "Page", name: title, href: link([path]) })),
    ...topics.map(({ name }) => ({ kind: "Topic", name, href: link(["topics", name]) })),
    ...groups.map(({ group_id }) => ({ kind: "Group", name: shown(group_id), href: link(["groups", group_id]) })),
    ...subjects.map((subject) => ({ kind: "Subject", name: shown(subject), href: link(["schemas", subject]) })),
  ]
    .filter(({ name }) => isFound(name))
    .slice(0, search ? undefined : 12);
}

function go(href: string) {
  closeDialog();
  location.hash = href;
}

export function Palette() {
  const [{ search, index }, setState] = useState({ search: "", index: 0 });
  const targets = useTargets(search);
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && targets.length) setState({ search, index: (index + step + targets.length) % targets.length });
    else if (event.key === "Enter" && targets[index]) go(targets[index].href);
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
        onInput={(event) => setState({ search: event.currentTarget.value, index: 0 })}
        onKeyDown={onKeyDown}
      />
      <div id="targets" role="listbox" aria-label="Matches">
        {targets.map(({ kind, name, href }, at) => (
          <div key={href} id={`target-${at}`} role="option" aria-selected={at === index} onClick={() => go(href)}>
            <span>{name}</span> <small>{kind}</small>
          </div>
        ))}
      </div>
      {targets.length === 0 && <p class="muted">Nothing matches.</p>}
      <small>
        <kbd>↑</kbd> <kbd>↓</kbd> choose, <kbd>Enter</kbd> opens. On a page, <kbd>/</kbd> filters and <kbd>r</kbd>{" "}
        refreshes.
      </small>
    </Dialog>
  );
}
