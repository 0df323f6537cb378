// What users have written is shown as it is: markup, 64-bit numbers, binary and large records.

import assert from "node:assert/strict";
import { byId } from "../src/api/client";
import {
  button,
  chronik,
  createTopic,
  dialog,
  download,
  field,
  fill,
  follow,
  gatewayUrl,
  harness,
  kcat,
  logIn,
  main,
  page,
  produce,
  rest,
  row,
  sees,
  seesSoon,
  step,
  submit,
  tile,
  visit,
} from "./browser";
import { recordRuleSteps } from "./record-rules";

const MARKUP = `"><img src=x><marquee>a/b?c#d%2F&amp;</marquee>`;
const MAX = 2n ** 63n - 1n;
const NUMBERS = `{"id":${MAX},"price":1.10}`;
const LARGE = JSON.stringify({ digits: "0123456789".repeat(50_000), last: true });
const value = dialog.getByRole("region", { name: "Value" });

async function seesAsText(within = main) {
  await seesSoon(MARKUP, within);
  assert.equal(await page.locator("img, marquee").count(), 0);
}

async function open(key: string) {
  await page.keyboard.press("Escape");
  await row(key).click();
}

await step("a link survives the login", async () => {
  await createTopic("samples", {
    partition_count: 1,
    configs: { "retention.ms": "-1", "message.timestamp.after.max.ms": String(MAX) },
  });
  await produce("samples", [
    {
      key: MARKUP,
      value: JSON.stringify({ [MARKUP]: MARKUP }),
      headers: [{ name: MARKUP, value: MARKUP }],
      timestamp_ms: 1000,
    },
    {
      key: "binary",
      value_base64: "/wANCg==",
      headers: [
        { name: "source", value: "a=b" },
        { name: "price", value: "\u202e001 RUE" },
      ],
      timestamp_ms: 2000,
    },
    { key: "large", value: LARGE, timestamp_ms: 3000 },
    { key: "tombstone", timestamp_ms: 4000 },
    { key: "numbers", value: NUMBERS, timestamp_ms: 2n ** 53n + 1n },
  ]);
  await page.goto(`${gatewayUrl}/#/topics/samples`);
  await logIn();
  await sees("null", row("tombstone"));
});

await step("records are exact", async () => {
  const exported = await download(button("Export"));
  assert.equal(String(exported), chronik("topic", "consume", "samples", "--output", "json"));
  await open("numbers");
  assert.equal(await value.locator("pre").textContent(), `{\n  "id": ${MAX},\n  "price": 1.10\n}`);
  await sees("9007199254740993", dialog);
  await open(MARKUP);
  await seesAsText(dialog.getByRole("region", { name: "Headers" }));
  await open("large");
  await sees("This is only the beginning.", value);
  assert.ok(String(await download(button("Download", value))) === LARGE);
  await button("Load all", dialog).click();
  await button("Tree", value).click();
  await sees("last: true", value);
  await open("binary");
  await sees("00000000 ff 00 0d 0a", value);
  await sees("\\u202e001 RUE", row("price", dialog));
  await button("Produce a copy", dialog).click();
  assert.equal(await field("Partition").inputValue(), "0");
  await fill({ Key: "copy" });
  assert.equal(await field("Partition").inputValue(), "");
  await submit("Produce");
  await open("copy");
  assert.equal((await download(button("Download", value))).toString("hex"), "ff000d0a");
  await page.keyboard.press("Escape");
});

await step("search by key, header and time", async () => {
  const finds = async (filters: Record<string, string>, keys: string[]) => {
    await fill(filters, main);
    await button("Search").click();
    await main.locator("span[aria-busy=false]").waitFor();
    assert.deepEqual(await main.locator(".key code").allTextContents(), keys);
  };
  await finds({ Key: MARKUP }, [MARKUP]);
  await finds({ Key: "", Header: "source=a=b" }, ["copy", "binary"]);
  // The browser's zone is 5:30 ahead of UTC.
  await finds({ Header: "", "Start at": "time", Time: "1970-01-01T05:30:04" }, ["tombstone", "numbers", "copy"]);
  await page.reload();
  await finds({}, ["tombstone", "numbers", "copy"]);
  await visit(`topics/samples?from=offset&offset=${encodeURIComponent(MARKUP)}`);
  await seesAsText(main.getByRole("alert"));
});

await step("an Avro record is encoded and decoded with an outside registry", async () => {
  const schema = JSON.stringify({ type: "record", name: "Order", fields: [{ name: "id", type: "long" }] });
  const registered = await fetch(
    `${process.env.CHRONIK_GATEWAY_SCHEMA_REGISTRY__URL ?? ""}/subjects/samples-value/versions`,
    {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ schema }),
    },
  );
  assert.match(await registered.text(), /"id":1\b/);
  await visit("schemas");
  await sees("schema-registry.built-in");
  await visit("topics/samples?tab=schemas");
  await sees('"name": "Order"', main.getByRole("region", { name: "samples-value" }));
  await button("Produce with this schema").click();
  await submit("Produce", { Key: "encoded", Value: `{"id":${MAX}}` });
  await open("encoded");
  await sees("avro schema 1", value);
  assert.equal(await value.locator("pre").textContent(), `{\n  "id": ${MAX}\n}`);
  await button("Hex", value).click();
  await sees("00 00 00 00 01 fe ff ff ff ff ff ff ff ff 01", value);
});

