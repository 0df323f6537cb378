// Tables, and the controls with which the server filters, sorts and pages them.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Polled } from "../api/poll";
import { count, UNKNOWN, visible } from "../format";
import { setParams, useParams } from "../router";
import { Empty, Loaded, type Parent } from "./parts";

const PAGE_SIZE = 50;
const TYPING_PAUSE_MS = 200;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  style?: "number" | "name" | "wraps" | "prose" | "note" | "preview" | "buttons";
  /** The value of the parameter `sort`. */
  sort?: string;
  hint?: string;
}

interface TableProps<T> {
  columns: Column<T>[];
  empty?: ComponentChildren;
  /** Keeps the focus on its row while rows come and go. */
  rowKey?: (row: T) => string;
  /** For the mouse. One cell needs a button that does the same. */
  onOpen?: (row: T) => void;
}

/** The sorting that the URL asks for. Numbers start with the largest. */
export function useSorting<S extends string>(keys: readonly S[]) {
  const params = useParams();
  const sort = keys.find((key) => key === params.sort) ?? ("name" as const);
  const ascends = (sort === "name") !== Boolean(params.reverse);
  return { sort, order: ascends ? ("ascending" as const) : ("descending" as const) };
}

function Header<T>({ columns }: { columns: Column<T>[] }) {
  const current = useSorting(columns.flatMap((column) => column.sort ?? []));
  const { reverse } = useParams();
  const choose = (sort: string) => setParams({ sort, reverse: sort === current.sort && !reverse ? "1" : "" });
  return (
    <tr>
      {columns.map(({ title, style, sort, hint }) => (
        <th
          key={title}
          scope="col"
          class={style}
          title={hint}
          aria-sort={sort === current.sort ? current.order : undefined}
        >
          {sort ? <button onClick={() => choose(sort)}>{title}</button> : <span>{title}</span>}
        </th>
      ))}
    </tr>
  );
}

const contentOf = (cell: ComponentChildren) => (typeof cell === "string" ? visible(cell) : (cell ?? UNKNOWN));

export function Table<T>({ columns, rows, empty, rowKey, onOpen }: TableProps<T> & { rows: T[] }) {
  if (rows.length === 0) return <Empty>{empty ?? "None."}</Empty>;
  const open = (row: T) => {
    if (!getSelection()?.toString()) onOpen?.(row);
  };
  return (
    <div class="table">
      <table class={onOpen && "opens"}>
        <thead>
          <Header columns={columns} />
        </thead>
        <tbody>
          {rows.map((row, at) => (
            <tr key={rowKey?.(row) ?? at} onClick={onOpen && (() => open(row))}>
              {columns.map(({ title, style, cell }) => (
                <td key={title} data-title={title} class={style}>
                  {contentOf(cell(row))}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function Pager(props: { page: number; total?: number; back: () => void; next?: () => void }) {
  const { page, total, back, next } = props;
  if (page === 0 && !next) return null;
  return (
    <nav class="pager" aria-label="Pages">
      <span>
        Page {page + 1}
        {total ? ` of ${count(Math.ceil(total / PAGE_SIZE))}` : ""}
      </span>
      <button type="button" disabled={page === 0} onClick={back}>
        Previous
      </button>
      <button type="button" disabled={!next} onClick={next}>
        Next
      </button>
    </nav>
  );
}

/** For a list that comes in one response, and may have thousands of rows. */
export function LongTable<T>({ rows, ...table }: TableProps<T> & { rows: T[] }) {
  const [wanted, setPage] = useState(0);
  const last = Math.max(0, Math.ceil(rows.length / PAGE_SIZE) - 1);
  const page = Math.min(wanted, last);
  const next = page < last ? () => setPage(page + 1) : undefined;
  return (
    <>
      <Table {...table} rows={rows.slice(page * PAGE_SIZE, (page + 1) * PAGE_SIZE)} />
      <Pager page={page} total={rows.length} back={() => setPage(page - 1)} next={next} />
    </>
  );
}

/** The tokens that have led to the current page. Another filter or sorting starts at the first page. */
export function usePages() {
  const view = useParams();
  const [state, setState] = useState({ view, tokens: [] as string[] });
  const tokens = state.view === view ? state.tokens : [];
  const go = (tokens: string[]) => setState({ view, tokens });
  return { tokens, go, query: { page_size: PAGE_SIZE, page_token: tokens.at(-1) } };
}

export function PagedTable<T, A extends { next_page_token?: string | null; total_count?: number }>(
  props: TableProps<T> & { of: Polled<A>; rows: (response: A) => T[]; pages: ReturnType<typeof usePages> },
) {
  const { of, rows, pages, ...table } = props;
  const { tokens, go } = pages;
  const token = of.data?.next_page_token;
  // A list can shrink while a later page is open, and the earlier ones may still have rows.
  const empty = tokens.length > 0 ? "This page has become empty. See the previous ones." : table.empty;
  // A second click before the response has come must not count as another page.
  const next = token ? () => go([...new Set([...tokens, token])]) : undefined;
  return (
    <>
      <Loaded of={of}>{(response) => <Table {...table} empty={empty} rows={rows(response)} />}</Loaded>
      <Pager page={tokens.length} total={of.data?.total_count} back={() => go(tokens.slice(0, -1))} next={next} />
    </>
  );
}

export const Filters = ({ children }: Parent) => (
  <div class="filters" role="search">
    {children}
  </div>
);

export function TextFilter({ label, param = "search" }: { label: string; param?: string }) {
  const value = useParams()[param] ?? "";
  const [text, setText] = useState(value);
  const timer = useRef(0);
  useLayoutEffect(() => {
    setText(value);
    return () => clearTimeout(timer.current);
  }, [value]);
  const type = (typed: string) => {
    setText(typed);
    clearTimeout(timer.current);
    timer.current = window.setTimeout(() => setParams({ [param]: typed }), TYPING_PAUSE_MS);
  };
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      value={text}
      onInput={(event) => type(event.currentTarget.value)}
    />
  );
}

export function ChoiceFilter(props: { label: string; param: string; values: readonly string[]; prefix?: string }) {
  const { label, param, values, prefix } = props;
  return (
    <select
      aria-label={label}
      value={useParams()[param] ?? ""}
      onChange={(event) => setParams({ [param]: event.currentTarget.value })}
    >
      <option value="">Any {label.toLowerCase()}</option>
      {values.map((value) => (
        <option key={value} value={value}>
          {prefix}
          {value}
        </option>
      ))}
    </select>
  );
}

export function SwitchFilter({ label, param }: { label: string; param: string }) {
  const isOn = Boolean(useParams()[param]);
  return (
    <label class="check">
      <input type="checkbox" checked={isOn} onChange={() => setParams({ [param]: isOn ? "" : "1" })} />
      {label}
    </label>
  );
}
