// A share group's dead-letter topic and delays. The letters of real consumers are in tests/tests/it/records/resend.rs.

import assert from "node:assert/strict";
import { byId } from "../src/api/client";
import {
  button,
  createTopic,
  dialog,
  field,
  fill,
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
    message: `reason ${offset}`,
  });
  return { value, headers: headers.map(([name, value]) => ({ name: `__dlq.errors.${name}`, value })) };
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
    await send("Send back");
    await sees("Sent 2 records back, and skipped 1 letter.", dialog.getByRole("alert"));
    await button("Preview", dialog).click();
    await sees("There is nothing to send.", dialog);
    await button("Close", dialog).click();
    await visit("topics/jobs");
    await row("sand").waitFor();
    assert.deepEqual([await row("paint").count(), await row("").count()], [2, 3]);
  });

  await step("a dead-letter topic shows reasons, and sends the letters of all groups back", async () => {
    await visit("topics/dlq.jobs");
    await sees("reason 7", row("sand").locator("[data-title=Reason]"));
    await row("sand").getByRole("button").click();
    const name = dialog.getByText("__dlq.errors.partition");
    assert.equal(await name.evaluate((element) => element.getClientRects().length), 1);
    await button("Close", dialog).click();
    await button("Send dead letters back").click();
    await send("Preview");
    await sees("Every group that reads jobs gets these records again.", dialog);
    await submit("Send back");
    await visit("topics/jobs");
    await row("paint").nth(2).waitFor();
    assert.equal(await row("").count(), 4);
  });
}
