// A subject of the built-in registry from its first version to its deletion. access.ts runs these steps.

import assert from "node:assert/strict";
import { button, dialog, field, fill, follow, main, page, row, sees, send, step, submit, tile, visit } from "./browser";

const MARKUP = "<img src=x>";
const ID = { name: "id", type: "long" };
const order = (...fields: object[]) => JSON.stringify({ type: "record", name: "Order", doc: MARKUP, fields });

async function register(values: Record<string, string>) {
  await fill(values);
  await send("Check");
  await submit("Register");
}

async function evolve() {
  await visit("topics/orders?tab=schemas");
  await button("Register schema").click();
  await field("File").setInputFiles({ name: "a.avsc", mimeType: "", buffer: Buffer.from(`\ufeff${order(ID)}\r\n`) });
  await field("Schema").evaluate(async (area: HTMLTextAreaElement) => {
    while (!area.value) await new Promise(requestAnimationFrame);
  });
  await register({});
  await sees(`"doc": "${MARKUP}"`, main.locator("pre"));
  await button("New version").click();
  await fill({ Schema: order(ID, { name: "coupon", type: "string" }) });
  await send("Check");
  await sees("coupon", dialog.getByRole("alert").locator("li"));
  await register({ Schema: order(ID, { name: "coupon", type: "string", default: MARKUP }) });
  await sees("2", tile("Latest version"));
  await follow("Compare");
  await sees(`"default": "${MARKUP}"`, main.locator("ins"));
  assert.equal(await main.locator("del, img").count(), 0);
}

async function setLevelsAndDelete() {
  await button("Set level").click();
  await submit("Save", { Level: "FULL" });
  await sees("FULL", tile("Compatibility"));
  await visit("topics/orders?tab=schemas");
  await follow("Open in Schemas");
  await follow("Versions");
  await button("Delete", row("Version 1")).click();
  await submit("Delete");
  await button("Delete for good", row("Version 1")).click();
  await submit("Delete for good");
  await row("Version 1").waitFor({ state: "detached" });
  await button("Delete subject").click();
  await submit("Delete");
  await button("Delete subject for good").click();
  // As if another user had registered and deleted a version since the dialog opened.
  const deletion = /orders-value\?permanent=true&latestVersion=2&versionCount=1$/;
  await page.route(deletion, (route) => route.continue({ url: route.request().url().replace("=2&", "=1&") }));
  await fill({ "Type its name to confirm": "orders-value" });
  await button("Delete for good", dialog).click();
  await sees("has new versions", dialog.getByRole("alert"));
  await page.unroute(deletion);
  await submit("Delete for good");
  await sees("No schemas yet.");
  await button("Set global level").click();
  await submit("Save", { Level: "FORWARD" });
  await sees("Compatibility: FORWARD");
  await button("Register schema").click();
  await register({ Subject: "shop/payment.proto", Schema: 'syntax = "proto3"; message Payment { int64 id = 1; }' });
  await visit("schemas?search=PAYMENT");
  await sees("Protobuf", row("shop/payment.proto"));
}

export async function schemaSteps() {
  await step("a schema is checked, registered and compared", evolve);
  await step("levels are set, and schemas are deleted in two steps", setLevelsAndDelete);
}
