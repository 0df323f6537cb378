// Who can use the console, and with what: roles, the keyboard, both themes, a narrow screen, a controller's port.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import {
  button,
  chronik,
  context,
  controllerUrl,
  createTopic,
  dialog,
  field,
  fill,
  folder,
  follow,
  gatewayUrl,
  harness,
  logIn,
  main,
  page,
  produce,
  rest,
  row,
  sees,
  seesSoon,
  send,
  step,
  submit,
  visit,
} from "./browser";
import { schemaSteps } from "./schemas";
import { topicSteps } from "./topics";

const { keyboard } = page;
const menu = page.locator("aside");
const focused = page.locator(":focus");
const password = randomUUID();

async function tabTo(text: RegExp) {
  for (let presses = 0; presses < 40; presses++) {
    await keyboard.press("Tab");
    if (text.test(await page.evaluate(() => document.activeElement?.textContent ?? ""))) return;
  }
  assert.fail(`Tab does not reach ${text.source}`);
}

const isRefused = (name: string, right: string) =>
  button(name)
    .and(main.locator(`[disabled][title="Needs the ACL ${right}"]`))
    .waitFor();

async function become(name: string, role: string) {
  await rest("POST /v1/users", { body: { name, role, password } });
  await harness("spread");
  await button("Log out", menu).click();
  await logIn(name, password);
}

await step("the keyboard is enough", async () => {
  await page.goto(gatewayUrl);
  await logIn();
  await keyboard.press("Control+k");
  await keyboard.type("topi\n");
  await sees("Topics", main.locator("h1"));
  await keyboard.press("/");
  assert.equal(await focused.getAttribute("aria-label"), "Filter topics");
  await keyboard.press("Shift+Tab");
  await keyboard.press("Enter");
  await keyboard.press("Escape");
  assert.equal(await focused.textContent(), "Create topic");
  await keyboard.press("Enter");
  await keyboard.type("orders\n");
  await sees("No records.");
  await tabTo(/^Produce$/);
  await keyboard.type("\ntyped");
  await tabTo(/^Produce$/);
  await keyboard.press("Enter");
  await row("typed").waitFor();
  await tabTo(/^\d{4}-/);
  await keyboard.press("Enter");
  await sees("typed", dialog);
  await keyboard.press("Escape");
  await sees(/^\d{4}-/, focused);
});

const rule = {
  principal: "User:billing",
  host: "*",
  permission: "ALLOW",
  operation: "READ",
  resource_type: "TOPIC",
  pattern_type: "LITERAL",
};

await step("lists are paged by the server", async () => {
  const names = ["orders", ...Array.from({ length: 52 }, (_, at) => `t${at + 10}`)];
  await rest("POST /v1/acls", { body: { acls: names.map((resource_name) => ({ ...rule, resource_name })) } });
  await visit("acls");
  await button("Next").click();
  await row("t61").waitFor();
  assert.equal(await row("").count(), 3);
  await field("Covers resource", main).fill("orders");
  await row("orders").waitFor();
  assert.equal(await row("").count(), 1);
});

await step("a rule that would match nothing is refused", async () => {
  await button("Add ACLs").click();
  await fill({ User: "reader", Rights: "single", Permission: "DENY", Resource: "sales " });
  await send("Add");
  await sees('the topic "sales " begins or ends with a blank', dialog.getByRole("alert"));
});

await step("access is checked for a group", async () => {
  await submit("Add", { User: "Group:ops", Resource: "sales" });
  await visit("acls?user=Group:ops");
  await button("Check access").click();
  await fill({ Resource: "sales" });
  await button("Check", dialog).click();
  await sees("Denied: DENY Group:ops", dialog);
});

await step("a quota takes a principal and a unit", async () => {
  await button("Close", dialog).click();
  await visit("quotas");
  await button("Set quota").click();
  await submit("Save", { User: "User:batch", Produce: "10MiB" });
  await sees("10 MiB/s", row("user batch"));
});

await step("a rule with an odd name is marked", async () => {
  await button("Set quota").click();
  await field("Exact names: blanks, commas and * are part of them").check();
  await submit("Save", { User: "ann,bob", "Request time": "5" });
  await sees("may not match", row("user ann,bob"));
});

