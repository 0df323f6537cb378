// What the user's ACLs allow. The gateway decides on each request; the console only disables what would be refused.

import type { Input } from "./client";
import { usePoll } from "./poll";

const INTERVAL_MS = 30_000;
const OPERATIONS = { write: "WRITE", delete: "DELETE", alter_configs: "ALTER_CONFIGS" };

/** Returns why an operation on the topic or subject would be refused, once that is known. */
export function useAclRefusal(query: Input<"GET /v1/rights">["query"]) {
  const rights = usePoll("GET /v1/rights", { query }, INTERVAL_MS).data;
  return (operation: keyof typeof OPERATIONS) =>
    rights && !rights[operation] ? `Needs the ACL ${OPERATIONS[operation]} on the topic ${rights.topic}` : undefined;
}

export type AclRefusal = ReturnType<typeof useAclRefusal>;
