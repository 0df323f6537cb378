// The user that is logged in. The server decides on each request; the console only hides what would be refused.

import { Store } from "../store";
import type { Api } from "./client";

export const ROLES = ["read", "operate", "administer"] as const;
export type Role = (typeof ROLES)[number];

/** Undefined until the server has responded, and null if it asks for a login. */
export const identity = new Store<Api["Identity"] | null | undefined>(undefined);

/** Why the login page is shown, if the user has not asked for it. */
export const loginNotice = new Store("");

export function has(role: Role): boolean {
  return ROLES.findIndex((one) => one === identity.value?.role) >= ROLES.indexOf(role);
}
