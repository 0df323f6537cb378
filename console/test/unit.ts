// What needs no browser: exact JSON, bytes, formats, the steps of a search, and the texts of schemas.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Api, ApiError, byId, call, urlOf } from "../src/api/client";
import { indent, parse, stringify, treeOf } from "../src/api/json";
import { replicaText, summaryText } from "../src/catch-up";
import { canDelete, meaning, parseByteRate, plainValue } from "../src/config-values";
import { bytes, count, parseIds, parseInteger, preciseTime, rate, visible } from "../src/format";
import { draftOf, encode } from "../src/records/bytes";
import { exportMatches, summaryOf } from "../src/records/export";
import { conditionOf } from "../src/records/fields";
import { RECORDS_MAX, Search } from "../src/records/search";
import { diff, withContext } from "../src/registry/diff";
import { linesOf, parseReferences, typeOf } from "../src/registry/text";
import { parseTime } from "../src/time";

const indented = (json: string) =>
  indent(json)
    ?.map((token) => token.text)
    .join("");

void test("64-bit integers are read and written exactly", () => {
  const json = '[9007199254740991,9007199254740993,-9223372036854775808,0.1234567890123456,"\\" 9007199254740993"]';
  const values = [2 ** 53 - 1, 2n ** 53n + 1n, -(2n ** 63n), 0.1234567890123456, '" 9007199254740993'];
  assert.deepEqual(parse(json), values);
  assert.equal(stringify(values), json);
  assert.equal(count(2n ** 63n - 1n), "9,223,372,036,854,775,807");
  for (const text of ["", "1.5", "1e3", "0x10", "9223372036854775808"])
    assert.throws(() => parseInteger(text), /64-bit/);
});

void test("lists take ranges, and rates take units", () => {
  assert.deepEqual(["", "0-2", "7 1 - 2,4"].map(parseIds), [[], [0, 1, 2], [7, 1, 2, 4]]);
  for (const text of ["2-0", "-1", "0-", "x", "0-999999999"]) assert.throws(() => parseIds(text), /such as 0-2/, text);
  assert.deepEqual(["10MB", "1.5 KiB/s", "9007199254740993"].map(parseByteRate), [10_000_000n, 1536n, 2n ** 53n + 1n]);
  assert.throws(() => parseByteRate("10M"), /such as 10MB/);
});

void test("indenting changes only white space", () => {
  assert.equal(indented('{"2":1.10,"1":[],"1":1E400}'), '{\n  "2": 1.10,\n  "1": [],\n  "1": 1E400\n}');
  assert.equal(indented('{"cut": 1'), undefined);
  assert.ok(Number(indented("[".repeat(8000) + "]".repeat(8000))?.length) < 2_000_000);
});

void test("seeded JSON is treated as the platform treats it", () => {
  let seed = 1;
  const below = (limit: number) => (seed = (seed * 48271) % 2147483647) % limit;
  const some = <T>(make: () => T) => Array.from({ length: below(5) }, make);
  const pieces = ['"', "\\", "{", "]", ",", ":", " ", "\n", "\u2028", "😀", "12345678901234567890"];
  const text = () => some(() => pieces[below(pieces.length)]).join("");
  const value = (depth: number): unknown => {
    const inner = () => value(depth - 1);
    const kinds = [
      text,
      () => below(1000) / -7 - 1,
      () => null,
      () => some(inner),
      () => Object.fromEntries(some(() => [text(), inner()] as const)),
    ];
    return kinds[below(depth ? 5 : 3)]?.();
  };
  for (let round = 0; round < 3000; round++) {
    const original = value(4);
    assert.deepEqual(parse(stringify(original)), original);
    assert.equal(indented(stringify(original)), JSON.stringify(original, null, 2));
  }
});

void test("unknown is not zero, and a timestamp need not be a date", () => {
  assert.deepEqual([count(null), rate(undefined), bytes(0), bytes(1536)], ["–", "–", "0 B", "1.5 KiB"]);
  assert.equal(preciseTime(2n ** 63n - 1n), "9223372036854775807");
});

void test("a copy has the bytes of its original", () => {
  const copy = (part: object) => encode("It", draftOf({ size_bytes: 3, truncated: false, ...part }));
  assert.deepEqual(copy({ text: "a\r\n" }), { base64: btoa("a\r\n") });
  assert.deepEqual(copy({ base64: "AP+A" }), { base64: "AP+A" });
  assert.deepEqual(encode("It", draftOf(null)), {});
  assert.throws(() => encode("It", { format: "hex", text: "abc" }), /pairs of hex digits/);
});

