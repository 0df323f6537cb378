// What the console makes of a topic's schemas and configs. access.ts runs these steps.

import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import type { Locator } from "playwright-core";
import {
  button,
  createTopic,
  dialog,
  field,
  fill,
  follow,
  gatewayUrl,
  main,
  page,
  rest,
  row,
  sees,
  send,
  step,
  submit,
  tile,
  visit,
} from "./browser";

const SUBJECT = ":.eu:parcels-value";
const PARCEL = {
  type: "record",
  name: "Parcel",
  fields: [
    { name: "id", type: { type: "string", logicalType: "uuid" } },
    { name: "grams", type: ["null", "long"] },
  ],
};
const SAMPLE = '{\n  "id": "123e4567-e89b-42d3-a456-426614174000",\n  "grams": 1\n}';

async function hasText(area: Locator, wanted: string) {
  await page.waitForFunction(([element, text]) => (element as HTMLTextAreaElement).value === text, [
    await area.elementHandle(),
    wanted,
  ] as const);
}

/** The schema id of each record's value, oldest first. */
async function schemaIds() {
  const input = { path: { name: "parcels" }, body: { from: "oldest" as const } };
  const { records } = await rest("POST /v1/topics/{name}/records/search", input);
  return records.map(({ value }) => value?.schema?.id ?? null);
}

async function produceSteps() {
  await step("Produce selects the topic's schema and offers a sample", async () => {
    const configs = { "confluent.schema.validation.context.name": "eu", "retention.bytes": "2048" };
    await createTopic("parcels", { partition_count: 1, configs });
    await visit("topics/parcels?tab=schemas");
    await button("Register schema").click();
    assert.equal(await field("Subject").inputValue(), SUBJECT);
    await fill({ Schema: JSON.stringify(PARCEL) });
    await send("Check");
    await submit("Register");
    await sees(SUBJECT, main.locator("h1"));
    await visit("topics/parcels");
    await button("Produce").click();
    await hasText(field("Value"), SAMPLE);
    assert.deepEqual([await field("Key as").inputValue(), await field("Value as").inputValue()], ["text", "registry"]);
    await fill({ Value: "plain" });
    await button("Produce", dialog).click();
    await sees("cannot be read as JSON", dialog.getByRole("alert"));
    await button("Sample value", dialog).click();
    await hasText(field("Value"), SAMPLE);
  });

  await step("plain text needs a choice or a confirmation", async () => {
    await submit("Produce");
    await sees("avro", row("123e4567"));
    await button("Produce").click();
    await hasText(field("Value"), SAMPLE);
    await submit("Produce", { "Value as": "text", Value: "chosen" });
    await visit("topics/orders");
    await button("Produce").click();
    await fill({ "Value as": "json", Value: '"confirmed"', Topic: "parcels" });
    await button("Produce", dialog).click();
    await sees(`The value is plain text, but parcels has the avro schema ${SUBJECT}, version 1.`, dialog);
    assert.equal((await schemaIds()).length, 2);
    await submit("Produce anyway");
    assert.deepEqual((await schemaIds()).map(Boolean), [true, false, false]);
  });

  await step("text that is typed before the schema arrives is kept", async () => {
    const gate = new EventEmitter();
    const released = once(gate, "open");
    await page.route("**/v1/topics/parcels/schemas", (route) => released.then(() => route.continue()));
    await visit("topics/parcels");
    await button("Produce").click();
    await fill({ Value: '{"id":"typed","grams":null}' });
    const sample = page.waitForResponse(/schemas\/sample/);
    gate.emit("open");
    await (await sample).finished();
    await submit("Produce");
    await sees("avro", row("typed"));
    await page.unrouteAll();
  });

  await step("Produce with this schema has the sample too", async () => {
    await follow("Schemas", main);
    await button("Produce with this schema").click();
    await hasText(field("Value"), SAMPLE);
    await button("Cancel", dialog).click();
  });
}

