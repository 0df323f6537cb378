// Typed calls of the REST API. URLs are relative, so the console also works below a proxy's prefix.
//
// Invariant: a change is never sent twice, and one without a response is reported as an unknown outcome.

import { type Int, parse, stringify } from "./json";
import type { components } from "./schema";
import { identity, loginNotice } from "./session";

export type Api = components["schemas"];
export type Route = keyof Api["Routes"];
export type Input<R extends Route> = Omit<Api["Routes"][R], "response">;
export type ResponseBody<R extends Route> = Api["Routes"][R]["response"];

interface AnyInput {
  path?: Record<string, string | Int>;
  query?: Record<string, string | Int | boolean | null | undefined>;
  body?: unknown;
}

const GET_TIMEOUT_MS = 20_000;
const OTHER_TIMEOUT_MS = 90_000;
const REGISTRY_UNAVAILABLE = 50001;

export class ApiError extends Error {
  /** `status` is 0 if there was no response. Only the schema registry's errors have a `code`. */
  constructor(
    message: string,
    readonly status: number,
    readonly code?: number,
  ) {
    super(message);
  }

  get isTemporary() {
    return [0, 429, 502, 503, 504].includes(this.status) || this.code === REGISTRY_UNAVAILABLE;
  }
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export function urlOf<R extends Route>(route: R, input: Input<R>): string {
  const { path = {}, query = {} } = input as AnyInput;
  const template = route.slice(route.indexOf("/") + 1);
  const url = template.replace(/\{(\w+)\}/g, (_, name: string) => encodeURIComponent(String(path[name])));
  const given = Object.entries(query).filter(([, value]) => value != null);
  const search = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return search ? `${url}?${search}` : url;
}

/** Names a group or a transaction. Unlike a path, the query can hold every id. */
export const byId = (id: string) => ({ path: { group_id: "-", transactional_id: "-" }, query: { id } });

/** Only calls that change nothing have a `signal`. */
export async function call<R extends Route>(route: R, input: Input<R>, signal?: AbortSignal): Promise<ResponseBody<R>> {
  const text = await (await send(route, input, signal)).text();
  return (text ? parse(text) : null) as ResponseBody<R>;
}

/** Like `call`, for a response of any type. */
export async function send<R extends Route>(route: R, input: Input<R>, signal?: AbortSignal): Promise<Blob> {
  const { body, path = {} } = input as AnyInput;
  checkNames(Object.values(path));
  return await exchange(route.slice(0, route.indexOf(" ")), urlOf(route, input), body, signal);
}

/** The browser would resolve these names in a path, and the request would reach another route. */
export function checkNames(names: (string | Int)[]) {
  if (names.some((name) => /^\.{0,2}$/.test(String(name)))) {
    throw new ApiError('A URL cannot hold the names "", "." and "..".', 400);
  }
}

/** One request to the console's own server, without types. */
export async function exchange(method: string, url: string, body: unknown, signal?: AbortSignal): Promise<Blob> {
  const timeout = AbortSignal.timeout(method === "GET" ? GET_TIMEOUT_MS : OTHER_TIMEOUT_MS);
  let response: Response, content: Blob;
  try {
    response = await fetch(url, {
      method,
      // Without X-Requested-With, a 401 would open the browser's own dialog for passwords.
      headers: { "X-Requested-With": "console", "Content-Type": "application/json" },
      body: body === undefined ? null : stringify(body),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    content = await response.blob();
  } catch {
    const outcome = signal || method === "GET" ? "" : " It is unknown whether the request was carried out.";
    throw new ApiError(`The server does not answer.${outcome}`, 0);
  }
  if (response.ok) return content;
  if (response.status === 401) {
    if (identity.value && !loginNotice.value) loginNotice.set("The session has ended. Log in again.");
    identity.set(null);
  }
  const { detail, message, error_code } = errorOf(await content.text());
  throw new ApiError(detail ?? message ?? `HTTP status ${response.status}`, response.status, error_code);
}

/** A problem document, or an error of the schema registry. A proxy's errors are neither. */
function errorOf(text: string): { detail?: string; message?: string; error_code?: number } {
  try {
    return (JSON.parse(text) as object | null) ?? {};
  } catch {
    return {};
  }
}
