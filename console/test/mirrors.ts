// A mirror from its creation to its deletion. The harness has started its source, which has three records in `orders`.

import assert from "node:assert/strict";
import {
  button,
  dialog,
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

const path = { name: "east" };
const heading = main.locator(".heading");

await step("check a source, and create a mirror", async () => {
  await page.goto(gatewayUrl);
  await logIn();
  await visit("mirrors");
  await sees("No mirrors.");
  await button("Create mirror").click();
  await fill({ Name: "east", Source: "no-port" });
  await send("Check the source");
  await sees("host:port", dialog.getByRole("alert"));
  await fill({ Source: process.env.CHRONIK_TEST_SOURCE ?? "" });
  await send("Check the source");
  await sees("Found 2 topics", dialog);
  await submit("Create");
  await follow("orders");
  await seesSoon(/^3$/, row("orders").locator('[data-title="End offset"]'));
});

await step("the mirror's page has its numbers and its settings", async () => {
  await follow("Settings");
  await sees((process.env.CHRONIK_TEST_SOURCE ?? "").replaceAll(",", ", "), tile("Source"));
  await seesSoon(/^\d{4}-/, tile("Last sync"));
  await seesSoon(/^0$/, tile("Lag"));
  await sees(/^2$/, tile("Topics"));
  await seesSoon("active", heading.locator(".good"));
});

await step("nothing is green while the source is down", async () => {
  await harness("source down");
  await visit("mirrors/east?tab=partitions");
  await seesSoon("copying", row("orders").locator(".warn"));
  await sees(/\w/, row("orders").locator("[data-title=Reason]"));
  await seesSoon("active", heading.locator(".warn"));
  await sees("≥ 0", tile("Lag"));
});

await step("the copy goes on when the source is back", async () => {
  await harness("source up");
  await seesSoon(/^5$/, row("orders").locator('[data-title="End offset"]'));
  await seesSoon("copying", row("orders").locator(".good"));
  await seesSoon("active", heading.locator(".good"));
});

await step("limit its rate", async () => {
  await button("Edit").click();
  await rest("PATCH /v1/mirrors/{name}", { path, body: { exclude_topics: ["scratch"] } });
  await submit("Save", { "Bytes per second": "1048576" });
  assert.deepEqual((await rest("GET /v1/mirrors/{name}", { path })).exclude_topics, ["scratch"]);
  await seesSoon("1 MiB/s", tile("Rate limit"));
});

await step("a switch is refused for other topics than those of its preview", async () => {
  const route = "POST /v1/mirrors/{name}/failover";
  const { plan_id } = await rest(route, { path, body: { topics: ["orders"], dry_run: true } });
  await assert.rejects(rest(route, { path, body: { plan_id } }), /changed since the preview/);
});

await step("promote one topic, after a preview of just that one", async () => {
  await button("Promote").click();
  await send("Preview");
  await sees("prices", dialog);
  await fill({ Topics: "orders" });
  await send("Preview");
  await submit("Promote");
  await seesSoon("stopped", row("orders"));
  await produce("orders", [{ value: "local" }]);
  await visit("mirrors/east");
  await sees("copying", row("prices"));
});

await step("fail over, and delete the mirror", async () => {
  await button("Fail over").click();
  await send("Preview");
  await submit("Fail over");
  await button("Delete mirror").click();
  await submit("Delete");
  await seesSoon("No mirrors.");
});

await harness("finish");