await step("a field is corrected in a copy of an Avro record", async () => {
  await button("Produce a copy", dialog).click();
  assert.equal(await field("Value").inputValue(), `{\n  "id": ${MAX}\n}`);
  await submit("Produce", { Key: "unchanged" });
  await sees(`{"id":${MAX}}`, row("unchanged"));
  await open("encoded");
  await button("Produce a copy", dialog).click();
  await button("Add header", dialog).click();
  await fill({ Key: "corrected", Value: '{"id":7}' });
});

await step("an untouched row writes no header", async () => {
  await submit("Produce");
  await sees('{"id":7}', row("corrected"));
  const search = { path: { name: "samples" }, body: { key: "corrected" } };
  const [found] = (await rest("POST /v1/topics/{name}/records/search", search)).records;
  assert.deepEqual([found?.value?.schema?.id, found?.headers], [1, []]);
});

await recordRuleSteps();

await step("configs and settings are exact", async () => {
  await visit("topics/samples");
  await follow("Configs");
  await button("Edit", row(/^retention\.bytes/)).click();
  await fill({ Value: "1.5 GiB" });
  await button("Save", dialog).click();
  await sees("from unlimited to 1.5 GiB can delete records", dialog);
  // An edit takes the warning back, so the next value gets one of its own.
  await fill({ Value: String(MAX - 1n) });
  await button("Save", dialog).click();
  await submit("Save anyway");
  await sees(String(MAX - 1n), row(/^retention\.bytes/));
  await button("Reset", row(/^retention\.bytes/)).click();
  await submit("Reset");
  await sees(/-1 ?unlimited/, row(/^retention\.bytes/));
  await visit("moves");
  await button("Limits").click();
  await submit("Save", { "Bytes per second into one broker": "9007199254740993" });
  assert.equal((await rest("GET /v1/cluster/settings", {})).reassignment_bytes_per_second, 2n ** 53n + 1n);
  await seesSoon("8 PiB/s", tile("Into one broker"));
  await button("Limits").click();
  await submit("Save", { "Bytes per second into one broker": "10MB" });
  assert.equal((await rest("GET /v1/cluster/settings", {})).reassignment_bytes_per_second, 10_000_000);
});

await step("the balancer is configured, and names of racks stay text", async () => {
  await visit("moves");
  await button("Configure").click();
  await submit("Save", { "Leader racks": "<b>east</b>, west", "Exclude more topics": "samples" });
  await sees("<b>east</b>, west");
  await row(/^samples\s*Include/)
    .getByRole("button")
    .click();
  await submit("Include");
  assert.ok(!(await rest("GET /v1/balancer", {})).excluded_topics.includes("samples"));
  await rest("PATCH /v1/balancer", { body: { leader_racks: [] } });
});

await step("ids of groups and clients stay text", async () => {
  kcat("-G", MARKUP, "-X", `client.id=${MARKUP}`, "samples").stdout.resume();
  await visit("groups");
  await seesAsText(row("Stable"));
  await follow(MARKUP);
  await follow("Members");
  await seesAsText(row("127.0.0.1"));
  await button("Reset offsets").click();
  await sees("Only a preview is possible", dialog);
  await rest("POST /v1/groups/{group_id}/reset", {
    ...byId(".."),
    body: { create: "consumer", to: "earliest", topics: [{ topic: "samples" }] },
  });
  await visit("groups");
  await follow("..");
  await button("Delete group").click();
  await submit("Delete");
  await seesSoon("1 group");
});

await step("abort a transaction", async () => {
  // kcat reads in blocks, and commits when its input ends.
  const producer = kcat(
    "-P",
    "-t",
    "samples",
    "-X",
    `transactional.id=${MARKUP}`,
    "-X",
    "transaction.timeout.ms=600000",
  );
  producer.stdin.write("uncommitted\n".repeat(1000));
  await visit("transactions");
  await seesAsText(row("Ongoing"));
  // The coordinator knows of a transaction before its first record is written.
  const search = { path: { name: "samples" }, body: { limit: 1 } };
  while (!(await rest("POST /v1/topics/{name}/records/search", search)).open_transactions?.length);
  await visit("topics/samples");
  await sees(/Partition 0: left out [\d,]+ offsets? from offset \d+ on/);
  await main.getByRole("link", { name: "open transaction" }).click();
  producer.kill("SIGKILL");
  await button("Abort").click();
  await submit("Abort");
  await row("Ongoing").waitFor({ state: "detached" });
});

await step("users, ACLs, quotas and events stay text", async () => {
  await visit("users");
  await button("Create user").click();
  await submit("Save", { Name: MARKUP, Role: "read", "Logs in with": "token" });
  await follow("ACLs", row(MARKUP));
  await button("Add ACLs").click();
  await submit("Add", { Topic: "samples", Group: MARKUP });
  await seesAsText(row("GROUP"));
  await button("Remove", row("GROUP")).click();
  await submit("Remove");
  await row("GROUP").waitFor({ state: "detached" });
  await button("Check access").click();
  await fill({ Resource: "samples", "Logs in with": "token" });
  await button("Check", dialog).click();
  await sees("Allowed", dialog);
  await visit("quotas");
  await button("Set quota").click();
  await submit("Save", { User: MARKUP, Produce: "1048576" });
  await seesAsText(row("1 MiB/s"));
  await button("Remove").click();
  await submit("Remove");
  await sees("No quotas yet.");
  await visit("users");
  await button("Edit", row(MARKUP)).click();
  await submit("Save", { Role: "operate" });
  await button("Delete", row("operate")).click();
  await submit("Delete");
  await row(MARKUP).waitFor({ state: "detached" });
  await visit("events");
  await seesAsText();
});

await harness("finish");
