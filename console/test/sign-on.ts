// Single sign-on against the provider of tests/clients/oidc-provider, with several gateways and controllers.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import {
  button,
  chronik,
  context,
  controllerUrl,
  field,
  gatewayUrl,
  harness,
  issuer,
  logIn,
  main,
  page,
  row,
  sees,
  seesSoon,
  step,
} from "./browser";

const menu = page.locator("aside");
/** All REST ports, with the controllers last. */
const ports = (process.env.CHRONIK_TEST_REST_URLS ?? "").split(" ");
const signOn = () => button("Use single sign-on").click();

/** The provider asks for the name at the first sign-on, and from a logout until a sign-on has succeeded. */
async function signOnAs(name: string) {
  await signOn();
  await field("Name", main).fill(name);
  await button("Continue").click();
}

async function provider(behaviour: object) {
  assert.ok((await fetch(`${issuer}/test`, { method: "POST", body: JSON.stringify(behaviour) })).ok);
}

async function logOut() {
  await button("Log out", menu).click();
  await button("Use single sign-on").waitFor();
}

async function copyCookies() {
  const cookies = await context.cookies(gatewayUrl);
  return cookies.map(({ name, value }) => `${name}=${value}`).join("; ");
}

async function assertAllRespondWith(status: number, cookie: string) {
  await harness("spread");
  for (const port of ports) {
    const response = await fetch(`${port}/v1/whoami`, { headers: { cookie, Connection: "close" } });
    assert.equal(response.status, status, `${port}: ${await response.text()}`);
  }
}

/** Changes a parameter of the next request for a code. */
async function alter(name: string, value: string) {
  await page.route(
    (url) => url.origin === issuer && url.pathname === "/auth",
    (route) => {
      const url = new URL(route.request().url());
      url.searchParams.set(name, value);
      return route.continue({ url: url.href });
    },
    { times: 1 },
  );
}

async function assertRefused(why: RegExp) {
  await signOnAs("ana");
  await sees(why);
  await assertAllRespondWith(401, await copyCookies());
}

await step("the login page offers single sign-on", async () => {
  chronik("user", "set-group-role", "platform", "operate");
  await harness("spread");
  await page.goto(`${gatewayUrl}/#/topics`);
  await button("Use single sign-on").waitFor();
});

await step("a group gives a role, and the login returns to its page", async () => {
  await signOnAs("ana");
  await sees(/ana.*operate/, menu);
  await row("orders").waitFor();
  assert.ok(await button("Create topic").isEnabled());
  assert.equal(page.url(), `${gatewayUrl}/#/topics`);
  assert.equal(await page.evaluate(() => document.cookie), "");
  await menu.getByText("1 group").click();
  await menu.getByText("platform").waitFor();
});

await step("a logout ends the copy of a cookie at every port", async () => {
  const copy = await copyCookies();
  await assertAllRespondWith(200, copy);
  await logOut();
  await assertAllRespondWith(401, copy);
  await logIn();
  const ofPassword = await copyCookies();
  await assertAllRespondWith(200, ofPassword);
  await logOut();
  await assertAllRespondWith(401, ofPassword);
});

await step("a wrong state or nonce is refused", async () => {
  await alter("state", "another");
  await assertRefused(/the state is not that of this browser/);
  await alter("nonce", "another");
  await assertRefused(/nonce mismatch/);
});

await step("a code for another PKCE challenge is refused", async () => {
  await alter("code_challenge", "A".repeat(43));
  await assertRefused(/invalid_grant/);
});

await step("a wrong issuer, audience or signature is refused", async () => {
  await provider({ wrongClaims: { iss: `${issuer}/another` } });
  await assertRefused(/Invalid issuer/);
  await provider({ wrongClaims: { aud: "another" } });
  await assertRefused(/Invalid audience/);
  await provider({ wrongClaims: { aud: ["console", "another"], azp: "another" } });
  await assertRefused(/issued to another client/);
  await provider({ wrongClaims: null, wrongKey: true });
  await assertRefused(/signature/);
  await provider({ wrongKey: false });
});

await step("a wrong redirect target is refused", async () => {
  await page.route(
    "**/v1/sso/start",
    (route) => route.continue({ postData: JSON.stringify({ console_url: `${gatewayUrl}/other/` }) }),
    { times: 1 },
  );
  await signOn();
  await sees(/is not in sso.console-urls/);
  await alter("redirect_uri", `${gatewayUrl}/other/`);
  await signOn();
  await sees("invalid_redirect_uri", page.locator("body"));
  await page.goto(`${gatewayUrl}/?next=${issuer}#${issuer}`);
  await signOnAs("ana");
  await sees("There is no such page.");
  assert.equal(page.url(), `${gatewayUrl}/#${issuer}`);
  await logOut();
});

await step("one controller begins a login and another finishes it, with many groups", async () => {
  await provider({ groups: ["platform", ...Array.from({ length: 200 }, () => randomUUID())] });
  const other = ports.at(-1) ?? "";
  assert.notEqual(other, controllerUrl);
  // As a load balancer would.
  await page.route(
    "**/v1/sso/finish",
    async (route) => {
      const headers = { ...(await route.request().allHeaders()), origin: other, host: new URL(other).host };
      await route.fulfill({ response: await route.fetch({ url: `${other}/v1/sso/finish`, headers }) });
    },
    { times: 1 },
  );
  await page.goto(controllerUrl);
  await signOnAs("ana");
  await sees(/ana.*operate.*201 groups/, menu);
  await assertAllRespondWith(200, await copyCookies());
});

await step("a group that loses its role loses it in open sessions", async () => {
  chronik("user", "set-group-role", "platform", "none");
  await seesSoon("no role", menu);
  chronik("user", "set-group-role", "platform", "read");
  await seesSoon(/ana.*read/, menu);
  await logOut();
  assert.match(await copyCookies(), /^chronik-session-\w+-logout=1$/);
});

await step("a session ends with its ID token, and a user that has left the group has no role", async () => {
  await provider({ groups: ["platform"], idTokenSeconds: 20 });
  await page.goto(gatewayUrl);
  await signOnAs("ana");
  await sees(/ana.*read/, menu);
  const copy = await copyCookies();
  await provider({ groups: [], idTokenSeconds: 3600 });
  await sees("The session has ended");
  await assertAllRespondWith(401, copy);
  await signOn();
  await sees("You have no role");
});

await step("the provider's user admin is not the cluster's administrator", async () => {
  await logOut();
  await context.clearCookies();
  await signOnAs("admin");
  await sees(/Single sign-on has failed|You have no role/);
  assert.equal(await menu.getByText("administer").count(), 0);
  await provider({ groups: ["platform"] });
});

await harness("finish");