await schemaSteps();
await topicSteps();

await step("the theme follows the system until the user chooses", async () => {
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.emulateMedia({ colorScheme: "dark" });
  assert.notEqual(await background(), light);
  await fill({ Theme: "light" }, menu);
  await page.reload();
  await sees("admin", menu);
  assert.equal(await background(), light);
});

await step("every page fits a narrow screen", async () => {
  await produce("orders", [{ key: "k".repeat(500), value: "v".repeat(5000) }]);
  const paths = await menu.locator("nav a").evaluateAll((links) => links.map((a) => a.getAttribute("href")?.slice(2)));
  assert.equal(paths.length, 15);
  // Machines differ in their fonts. This one comes with Chromium, and is wide.
  await page.evaluate(() => (document.body.style.fontFamily = "DejaVu Sans"));
  await page.setViewportSize({ width: 360, height: 700 });
  for (const path of [
    ...paths,
    "brokers/1",
    "schemas/shop%2Fpayment.proto",
    "topics/orders",
    "topics/orders?tab=history",
  ]) {
    await visit(path ?? "");
    await page.waitForFunction(() => !document.querySelector("[aria-busy=true]"));
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= 360), path);
  }
  await button("Menu", menu).click();
  await follow("Topics", menu);
  await row("orders").waitFor();
  await page.setViewportSize({ width: 1280, height: 720 });
});

await step("old numbers are marked while the server is unreachable", async () => {
  await context.setOffline(true);
  await seesSoon("Out of date");
  await sees("No answer", menu);
  assert.equal(await row("orders").count(), 1);
  await context.setOffline(false);
  await seesSoon("Healthy", menu);
});

await step("a controller links to a gateway for records", async () => {
  await page.goto(`${controllerUrl}/#/topics/orders`);
  await follow(gatewayUrl);
  await row("typed").waitFor();
});

await step("roles open pages, and only ACLs open records", async () => {
  await become("reader", "read");
  await sees("reader", main.getByRole("alert"));
  assert.equal(await row("typed").count(), 0);
  assert.ok(await button("Delete topic").isDisabled());
  assert.equal(await menu.getByText("Users").count(), 0);
  await visit("users");
  await sees("This page needs the role administer.");
  await become("deploy", "operate");
  await visit("quotas");
  assert.ok(await button("Set quota").isDisabled());
  await visit("topics");
  assert.ok(await button("Create topic").isEnabled());
  await become("billing", "none");
  await follow("orders");
  await row("typed").waitFor();
  await isRefused("Produce", "WRITE on the topic orders");
  await isRefused("Delete records", "DELETE on the topic orders");
  await visit("topics/t10");
  await seesSoon("This topic does not exist.");
  await visit("schemas");
  await isRefused("Set global level", "ALTER_CONFIGS on the topic _schemas");
  await rest("POST /v1/acls", { body: { acls: [{ ...rule, resource_name: "parcels" }] } });
  await harness("spread");
  await visit("schemas/:.eu:parcels-value");
  await isRefused("Delete subject", "DELETE on the topic parcels");
  await isRefused("New version", "WRITE on the topic parcels");
});

await step("a deleted user is logged out", async () => {
  assert.equal(await page.evaluate(() => document.cookie), "");
  await rest("DELETE /v1/users/{name}", { path: { name: "billing" } });
  await seesSoon("Log in");
  assert.equal(await dialog.count(), 0);
});

await step("an administrator ends the pause of deletions after a restore", async () => {
  chronik("cluster", "backup", "--to", `${folder}/metadata.backup`);
  await createTopic("newer-topic");
  await logIn();
  await harness("restore metadata.backup");
  await visit("");
  await seesSoon("Changes after the backup");
  await seesSoon("newer-topic", row("newer-topic"));
  await button("Recover and resume").click();
  await submit("Recover");
  const { topics, deletions_paused } = await rest("GET /v1/recovery/topics", {});
  assert.deepEqual([topics, deletions_paused], [[], false]);
  await rest("GET /v1/topics/{name}/configs", { path: { name: "newer-topic" } });
});

await harness("finish");