void test("a name cannot lead to another route", async () => {
  assert.equal(urlOf("DELETE /v1/users/{name}", { path: { name: "../a?b#$&" } }), "v1/users/..%2Fa%3Fb%23%24%26");
  assert.equal(urlOf("GET /v1/groups/{group_id}", byId("")), "v1/groups/-?id=");
  await assert.rejects(call("DELETE /v1/users/{name}", { path: { name: ".." } }), /cannot hold/);
});

/** Searches a log that ends at offset 1000 and then grows, seven records a step. `before` runs before each step. */
function searchOf(before: (step: number, search: Search) => void): Search {
  let steps = 0;
  const step = ({ cursor, follow, limit }: Api["RecordSearch"]) => {
    before(++steps, search);
    const [first, length, direction] = [Number(cursor ?? 999), Math.min(7, Number(limit)), follow ? 1 : -1];
    const records = Array.from({ length }, (_, at) => ({ offset: first + at * direction }) as Api["FoundRecord"]);
    const cursors = { cursor: String(first + length * direction), follow_cursor: cursor ? null : "1000" };
    return Promise.resolve({
      records,
      ...cursors,
      done: false,
      scanned_records: length,
      scanned_bytes: 0,
      remaining_offsets: 0,
      problems: [],
    });
  };
  const search = new Search(() => ({ from: "newest" }), step, 0);
  return search;
}

function assertDescends(search: Search, first: number, length: number) {
  assert.deepEqual(
    search.value.records.map((record) => record.offset),
    Array.from({ length }, (_, at) => first - at),
  );
}

void test("a search fills its page across a stop and a failure", async () => {
  const search = searchOf((step, search) => {
    if (step === 2) search.stop();
    if (step === 4) throw new ApiError("busy", 503);
  });
  await search.run("searching");
  assertDescends(search, 999, 7);
  await search.run("searching");
  assertDescends(search, 999, 57);
});

void test("following keeps the newest records, without a gap", async () => {
  const search = searchOf((step, search) => {
    if (step === 102) search.stop();
  });
  await search.run("following");
  assertDescends(search, 1699, RECORDS_MAX);
  assert.equal(search.value.hasMore, false);
});

void test("a search gives up with the server's reason", async () => {
  for (const status of [403, 503]) {
    const search = searchOf(() => {
      throw new ApiError("the reason", status);
    });
    await search.run("searching");
    assert.deepEqual([search.value.error, search.value.activity], ["the reason", undefined]);
  }
});

void test("a search adds up what its steps have left out", async () => {
  const open = (partition: number) => ({ partition, start_offset: 10, waiting_offsets: 500 });
  const responses: Partial<Api["FoundRecords"]>[] = [
    { open_transactions: [open(0)], undecoded_records: 2, undecoded_cause: "no schema" },
    { open_transactions: [open(1)], undecoded_records: 3, done: true },
    { records: [{ partition: 0, offset: 10 } as Api["FoundRecord"]] },
    { scanned_records: 0 },
  ];
  const ends: unknown[] = [];
  const waiting: number[][] = [];
  const step = ({ end_offset }: Api["RecordSearch"]) => {
    ends.push(end_offset);
    waiting.push(search.value.openTransactions.map((one) => one.partition));
    if (responses.length === 0) search.stop();
    const counts = { scanned_records: 5, scanned_bytes: 0, remaining_offsets: 0 };
    return Promise.resolve({ records: [], problems: [], cursor: "next", done: false, ...counts, ...responses.shift() });
  };
  const search: Search = new Search(() => ({ from: "oldest", end_offset: 2000 }), step, 0);
  await search.run("searching");
  assert.deepEqual([ends, search.value.undecoded, search.value.undecodedCause], [[2000, undefined], 5, "no schema"]);
  await search.run("following");
  assert.deepEqual(waiting, [[], [0], [0, 1], [1], []]);
});

void test("an export outlasts a failure, says what it lacks, and gives up without a file", async () => {
  const record = { partition: 0, offset: 1, headers: [], header_count: 0, compression: "none", transactional: false };
  const open = { partition: 0, start_offset: 10, waiting_offsets: 1000 };
  const run = (responses: Partial<Api["FoundRecords"]>[]) => {
    const counts = { scanned_records: 0, scanned_bytes: 0, remaining_offsets: 0 };
    const stuck = { problems: [{ partition: 1, detail: "it has no leader", retried: true }] };
    const step = () =>
      Promise.resolve({
        records: [],
        problems: [],
        cursor: "a",
        done: false,
        ...counts,
        ...(responses.shift() ?? stuck),
      });
    const { signal } = new AbortController();
    return exportMatches({ from: "newest" }, step, { signal, onProgress: () => undefined, pauseMs: 0 });
  };
  const { file, totals } = await run([
    { records: [record], open_transactions: [open], undecoded_records: 2 },
    { problems: [{ partition: 1, detail: "it has no leader", retried: true }] },
    { records: [record], undecoded_records: 3, done: true },
  ]);
  assert.equal((await file.text()).split("\n").length, 3);
  assert.equal(
    summaryOf(totals),
    "Exported 2 records. Left out: 1,000 offsets behind open transactions, 5 records that could not be decoded.",
  );
  await assert.rejects(run([{ records: [record] }]), /Partition 1: it has no leader/);
});