async function retentionSteps() {
  await step("the list shows retention, and sets internal topics apart", async () => {
    await createTopic("prices", { partition_count: 1, configs: { "cleanup.policy": "compact" } });
    await visit("topics");
    await sees("7 d or 2 KiB", row("parcels"));
    await sees(/^\s*compacted$/, row("prices").locator("[data-title=Retention]"));
    await sees(/^4$/, row("parcels").locator("[data-title=Records]"));
    assert.equal(await row("_schemas").count(), 0);
    await field("Internal topics", main).check();
    await sees("internal", row("_schemas"));
    await follow("_schemas");
    await sees("compacted", tile("Retention"));
    await row("parcels-value").getByRole("button").first().click();
    await button("Next", dialog).waitFor();
    const changes = page.getByRole("button", { name: /^(Produce|Delete|Add partitions)/ });
    assert.deepEqual(await changes.allTextContents(), []);
    await button("Close", dialog).click();
  });

  await step("a retention that does not apply is marked", async () => {
    await visit("topics");
    await button("Create topic").click();
    await submit("Create", { Name: "rates", Partitions: "1", Cleanup: "compact", Retention: "24h" });
    await sees("retention.ms has no effect", page.locator(".toast"));
    await follow("Configs");
    await sees("no effect", row(/^retention\.ms/).locator(".badge"));
  });
}

async function failLookupsOfPalette() {
  const lookups = /\/(v1\/stats\/topics\?|registry\/subjects$)/;
  await page.route(lookups, (route) => route.fulfill({ status: 500, json: { detail: "it is broken" } }));
  await page.keyboard.press("Control+k");
  await page.keyboard.type("no such name");
  await sees("Topics could not be searched: it is broken", dialog);
  await sees("Subjects could not be searched: it is broken", dialog);
  await dialog.getByText("Searching…").waitFor({ state: "detached" });
  assert.equal(await dialog.getByText("Nothing matches.").count(), 0);
  await page.unrouteAll();
  await page.keyboard.press("Backspace");
  await sees("Nothing matches.", dialog);
  await dialog.getByRole("combobox").fill("Overview");
  await page.keyboard.press("Enter");
  await dialog.waitFor({ state: "hidden" });
}

export async function topicSteps() {
  await produceSteps();

  await step("Ctrl-K finds a subject", async () => {
    await page.keyboard.press("Control+k");
    await page.keyboard.type("EU:parc");
    await dialog.getByRole("option", { name: `${SUBJECT} Subject` }).click();
    await sees('"name": "Parcel"', main.locator("pre"));
  });

  await step("Enter in the palette waits for the matches", async () => {
    const gate = new EventEmitter();
    const released = once(gate, "open");
    await page.route("**/v1/stats/topics?*", (route) => released.then(() => route.continue()).catch(() => false));
    await page.keyboard.press("Control+k");
    await page.keyboard.type("order\n");
    await sees("Searching…", dialog);
    gate.emit("open");
    await sees(/^orders$/, main.locator("h1"));
    await page.unrouteAll();
  });

  await step("the palette does not report a failed lookup as no match", failLookupsOfPalette);

  await step("Escape keeps a typed schema", async () => {
    await visit("schemas");
    await button("Register schema").click();
    await fill({ Schema: '"string"' });
    for (let presses = 0; presses < 3; presses++) await page.keyboard.press("Escape");
    await sees("Escape keeps what you have typed.", dialog);
    assert.ok(await field("Schema").isVisible());
    assert.equal(await field("Schema").inputValue(), '"string"');
  });

  await step("Connect has the registry's URL", async () => {
    await visit("");
    await button("Connect").click();
    await sees(`schema.registry.url=${gatewayUrl}/registry`, dialog);
    await button("Close", dialog).click();
  });

  await retentionSteps();

  await step("on a phone, a record is on the first screen", async () => {
    await page.setViewportSize({ width: 360, height: 700 });
    await visit("topics/parcels");
    await sees("2 KiB", tile("Retention"));
    const box = await row("typed").boundingBox();
    assert.ok(box && box.y + box.height <= 700, JSON.stringify(box));
    assert.ok(await field("Key", main).isHidden());
    await button("More filters").click();
    await field("Key", main).waitFor();
    await visit("topics/orders?key=none");
    await field("Key", main).waitFor();
    await page.setViewportSize({ width: 1280, height: 720 });
  });
}
