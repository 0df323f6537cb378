// The tools for records: formats, fields, an end, deletion, copied offsets, and records without a controller.

import assert from "node:assert/strict";
import { byId } from "../src/api/client";
import {
  button,
  createTopic,
  dialog,
  field,
  fill,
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
  tile,
  visit,
} from "./browser";

const value = dialog.getByRole("region", { name: "Value" });

async function finds(filters: Record<string, string>, keys: string[]) {
  await fill(filters, main);
  await button("Search").click();
  await shows(keys);
}

async function shows(keys: string[]) {
  await main.locator("span[aria-busy=false]").waitFor();
  assert.deepEqual(await main.locator(".key code").allTextContents(), keys);
}

await step("fields, a tree and an end narrow a search", async () => {
  await createTopic("orders", { partition_count: 1, configs: { "retention.ms": "-1" } });
  const order = (total: number, at: number) => ({
    key: `order-${at}`,
    value: JSON.stringify({ total, customer: { "home town": at % 2 ? "Köln" : "Graz" } }),
    timestamp_ms: 1_700_000_000_000 + at * 1000,
  });
  await produce("orders", [5, 50, 500, 5000].map(order));
  await page.goto(`${gatewayUrl}/#/topics/orders`);
  await logIn();
  await finds({ "Start at": "oldest", Field: "value.total>10" }, ["order-1", "order-2", "order-3"]);
  await row("order-1").click();
  await button("Tree", value).click();
  await button("customer", value).click();
  await button("Filter", value).last().click();
  await field("Field 3", main).waitFor();
  await shows(["order-1", "order-3"]);
  await finds({ Field: "", "Field 2": "", "End before": "offset", "End offset": "1" }, ["order-0"]);
  await finds({ "End before": "time", "End time": "1700000002" }, ["order-0", "order-1"]);
  assert.ok(await button("Follow").isDisabled());
  await fill({ "End time": "12345" }, main);
  await button("Search").click();
  await sees("is no time", main.getByRole("alert"));
});

await step("a group's offsets are copied", async () => {
  await rest("POST /v1/groups/{group_id}/reset", {
    ...byId("billing"),
    body: { create: "consumer", to_offset: 3, topics: [{ topic: "orders" }] },
  });
  await visit("groups/billing");
  await button("Copy offsets").click();
  await fill({ "To group": "billing-2" });
  await send("Preview");
  await submit("Copy");
  await visit("groups/billing-2");
  await sees(/^1$/, tile("Lag"));
});

await step("records are deleted as the preview has said", async () => {
  await visit("topics/orders");
  await button("Delete records").click();
  await fill({ "Before offset": "end" });
  await send("Preview");
  await sees("This deletes 4 offsets for good.", dialog);
  await produce("orders", [{ key: "later" }]);
  await submit("Delete");
  await row("later").waitFor();
  await shows(["later"]);
});

await step("keys and values have formats", async () => {
  await createTopic("clicks", { partition_count: 3 });
  await visit("topics/clicks");
  await button("Produce").click();
  await submit("Produce", { "Key as": "int64", Key: "4711", "Value as": "msgpack", Value: '{"page":"cart"}' });
  await finds({ "Keys as": "int64", Key: "4711", "Values as": "msgpack" }, ["4711"]);
  await sees('{"page":"cart"}', row("4711"));
  await finds({ "Keys as": "", Key: "", "Values as": "json", Field: "value.page" }, []);
  await sees("Left out 1 record that could not be decoded");
  await sees("Nothing found in the records that could be read.");
});

await step("partitions are filtered", async () => {
  await visit("partitions");
  await row("clicks").first().waitFor();
  assert.equal(await row("").count(), 4);
  await fill({ "Exact topic": "orders", Broker: "1" }, main);
  await row("clicks").first().waitFor({ state: "detached" });
  assert.equal(await row("").count(), 1);
});

await step("records need no controller", async () => {
  await visit("topics");
  await harness("kill controller-1");
  await page.reload();
  await seesSoon("No controller answers.");
  await follow("orders");
  await row("later").waitFor();
  await harness("start controller-1");
});

await harness("finish");