/** Exports with a server whose response to the nth request is `respond(n)`: an error, or whether the search is done. */
function exportFrom(respond: (n: number) => ApiError | boolean) {
  let n = 0;
  const empty = { records: [], problems: [], scanned_records: 0, scanned_bytes: 0, remaining_offsets: 0 };
  const step = () => {
    const done = respond(++n);
    return done instanceof ApiError ? Promise.reject(done) : Promise.resolve({ ...empty, cursor: String(n), done });
  };
  const { signal } = new AbortController();
  return exportMatches({ from: "oldest" }, step, { signal, onProgress: () => undefined, pauseMs: 0 });
}

void test("an export waits for a quota, but not without end", async () => {
  const [overQuota, busy] = [new ApiError("a quota is used up", 429), new ApiError("busy", 503)];
  await exportFrom((n) => (n < 300 ? overQuota : n > 300 || busy));
  await assert.rejects(
    exportFrom((n) => n > 300 || overQuota),
    overQuota,
  );
});

void test("an export has at most 1 GiB", async (t) => {
  t.mock.getter(Blob.prototype, "size", () => 1 << 20);
  await exportFrom((n) => n === 1024);
  await assert.rejects(
    exportFrom((n) => n === 1025),
    /the matches have more than 1 GiB; use chronik topic consume/,
  );
});

void test("a copy is edited as JSON only if the gateway would encode it as the original was", () => {
  const formatOf = (format: string, head: string) =>
    draftOf({
      base64: btoa(head),
      size_bytes: 6,
      truncated: false,
      schema: { id: 7, format, json: "{}", truncated: false },
    }).format;
  assert.equal(formatOf("avro", "\0\0\0\0\x07\x02"), "registry");
  assert.equal(formatOf("protobuf", "\0\0\0\0\x07\0"), "registry");
  assert.equal(formatOf("protobuf", "\0\0\0\0\x07\x02"), "hex");
  assert.equal(formatOf("avro", "\x02"), "hex");
});

void test("a tree keeps numbers and repeated keys, and its leaves become conditions", () => {
  const items = [
    { name: undefined, text: "1.10" },
    { name: undefined, text: "{}", children: [] },
  ];
  assert.deepEqual(treeOf('{"a":[1.10,{}],"a":":"}')?.children, [
    { name: "a", text: "[]", children: items },
    { name: "a", text: '":"' },
  ]);
  assert.equal(conditionOf(["value", "a.b", "0"], '"7"'), 'value."a.b".0="7"');
  assert.equal(conditionOf(["value", "*"], "7"), undefined);
});

void test("bidi controls cannot reorder text", () => {
  assert.equal(visible("\u202e001 RUE \u2067\u061c שלום"), "\\u202e001 RUE \\u2067\\u061c שלום");
  assert.equal(draftOf({ text: "\u202e", size_bytes: 3, truncated: false }).text, "e2 80 ae");
});

void test("times are understood as people type them, or refused", () => {
  const now = Date.UTC(2026, 11, 30, 6);
  const seconds = String(now / 1000);
  const forms = ["now", seconds, `${seconds}000`, `${seconds}000000000`, "2026-12-30T06:00Z", "2026-12-30 7:00+0100"];
  for (const text of forms) assert.equal(parseTime(text, now), now, text);
  for (const text of ["1h30m", "-90m", "1.5 hours ago"]) assert.equal(parseTime(text, now), now - 5_400_000, text);
  for (const text of ["2026-12-30", "20261230"]) assert.equal(parseTime(text), new Date(2026, 11, 30).getTime());
  assert.equal(parseTime(preciseTime(now + 7)), now + 7);
  for (const text of ["", "15", "1h30", "3 months", "2026-02-30", "12/30/2026", "1969-01-01", "2026-12-30 25:00"])
    assert.throws(() => parseTime(text), /is no (time|date)/, text);
});

void test("a comparison of seeded texts gives both back, with the fewest changes", () => {
  let seed = 1;
  const below = (limit: number) => (seed = (seed * 48271) % 2147483647) % limit;
  const some = () => Array.from({ length: below(7) }, () => String(below(3)));
  const common = (a: string[], b: string[]): number => {
    if (!a.length || !b.length) return 0;
    return a[0] === b[0] ? 1 + common(a.slice(1), b.slice(1)) : Math.max(common(a.slice(1), b), common(a, b.slice(1)));
  };
  for (let round = 0; round < 2000; round++) {
    const [before, after] = [some(), some()];
    const runs = diff(before, after);
    const only = (...kinds: string[]) => runs.flatMap(({ kind, lines }) => (kinds.includes(kind) ? lines : []));
    assert.deepEqual([only("same", "removed"), only("same", "added")], [before, after]);
    assert.equal(only("same").length, common(before, after));
  }
});

