// Lag, open transactions and an outage, as the pages show them. operate.ts runs these steps on three brokers.

import assert from "node:assert/strict";
import { once } from "node:events";
import { byId } from "../src/api/client";
import {
  button,
  createTopic,
  field,
  follow,
  kcat,
  main,
  page,
  produce,
  rest,
  row,
  sees,
  seesSoon,
  step,
  tile,
  visit,
} from "./browser";

const TIERED = "payments.settlements.eu-central";
const cell = (text: string | RegExp, title: string) => row(text).locator(`[data-title="${title}"]`);

async function commit(group: string, topic: string, offsets: number[]) {
  const body = { create: "consumer", offsets: offsets.map((offset, partition) => ({ topic, partition, offset })) };
  await rest("POST /v1/groups/{group_id}/reset", { ...byId(group), body });
}

/** Machines differ in their fonts. This one comes with Chromium, and is wide. */
async function assertTablesFit() {
  await page.evaluate(() => (document.body.style.fontFamily = "DejaVu Sans"));
  for (const table of await main.locator(".table").all())
    assert.equal(await table.evaluate((element) => element.scrollWidth - element.clientWidth), 0);
  await page.evaluate(() => (document.body.style.fontFamily = ""));
}

/** Also leaves the topics and groups for `outageSteps`. */
export async function lagSteps() {
  await step("deleted records are skipped, and no lag", async () => {
    const configs = {
      "remote.storage.enable": "true",
      "cleanup.policy": "delete",
      "retention.ms": "31536000000",
      "retention.bytes": "536870912000",
    };
    await createTopic(TIERED, { assignments: [[1], [3]], configs });
    await createTopic("pair", { assignments: [[1, 3]] });
    await produce(
      TIERED,
      [0, 0, 0, 0, 0, 1].map((partition) => ({ partition, value: "paid" })),
    );
    await commit("late", TIERED, [1, 0]);
    const body = { partitions: [{ partition: 0, before_offset: 4 }] };
    await rest("POST /v1/topics/{name}/records/delete", { path: { name: TIERED }, body });
    await visit("groups");
    await seesSoon(/^3 skipped\s+2$/, cell("late", "Lag"));
    await follow("late");
    await sees(/^2$/, tile("Lag"));
    await sees(/^3$/, tile("Skipped"));
    assert.deepEqual(await cell("", "Skipped").allInnerTexts(), ["3", "0"]);
  });

  await step("a group leads to the transaction that holds it back", async () => {
    const producer = kcat("-P", "-t", TIERED, "-p", "0", "-X", "transactional.id=settler");
    // It reads its input in blocks.
    producer.stdin.write(`${"x".repeat(99)}\n`.repeat(200));
    await seesSoon("from offset 5", cell("", "Open transaction"));
    await follow("from offset 5");
    await sees(`${TIERED} 0`, cell("settler", "Open in"));
    await field("Partition", main).fill("1");
    await sees("No coordinator has an open transaction here.");
    await field("Partition", main).fill("");
    await row("settler").waitFor();
    producer.stdin.end();
    assert.deepEqual(await once(producer, "exit"), [0, null]);
  });

  await step("the list of brokers fits beside the menu during a drain", async () => {
    const path = { broker_id: 2 };
    await rest("POST /v1/brokers/{broker_id}/drain", { path, body: {} });
    await visit("brokers");
    await seesSoon(/Drain of leaders.*free/, row("Broker 2"));
    await assertTablesFit();
    await rest("DELETE /v1/brokers/{broker_id}/drain", { path });
  });
}

/** Broker 3 is dead. It had the only replica of one partition, and one of the two replicas of another. */
export async function outageSteps() {
  await step("the overview counts the partitions that take no writes", async () => {
    await visit("");
    await seesSoon(/\d/, tile("Partitions online").locator(".alarming"));
    const { partitions } = await rest("GET /v1/partitions", {});
    const online = partitions.filter(({ replicas }) => replicas.length === 3 || !replicas.includes(3));
    await seesSoon(`${online.length} of ${partitions.length}`, tile("Partitions online"));
    await seesSoon(/^–$/, tile("On disk"));
    await seesSoon(/^late.*incomplete/, row("", main.getByRole("region", { name: "Groups by lag" })).first());
  });

  await step("a dead broker leads to its partitions", async () => {
    await visit("brokers/3");
    await sees("This broker sends no heartbeats.");
    assert.equal(await button("May it stop?").count(), 0);
  });

  await step("no offline partition is green", async () => {
    await follow("which of them take no writes");
    await sees("Takes no writes", row("pair"));
    await visit(`partitions?topic=${TIERED}`);
    await sees("1 of 1", row("Broker 1"));
    assert.deepEqual(await cell("", "In sync").allInnerTexts(), ["1 of 1", "Takes no writes"]);
  });

  await step("a topic marks its offline partition", async () => {
    await visit("topics/pair?tab=partitions");
    await sees("1 offline", main.locator(".heading"));
    await sees("Takes no writes", cell("", "Leader"));
  });

  await step("the tier shows no numbers for a partition without a leader", async () => {
    await visit(`tier/${TIERED}`);
    await sees("no leader responds");
    assert.deepEqual(await row("no leader").locator(".number").allInnerTexts(), Array(8).fill("–"));
    await sees(/^–$/, tile("In the bucket"));
  });

  await step("the list of topics fits beside the menu", async () => {
    await visit("topics");
    await seesSoon(/1 offline.*365 d or 500 GiB.*incomplete/, row(TIERED));
    await assertTablesFit();
  });
}

export async function deletedTopicStep() {
  await step("the page of a deleted topic offers nothing", async () => {
    await visit("topics/pair");
    await button("Produce").waitFor();
    await rest("DELETE /v1/groups/{group_id}", byId("late"));
    for (const name of [TIERED, "pair"]) await rest("DELETE /v1/topics/{name}", { path: { name } });
    await seesSoon("This topic does not exist.");
    assert.equal(await main.getByRole("button").count(), 0);
  });
}
