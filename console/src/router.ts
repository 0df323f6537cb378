// The current page, as the part of the address after `#`. Tabs, filters and sorting are part of it, so a link shows the
// same view to others.

import { Store, useStore } from "./store";

type Params = Record<string, string | undefined>;

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function read() {
  const [path = "", ...query] = location.hash.replace(/^#\/?/, "").split("?");
  const params: Params = Object.fromEntries(new URLSearchParams(query.join("?")));
  return { path: path.split("/").map(decode), params };
}

export const currentPage = new Store(read());
addEventListener("hashchange", () => currentPage.set(read()));

export function link(path: (string | number)[], params: Params = {}): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) if (value) query.set(name, value);
  return `#/${path.map(encodeURIComponent).join("/")}${query.size ? "?" : ""}${query.toString()}`;
}

export const useParams = () => useStore(currentPage).params;

/** An empty value removes its parameter. The browser's history gets no entry. */
export function setParams(changes: Params) {
  const { path, params } = read();
  history.replaceState(null, "", link(path, { ...params, ...changes }));
  currentPage.set(read());
}
