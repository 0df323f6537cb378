// Single sign-on: leaves for the identity provider, and hands its response to the server. Tokens never reach a script.
//
// Invariant: the page to return to stays in this tab, and becomes only the part of the address after `#`.

import { call, messageOf } from "./client";
import { identity, loginNotice } from "./session";

const RETURN_HASH_KEY = "chronik-place";

const consoleUrl = () => location.origin + location.pathname;

export async function startSignOn() {
  const { url } = await call("POST /v1/sso/start", { body: { console_url: consoleUrl() } });
  sessionStorage.setItem(RETURN_HASH_KEY, location.hash);
  location.assign(url);
}

/** Does nothing unless the provider has sent the browser here. */
export async function finishSignOn() {
  const query = new URLSearchParams(location.search);
  const [code, state] = [query.get("code"), query.get("state")];
  if (state === null) return;
  history.replaceState(null, "", consoleUrl());
  try {
    location.hash = sessionStorage.getItem(RETURN_HASH_KEY) ?? "";
    // The server logs a refusal, and names the settings to check. Anyone can write this address, so it is not shown.
    const refusal = { error: query.get("error"), error_description: query.get("error_description") };
    const outcome = code === null ? refusal : { code };
    identity.set(await call("POST /v1/sso/finish", { body: { console_url: consoleUrl(), state, ...outcome } }));
  } catch (error) {
    loginNotice.set(`Single sign-on has failed: ${messageOf(error)}`);
    identity.set(null);
  }
}