void test("a comparison ignores layout, and stays short for long texts", () => {
  assert.deepEqual(diff(linesOf('\ufeff{"a":\r\n1}'), linesOf('{"a":1,"b":2}')), [
    { kind: "same", lines: ["{", '  "a": 1,'] },
    { kind: "added", lines: ['  "b": 2'] },
    { kind: "same", lines: ["}"] },
  ]);
  const long = Array.from({ length: 100_000 }, (_, at) => String(at));
  const sizes = (after: string[]) =>
    withContext(diff(long, after))
      .map(({ kind, lines }) => `${lines.length} ${kind}`)
      .join();
  assert.equal(sizes(long.with(50_000, "x")), "49995 hidden,5 same,1 removed,1 added,5 same,49994 hidden");
  assert.equal(sizes(long.toReversed()), "100000 removed,100000 added");
});

void test("a schema's type and references are read from the form", () => {
  const texts = ['"string"', '{"type":"record","fields":[]}', '{"cut', ' {"type":"object"}', '{"$schema":""}', "// a"];
  assert.deepEqual(texts.map(typeOf), ["AVRO", "AVRO", "AVRO", "JSON", "JSON", "PROTOBUF"]);
  assert.deepEqual(parseReferences("\n https://a/b.json = c:d e:2 \r\n"), [
    { name: "https://a/b.json", subject: "c:d e", version: 2 },
  ]);
  assert.throws(() => parseReferences("a=b"), /name=subject:version/);
});

void test("configs take units, and a change that can delete records is recognized", () => {
  const times = ["30", "30d", "1h 30 min", "Unlimited", "-2"].map((text) => plainValue("retention.ms", text));
  assert.deepEqual(times, ["30", "2592000000", "5400000", "-1", "-2"]);
  assert.equal(plainValue("segment.bytes", "1gb"), "1000000000");
  for (const text of ["", "1M", "1h30", "1,5h", "-1d", "1GB", "1constructor", "99999999999w"]) {
    assert.throws(() => plainValue("retention.ms", text), /such as 30s/, text);
  }
  assert.equal(meaning("retention.ms", "30"), "30 ms");
  const deletes = ["30", "604800000", "-1"].map((wanted) => canDelete("retention.ms", "604800000", wanted));
  assert.deepEqual(deletes, [true, false, false]);
  assert.equal(canDelete("min.compaction.lag.ms", "60000", "0"), true);
  assert.equal(canDelete("min.compaction.lag.ms", "60000", "0", "delete"), false);
  const byPolicy = ["compact", "compact,delete"].map((policy) => canDelete("retention.ms", "60000", "30", policy));
  assert.deepEqual(byPolicy, [false, true]);
  assert.equal(canDelete("cleanup.policy", "compact", "delete", "compact"), true);
  assert.equal(canDelete("cleanup.policy", "compact", "compact,delete"), true);
  assert.equal(canDelete("cleanup.policy", "compact,delete", "compact"), false);
  const lifts = ["", "audit", "bill,audit", "audit, billing,new"].map((wanted) =>
    canDelete("retention.hold.groups", "billing,audit", wanted),
  );
  assert.deepEqual(lifts, [true, true, true, false]);
  assert.equal(canDelete("retention.hold.groups", "", "billing"), false);
  assert.deepEqual(
    ["99", "101"].map((wanted) => canDelete("retention.hold.bytes", "100", wanted)),
    [true, false],
  );
});

void test("a replica that is behind has a time only if its gap closes", () => {
  const replica = { broker_id: 3, method: "copy", state: "waiting", remaining_bytes: 2048 } as const;
  assert.equal(replicaText(replica), "Broker 3 (copy): 2 KiB left, waiting for other replicas");
  const closing = { ...replica, method: "entries", state: "catching-up", time_left_ms: 200 } as const;
  assert.equal(replicaText(closing), "Broker 3: 2 KiB left, about 1 s");
  const full = { ...replica, state: "no-room", lacking_bytes: 9 } as const;
  assert.equal(replicaText(full), "Broker 3 (copy): 2 KiB left, the disk lacks 9 B");
  const summary = { ...closing, replica_count: 2, unknown_count: 1 };
  assert.equal(summaryText(summary), "2 replicas behind: at least 2 KiB left, at least 1 s");
  assert.equal(summaryText({ ...summary, unknown_count: 2 }), "2 replicas behind: no progress reported");
});
