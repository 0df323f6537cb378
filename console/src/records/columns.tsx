// Fields of JSON as columns of the records' table. The URL has their paths in one parameter, one on each line.

import type { Api } from "../api/client";
import { treeOf } from "../api/json";
import { UNKNOWN, visible } from "../format";
import { currentPage, setParams } from "../router";
import { closeDialog } from "../ui/dialog";
import { Badge } from "../ui/parts";
import type { Column } from "../ui/table";
import { jsonOf } from "./bytes";

const CELL_CHARS = 100;

/** A line that someone has damaged is no column. */
function pathOf(line: string): string[] {
  try {
    const path: unknown = JSON.parse(line);
    return Array.isArray(path) ? path.map(String) : [];
  } catch {
    return [];
  }
}

function cellOf(record: Api["FoundRecord"], [root, ...steps]: string[]) {
  const part = root === "key" ? record.key : record.value;
  const json = part && jsonOf(part);
  if (json === undefined) return <Badge>not read</Badge>;
  let node = json ? treeOf(json) : undefined;
  for (const step of steps) node = node?.children?.find((child, at) => (child.name ?? String(at)) === step);
  const text = node?.text ?? UNKNOWN;
  return <code>{visible(text.length > CELL_CHARS ? `${text.slice(0, CELL_CHARS)}…` : text)}</code>;
}

export function fieldColumns(parameter = ""): Column<Api["FoundRecord"]>[] {
  const paths = parameter.split("\n").map(pathOf);
  return paths
    .filter((path) => path.length)
    .map((path) => ({ title: visible(path.join(".")), cell: (record) => cellOf(record, path) }));
}

export function addColumn(path: string[]) {
  closeDialog();
  const lines = currentPage.value.params.columns?.split("\n") ?? [];
  setParams({ columns: [...new Set([...lines, JSON.stringify(path)])].join("\n") });
}
