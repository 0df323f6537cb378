// Dialogs do what they showed, although another operator changes the cluster while they are open.

import assert from "node:assert/strict";
import { button, createTopic, dialog, field, fill, page, rest, row, sees, send, step, submit, visit } from "./browser";

const path = { name: "shown" };
const alert = dialog.getByRole("alert");

async function replaceTopic() {
  await rest("DELETE /v1/topics/{name}", { path });
  await createTopic(path.name, { assignments: [[1], [1], [1], [1], [1], [1]] });
}

/** Answers a route in the browser, for states that three healthy brokers do not reach. */
async function withResponse(url: RegExp, respond: (url: string) => object, body: () => Promise<void>) {
  await page.route(url, (route) => route.fulfill({ json: respond(route.request().url()) }));
  await body();
  await page.unroute(url);
}

export async function previewSteps() {
  await changedElsewhereSteps();
  await resultSteps();
}

async function changedElsewhereSteps() {
  await step("an edit of the retention needs the value that it showed", async () => {
    await createTopic(path.name, { partition_count: 1, configs: { "retention.ms": "3600000" } });
    await visit("topics/shown?tab=configs&search=retention.ms");
    await button("Edit", row(/^retention\.ms/)).click();
    await rest("PATCH /v1/topics/{name}/configs", { path, body: { configs: { "retention.ms": "-1" } } });
    await fill({ Value: "2h" });
    await send("Save");
    await sees(/retention\.ms is now '-1'.*open it again/, alert);
  });

  await step("a later topic of the same name is not deleted", async () => {
    await button("Close", dialog).click();
    await button("Delete topic").click();
    await replaceTopic();
    await fill({ "Type its name to confirm": path.name });
    await send("Delete");
    await sees("there is no topic 'shown' with the id", alert);
    await button("Close", dialog).click();
  });

  await step("Limits and the balancer keep what was not edited", async () => {
    await visit("moves");
    await button("Limits").click();
    await rest("PATCH /v1/cluster/settings", { body: { reassignment_bytes_per_second: 50_000_000 } });
    await submit("Save", { "Moves at a time": "70" });
    const settings = await rest("GET /v1/cluster/settings", {});
    assert.deepEqual([settings.reassignment_parallel_max, settings.reassignment_bytes_per_second], [70, 50_000_000]);
    await button("Configure").click();
    await rest("PATCH /v1/balancer", { body: { mode: "heal" } });
    await submit("Save", { "Exclude more topics": "orders" });
    assert.equal((await rest("GET /v1/balancer", {})).mode, "heal");
    await rest("PATCH /v1/balancer", { body: { mode: "full" } });
  });

  await step("a rebalance shows its total", async () => {
    await button("Rebalance").click();
    await send("Preview");
    await sees(/in total\. The plan leaves \d+ excluded topics alone/, dialog);
    assert.equal(await row("shown", dialog).count(), 0);
    await field("Also move excluded topics, such as those placed by hand").check();
    await send("Preview");
    await row("shown", dialog).first().waitFor();
  });

  await step("a rebalance leaves a later topic alone", async () => {
    await replaceTopic();
    await send("Start moves");
    await sees("refused", alert);
    await button("Preview", dialog).waitFor();
    const { partitions } = await rest("GET /v1/partitions", { query: { topic: path.name } });
    assert.deepEqual(new Set(partitions.flatMap((one) => one.target ?? one.replicas)), new Set([1]));
    await rest("DELETE /v1/topics/{name}", { path });
  });
}

async function resultSteps() {
  await step("an election counts its successes, and lists its failures", async () => {
    await button("Close", dialog).click();
    const result = (partition: number, detail?: string) => ({ topic: "t", partition, problem: detail && { detail } });
    const partitions = [result(0), result(1, "t-1: broker 2 is down"), result(2, "t-2: broker 3 is down")];
    await withResponse(
      /v1\/leader-elections/,
      () => ({ partitions }),
      async () => {
        await button("Elect leaders").click();
        await send("Elect");
        await sees("Elected 1 leader. Refused 2 partitions.", alert);
        assert.equal(await row("is down", dialog).count(), 2);
      },
    );
  });

  await step("an empty later page does not say that nothing is moving", async () => {
    const move = { topic: "t", partition: 0, original: [1], target: [2], adding: [2], active: false, cause: "drain" };
    const list = (url: string) =>
      url.includes("page_token") ? { reassignments: [] } : { reassignments: [move], next_page_token: "t" };
    await button("Close", dialog).click();
    await withResponse(/v1\/reassignments/, list, async () => {
      await button("Next").click();
      await sees("This page has become empty.");
    });
  });

  await step("a finished decommission names the next step, and cannot be narrowed", async () => {
    const broker = { ...(await rest("GET /v1/brokers/{broker_id}", { path: { broker_id: 2 } })), drain: "replicas" };
    const drain = { drain: "replicas", done: true };
    await withResponse(
      /v1\/brokers\/2(\/drain)?$/,
      (url) => (url.endsWith("drain") ? drain : broker),
      async () => {
        await visit("brokers/2");
        await sees("chronik broker unregister 2");
        assert.ok(await button("Drain").isDisabled());
      },
    );
  });
}
