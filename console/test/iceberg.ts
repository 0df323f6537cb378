// The pages of Iceberg tables. Groups with committed offsets stand for the tables, as chronik-iceberg leaves them.

import assert from "node:assert/strict";
import { byId } from "../src/api/client";
import {
  createTopic,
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
  step,
  tile,
  visit,
} from "./browser";

async function commit(group: string, offsets: number[]) {
  const body = {
    create: "consumer",
    offsets: offsets.map((offset, partition) => ({ topic: "orders", partition, offset })),
  };
  await rest("POST /v1/groups/{group_id}/reset", { ...byId(group), body });
}

const lags = () => row("").locator("[data-title=Lag]");

await step("without Iceberg tables, the page says how to get them", async () => {
  await page.goto(gatewayUrl);
  await logIn();
  await follow("Iceberg", page.locator("aside"));
  await sees("chronik iceberg --config FILE");
});

await step("each Iceberg table is listed with its topic and lag, and no other group", async () => {
  await createTopic("orders", { partition_count: 2 });
  await produce(
    "orders",
    [0, 0, 0, 1, 1, 1, 1, 1].map((partition) => ({ partition, value: "an order" })),
  );
  await commit("billing", [0, 0]);
  await commit("copy-of-chronik-iceberg.lake.orders", [0, 0]);
  await commit("chronik-iceberg.lake.orders", [2, 1]);
  await seesSoon(/^5$/, lags());
  assert.deepEqual(await row("").locator("td").allInnerTexts(), ["lake.orders", "orders", "5"]);
});

await step("a topic names its Iceberg table", async () => {
  await follow("orders");
  await sees("is written to the Iceberg table lake.orders, which is 5 offsets behind.");
  assert.equal(await main.getByText("is written to the Iceberg table").count(), 1);
});

await step("an Iceberg table shows the lag of each partition", async () => {
  await follow("lake.orders");
  await sees(/^5$/, tile("Lag"));
  assert.deepEqual(await lags().allInnerTexts(), ["1", "4"]);
  await commit("chronik-iceberg.lake.orders", [3, 3]);
  await seesSoon(/^2$/, tile("Lag"));
  assert.deepEqual(await lags().allInnerTexts(), ["0", "2"]);
});

await step("a table that retention has overtaken does not look complete", async () => {
  const body = { partitions: [{ partition: 1, before_offset: 5 }] };
  await rest("POST /v1/topics/{name}/records/delete", { path: { name: "orders" }, body });
  await seesSoon(/^2$/, tile("Skipped"));
  await visit("iceberg");
  await seesSoon(/^2 skipped\s+0$/, lags());
});

await step("an unknown Iceberg table is an error", async () => {
  await visit("iceberg/lake.missing");
  await sees("chronik-iceberg.lake.missing", main.getByRole("alert"));
});

await harness("finish");
