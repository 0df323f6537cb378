// An operator's day, on three brokers: from the login to a broker that dies and returns.

import assert from "node:assert/strict";
import { once } from "node:events";
import { text } from "node:stream/consumers";
import {
  button,
  createTopic,
  dialog,
  fill,
  follow,
  gatewayUrl,
  harness,
  kcat,
  logIn,
  main,
  page,
  rest,
  row,
  sees,
  seesSoon,
  send,
  step,
  submit,
  tile,
  visit,
} from "./browser";
import { guideStep } from "./guide";
import { previewSteps } from "./previews";
import { queueSteps } from "./queues";
import { deletedTopicStep, lagSteps, outageSteps } from "./status";

const menu = page.locator("aside");
const consume = () =>
  text(kcat("-G", "billing", "-X", "auto.offset.reset=earliest", "-e", "-f", "%o\n", "orders").stdout);

await step("log in", async () => {
  await page.goto(gatewayUrl);
  await fill({ User: "admin", Password: "wrong" }, main);
  await button("Log in").click();
  await sees("password", main.getByRole("alert"));
  await logIn();
  await sees("The cluster is healthy.");
  await sees("3 of 3", tile("Brokers up"));
});

await step("see how to connect", async () => {
  await button("Connect").click();
  await sees(/bootstrap\.servers=127\.0\.0\.1:\d+\s+security\.protocol=SASL_SSL/, dialog);
});

await step("create a topic", async () => {
  await button("Close", dialog).click();
  await button("Create topic").click();
  await fill({ Name: "orders", Partitions: "1", Retention: "24h", "Other configs": "no.such.config=1" });
  await button("Create", dialog).click();
  await sees("no.such.config", dialog.getByRole("alert"));
  await submit("Create", { "Other configs": "remote.storage.enable = true" });
  await sees("No records.");
  await sees(/^1 d\s*$/, tile("Retention"));
});

await step("produce, follow, and find the record", async () => {
  await button("Produce").click();
  await submit("Produce", { Key: "order-1", Value: '{"item":"lamp"}' });
  await sees("lamp", row("order-1"));
  await button("Follow").click();
  const producer = kcat("-P", "-t", "orders", "-X", "enable.idempotence=true");
  producer.stdin.end("chair\n".repeat(98) + "table\n");
  assert.deepEqual(await once(producer, "exit"), [0, null]);
  await sees("table", row("").first());
  assert.equal(await row("").count(), 100);
  await fill({ Contains: "LAMP" }, main);
  await button("Search").click();
  await sees(/^1 record$/, main.locator("[aria-busy=false] b"));
  await row("order-1").click();
  await sees('"item": "lamp"', dialog);
  await button("Close", dialog).click();
});

await step("show a field as a column", async () => {
  await row("order-1").click();
  await button("Tree", dialog).click();
  await button("Column", dialog).click();
  await sees('"lamp"', row("order-1").locator('[data-title="value.item"]'));
});

await step("reset a group", async () => {
  assert.match(await consume(), /\n99\n$/);
  await follow("Groups", main.locator(".tabs"));
  await seesSoon("Empty", row("billing"));
  await follow("billing");
  await button("Reset offsets").click();
  await send("Preview");
  await button("Reset", dialog).waitFor();
  await button("Reset", dialog).dispatchEvent("click", { detail: 2 });
  // The second half of a double click confirms nothing, and a change takes the preview back.
  await fill({ "Move to": "offset", Offset: "97" });
  await send("Preview");
  await sees("97", row("orders", dialog));
  // The group moves after the preview, so its effect would be another one.
  const group = { path: { group_id: "billing" } };
  await rest("POST /v1/groups/{group_id}/reset", { ...group, body: { to_offset: 50 } });
  await send("Reset");
  await sees("has changed since the preview", dialog.getByRole("alert"));
  await send("Preview");
  await sees("skips 47", row("orders", dialog));
  await submit("Reset");
  await assert.rejects(rest("DELETE /v1/groups/{group_id}", { ...group, query: { offset_count: 2 } }), /from 2 to 1/);
  await sees(/^3$/, tile("Lag"));
  await seesSoon("Lag 3", main.locator("figure:has(canvas)"));
  assert.equal(await consume(), "97\n98\n99\n");
});

await step("make retention wait for groups, and lift the hold", async () => {
  await visit("topics/orders?tab=configs&search=hold.groups");
  await button("Edit").click();
  await submit("Save", { Value: "billing,audit" });
  await sees(/10 GiB\.\s*audit: no valid offset in 1 of 1 partition\s*billing: 0 offsets behind/, main);
  await button("Edit").click();
  await fill({ Value: "" });
  await button("Save", dialog).click();
  await sees("from billing,audit to none can delete records", dialog);
  await submit("Save anyway");
});

await step("move a partition, and look at the tier", async () => {
  await createTopic("moving", { assignments: [[1]] });
  await visit("topics/moving?tab=partitions");
  await button("Move").click();
  await fill({ Brokers: "9" });
  await button("Move", dialog).click();
  await sees("broker 9 is not registered", dialog);
  await submit("Move", { Brokers: "2" });
  await seesSoon("Nothing is moving.");
  await visit("topics/moving?tab=partitions");
  await seesSoon("Broker 2", row(""));
  await button("Add partitions").click();
  await submit("Add", { "New total": "2" });
  await follow("Topics", menu);
  await button("Partitions").click();
  await button("Partitions").click();
  await sees("orders", row("").first());
  await sees("tiered", row("orders"));
  await follow("Tier", menu);
  await sees("uploading", row("orders"));
});

await previewSteps();
await lagSteps();

await step("watch a broker die", async () => {
  await follow("Brokers", menu);
  await sees("Up", row("Broker 3"));
  await harness("kill broker-3");
  // Without any help, the page has to notice.
  await sees("Fenced", row("Broker 3"));
  await follow("Overview", menu);
  await sees("2 of 3", tile("Brokers up"));
  await seesSoon("brokers-down");
});

await outageSteps();

await step("watch the broker return", async () => {
  await visit("");
  await harness("start broker-3");
  await seesSoon("The cluster is healthy.");
  await sees("3 of 3", tile("Brokers up"));
  await visit("events?severity=warning");
  await sees("Broker 3", row("broker-fenced"));
  await visit("brokers/1");
  await button("May it stop?").click();
  await sees("Yes, if no other broker stops", dialog);
  await button("Close", dialog).click();
});

await deletedTopicStep();

await step("delete a topic only by its name", async () => {
  await visit("topics/moving?tab=configs");
  await button("Delete topic").click();
  await fill({ "Type its name to confirm": "orders" });
  await button("Delete", dialog).click();
  await sees("The name is not", dialog);
  await submit("Delete", { "Type its name to confirm": "moving" });
  await sees("1 topic");
});

await queueSteps();
await guideStep();

await step("end the sessions of a user", async () => {
  await follow("Users", menu);
  await button("End a user's sessions").click();
  await submit("End sessions", { Name: "admin" });
  await seesSoon("Log in");
});

await harness("finish");
