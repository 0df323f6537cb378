// Calls of the built-in schema registry, which has Confluent's API below /registry.

import { ApiError, checkNames, exchange } from "../api/client";
import { useFresh } from "../api/poll";

export const POLL_MS = 30_000;
export const TYPES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
export type SchemaType = keyof typeof TYPES;

/** What serializers need. It has the address that the browser uses, so it also holds behind a proxy. */
export const registryUrl = () => new URL("registry", location.href).href;

/** Where a schema is registered. */
export interface SubjectVersion {
  subject: string;
  version: number;
}

export interface Reference extends SubjectVersion {
  name: string;
}

export interface Schema {
  schema: string;
  /** Default: AVRO. */
  schemaType?: SchemaType;
  references?: Reference[];
}

export interface Version extends Schema, SubjectVersion {
  id: number;
  guid?: string;
  metadata?: object;
  ruleSet?: object;
}

/** The mode and level of the registry or of a subject. They are undefined if ACLs hide them. */
export interface Rules {
  mode?: string;
  level?: string;
}

interface Options {
  /** The parameters that are true. */
  flags?: ("deleted" | "permanent" | "verbose" | "defaultToGlobal")[];
  numbers?: { latestVersion?: number; versionCount?: number };
  body?: unknown;
  /** Only calls that change nothing have one. */
  signal?: AbortSignal;
}

export async function registry<T>(method: string, path: (string | number)[], options: Options = {}): Promise<T> {
  checkNames(path);
  const flags = options.flags?.map((flag) => `${flag}=true`) ?? [];
  const query = [...flags, ...Object.entries(options.numbers ?? {}).map((pair) => pair.join("="))].join("&");
  const url = `registry/${path.map(encodeURIComponent).join("/")}${query ? `?${query}` : ""}`;
  return JSON.parse(await (await exchange(method, url, options.body, options.signal)).text()) as T;
}

/** Turns the registry's refusals with these statuses into undefined. */
export const unless =
  (...statuses: number[]) =>
  (error: unknown) => {
    if (error instanceof ApiError && error.code !== undefined && statuses.includes(error.status)) return undefined;
    throw error;
  };

/** Also finds a version that is soft-deleted. */
export const loadVersion = (subject: string, version: number, signal: AbortSignal) =>
  registry<Version>("GET", ["subjects", subject, "versions", version], { flags: ["deleted"], signal });

/** What applies to a subject, or without one to the registry. */
export async function loadRules(signal: AbortSignal, ...subject: [string] | []): Promise<Rules> {
  const options: Options = { flags: ["defaultToGlobal"], signal };
  const [mode, config] = await Promise.all([
    registry<{ mode: string }>("GET", ["mode", ...subject], options).catch(unless(403)),
    registry<{ compatibilityLevel?: string }>("GET", ["config", ...subject], options).catch(unless(403)),
  ]);
  return { mode: mode?.mode, level: config?.compatibilityLevel };
}

/** A gateway without the built-in registry does not know its routes, and responds with a problem document. */
export function useRegistry() {
  const load = async (signal: AbortSignal): Promise<Rules & { isServed: boolean }> => {
    try {
      return { isServed: true, ...(await loadRules(signal)) };
    } catch (error) {
      if (error instanceof ApiError && error.status === 404 && error.code === undefined) return { isServed: false };
      throw error;
    }
  };
  return useFresh("registry", load, POLL_MS);
}

/** Why the mode forbids a change, if it does. */
export function refusalOf(mode: string | undefined, change?: "register"): string | undefined {
  if (mode?.startsWith("READONLY")) return "Read-only";
  return mode === "IMPORT" && change === "register" ? "The mode IMPORT takes only imports" : undefined;
}
