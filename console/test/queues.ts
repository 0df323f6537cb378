// A share group's dead-letter topic and delays. The letters of real consumers are in tests/tests/it/records/resend.rs.

import assert from "node:assert/strict";
import type { Route } from "playwright-core";
import { byId } from "../src/api/client";
import {
  button,
  createTopic,
  dialog,
  field,
  fill,
  main,
  page,
  produce,
  rest,
  row,
  sees,
  send,
  step,
  submit,
  tile,
  visit,
} from "./browser";

function letter(group: string, offset: number, value?: string) {
  const headers = Object.entries({
    topic: "jobs",
    partition: "0",
    offset: String(offset),
    group,
    message: `reason ${offset}: com.example.workers.UnsupportedFormatOfTheJobsAttachmentException`,
  });
  return {
    key: value && "123e4567-e89b-12d3-a456-426614174000",
    value,
    headers: headers.map(([name, value]) => ({ name: `__dlq.errors.${name}`, value })),
  };
}

export async function queueSteps() {
  await step("give a share group a dead-letter topic and a pause", async () => {
    await createTopic("jobs");
    await createTopic("dlq.jobs", { partition_count: 1, configs: { "errors.deadletterqueue.group.enable": "true" } });
    await produce("jobs", [{ value: "paint" }]);
    const body = { create: "share", to: "earliest", topics: [{ topic: "jobs" }] };
    await rest("POST /v1/groups/{group_id}/reset", { ...byId("workers"), body });
    await visit("groups/workers");
    await sees("none", tile("Dead-letter topic"));
    assert.ok(await button("Send dead letters back").isDisabled());
    await button("Edit").click();
    await fill({ "Dead-letter topic": "dlq.jobs", "First pause": "30" });
    await button("Save", dialog).click();
    await sees("with its unit", dialog.getByRole("alert"));
    await fill({ "Dead-letter topic": "failed", "First pause": "5s" });
    await send("Save");
    await sees("does not begin with 'dlq.'", dialog.getByRole("alert"));
    await submit("Save", { "Dead-letter topic": "dlq.jobs" });
    await sees("dlq.jobs", tile("Dead-letter topic"));
    const { configs } = await rest("GET /v1/groups/{group_id}/configs", byId("workers"));
    const own = configs.filter(({ source }) => source === "group").map(({ value }) => value);
    assert.deepEqual(own, ["dlq.jobs", "5000"]);
    await button("Edit").click();
    assert.equal(await field("First pause").inputValue(), "5s");
  });

  await step("preview dead letters", async () => {
    await button("Cancel", dialog).click();
    const letters = [letter("workers", 0), letter("others", 0), letter("workers", 7, "sand"), letter("workers", 8)];
    await produce("dlq.jobs", letters);
    await button("Send dead letters back").click();
    await send("Preview");
    await sees("Every group that reads jobs gets these records again.", dialog);
    await sees("the record is gone, and the letter has no copy", row("offset 8", dialog));
  });

  await step("send dead letters back once", async () => {
    await submit("Send 2 back and skip 1");
    await sees("Sent 2 records back. Skipped 1 letter.", page.getByRole("status"));
    await button("Send dead letters back").click();
    await button("Preview", dialog).click();
    await sees("There is nothing to send.", dialog);
    await button("Close", dialog).click();
    await visit("topics/jobs");
    await row("sand").waitFor();
    assert.deepEqual([await row("paint").count(), await row("").count()], [2, 3]);
  });
  await deadLetterTopicSteps();
}

async function deadLetterTopicSteps() {
  await step("a dead-letter topic shows reasons and progress, and fits the window", async () => {
    await visit("topics/dlq.jobs");
    await sees(/sent or skipped.*reason 7/, row("sand").locator(".letter"));
    await sees("waiting", row("others"));
    const overflow = await main.locator(".table").evaluate((table) => table.scrollWidth - table.clientWidth);
    assert.deepEqual([page.viewportSize()?.width, overflow], [1280, 0]);
  });

  await step("the letters of all groups go back, although a response is lost", async () => {
    await row("sand").getByRole("button").click();
    const name = dialog.getByText("__dlq.errors.partition");
    assert.equal(await name.evaluate((element) => element.getClientRects().length), 1);
    await button("Close", dialog).click();
    await button("Send dead letters back").click();
    await send("Preview");
    await sees("Every group that reads jobs gets these records again.", dialog);
    const loseResponse = (route: Route) => route.fetch().then(() => route.abort());
    await page.route("**/records/dead-letters", loseResponse, { times: 1 });
    await button("Send back", dialog).click();
    await sees("It is unknown whether the request was carried out.", dialog.getByRole("alert"));
    await submit("Send back");
    await sees("An earlier attempt had already sent 1 letter.", page.getByRole("status"));
    await sees("sent or skipped", row("others"));
    await visit("topics/jobs");
    await row("paint").nth(2).waitFor();
    assert.equal(await row("").count(), 4);
  });
}
