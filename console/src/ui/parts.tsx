// The small pieces that pages are made of.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { Int } from "../api/json";
import type { Polled } from "../api/poll";
import { count, type Maybe, UNKNOWN, visible } from "../format";
import { link, currentPage } from "../router";
import { useStore } from "../store";

export interface Parent {
  children?: ComponentChildren;
}
export type Tone = "good" | "warn" | "bad" | "plain";

/** The top of a page. Its children are the page's actions. */
export function Heading(props: Parent & { title: string; parent?: string; badges?: ComponentChildren }) {
  const { title, parent } = props;
  useEffect(() => {
    document.title = `${title} · Chronik`;
  }, [title]);
  return (
    <header class="heading">
      {parent && (
        <a class="parent" href={link([parent.toLowerCase()])}>
          {parent}
        </a>
      )}
      <h1>{title}</h1>
      {props.badges}
      <div class="actions">{props.children}</div>
    </header>
  );
}

export function Section({ title, aside, children }: Parent & { title: string; aside?: ComponentChildren }) {
  return (
    <section aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="actions">{aside}</div>
      </header>
      {children}
    </section>
  );
}

export function Badge({ tone = "plain", children }: Parent & { tone?: Tone }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Notice({ tone = "plain", children }: Parent & { tone?: Tone }) {
  return children ? (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      {children}
    </div>
  ) : null;
}

export const Empty = ({ children }: Parent) => <div class="empty">{children}</div>;

export function Failure({ of }: { of: Polled<unknown> }) {
  if (!of.error) return null;
  if (!of.data) return <Notice tone="bad">{of.error}</Notice>;
  return (
    <div class="stale">
      <Notice tone="warn">Out of date: {of.error}</Notice>
    </div>
  );
}

export function Loaded<T>({ of, children }: { of: Polled<T>; children: (data: T) => ComponentChildren }) {
  return (
    <>
      <Failure of={of} />
      {of.data
        ? children(of.data)
        : !of.error && (
            <div class="empty" aria-busy="true">
              Loading…
            </div>
          )}
    </>
  );
}

/** Values by their labels: as large tiles, or `small` as a list. */
export function Facts({ of, small }: { of: Record<string, ComponentChildren>; small?: boolean }) {
  return (
    <dl class={small ? "facts" : "tiles"}>
      {Object.entries(of).map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value ?? UNKNOWN}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Bar(props: Parent & { label: string; value: Int; max: Int; tone?: Tone }) {
  return (
    <span class="bar">
      <progress class={props.tone} aria-label={props.label} value={Number(props.value)} max={Number(props.max) || 1} />
      {props.children}
    </span>
  );
}

/** Shows the view that the parameter `tab` names, or the first one. */
export function Tabs({ views }: { views: Record<string, ComponentChildren> }) {
  const { path, params } = useStore(currentPage);
  const names = Object.keys(views);
  const current = names.find((name) => name.toLowerCase() === params.tab) ?? names[0];
  // The link to a tab leads back to its last search, filters and sorting.
  const visited = useRef(new Map<string, typeof params>()).current;
  visited.set(JSON.stringify([path, current]), params);
  const linkTo = (name: string) =>
    link(path, { ...visited.get(JSON.stringify([path, name])), tab: name.toLowerCase() });
  return (
    <>
      <nav class="tabs" aria-label="Views">
        {names.map((name) => (
          <a key={name} href={linkTo(name)} aria-current={name === current && "page"}>
            {name}
          </a>
        ))}
      </nav>
      <div class="stack" key={current}>
        {current && views[current]}
      </div>
    </>
  );
}

/** Groups and transactions may have the empty id. */
export const shown = (id: string) => visible(id && id === id.trim() ? id : JSON.stringify(id));

/** Marks a stored ACL or quota that may not match what it seems to name. */
export function Unmatched({ why }: { why?: string | null }) {
  return why ? (
    <div>
      <Badge tone="warn">may not match</Badge> <small>{why}</small>
    </div>
  ) : null;
}

export const WHY_INCOMPLETE =
  "a broker did not answer, an offset is beyond the end, a share group has not fetched yet, or ACLs hide a topic.";

export function lagOf({ lag, lag_incomplete }: { lag?: Maybe; lag_incomplete?: boolean }) {
  if (!lag_incomplete) return count(lag);
  return (
    <span title={`Possible causes: ${WHY_INCOMPLETE}`}>
      <Badge tone="warn">incomplete</Badge> {count(lag)}
    </span>
  );
}

export const transactionsLink = (topic: string, partition: number) =>
  link(["transactions"], { topic, partition: String(partition) });
export const topicLink = (name: string) => <a href={link(["topics", name])}>{name}</a>;
export const groupLink = (id: string) => <a href={link(["groups", id])}>{shown(id)}</a>;
export const brokerLink = (id?: number | null) =>
  id == null ? (
    UNKNOWN
  ) : (
    <a class="nowrap" href={link(["brokers", id])}>
      Broker {id}
    </a>
  );

/** The replicas of an offline partition are only known to have been in sync. */
export function Replicas(props: { ids: number[]; isr: number[]; leader?: number | null; offline?: boolean }) {
  const { ids, isr, leader, offline } = props;
  const chip = (id: number) => {
    const [style, state] = !isr.includes(id)
      ? ["bad", "out of sync"]
      : offline
        ? ["warn", "was last in sync"]
        : id === leader
          ? ["leader", "leader"]
          : ["plain", "in sync"];
    const label = `Broker ${id}: ${state}`;
    return (
      <a key={id} class={`chip ${style}`} href={link(["brokers", id])} title={label} aria-label={label}>
        {id}
      </a>
    );
  };
  return <span class="nowrap">{ids.map(chip)}</span>;
}
