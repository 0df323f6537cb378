// Exports, tombstones and deletions of records. fidelity.ts runs these steps.

import assert from "node:assert/strict";
import {
  button,
  createTopic,
  dialog,
  download,
  field,
  fill,
  follow,
  harness,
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
  visit,
} from "./browser";

const toast = page.getByRole("status");

async function createParcels() {
  await createTopic("parcels", { partition_count: 2, configs: { "cleanup.policy": "compact,delete" } });
  const parcel = (_: unknown, at: number) => ({ partition: 0, key: `p${at}`, value: at % 2 ? "late" : "on time" });
  await produce("parcels", [...Array.from({ length: 1200 }, parcel), { partition: 1, key: "p0", value: "lost" }]);
}

export async function recordRuleSteps() {
  await step("a search outlasts another tab, and its export has every match", async () => {
    await createParcels();
    await visit("topics/parcels");
    await fill({ Contains: "late" }, main);
    await button("Search").click();
    await follow("Partitions", main.getByRole("navigation", { name: "Views" }));
    await follow("Records");
    assert.equal(await field("Contains", main).inputValue(), "late");
    await sees("50 records");
    const lines = String(await download(button("Export")))
      .trimEnd()
      .split("\n");
    assert.deepEqual(
      lines.map((line) => (JSON.parse(line) as { offset: number }).offset),
      Array.from({ length: 600 }, (_, at) => 2 * at + 1),
    );
    await sees("Exported 600 records.", toast);
  });

  await step("a tombstone follows its key", async () => {
    await button("Produce").click();
    await submit("Produce", { Key: "p0", "Value as": "null" });
    await sees("Written to parcels-0 at offset 1200 and parcels-1 at offset 1.", toast);
  });

  await step("a deletion spares a new topic of the same name", async () => {
    await button("Delete records").click();
    await fill({ "Before offset": "10" });
    await send("Preview");
    await sees("This deletes 12 offsets for good.", dialog);
    await rest("DELETE /v1/topics/{name}", { path: { name: "parcels" } });
    await harness("spread");
    await createParcels();
    await send("Delete");
    await sees("it was deleted and created again", dialog.getByRole("alert"));
  });

  await step("deleted records are in the history", async () => {
    await fill({ "Before offset": "5" });
    await send("Preview");
    await submit("Delete");
    await visit("topics/parcels?tab=history");
    await seesSoon("the records at 6 offsets of topic 'parcels' were deleted", row("records-deleted"));
    await row("records-deleted").scrollIntoViewIfNeeded();
  });
}
