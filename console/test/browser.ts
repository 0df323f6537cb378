// Chromium at the console of the secured cluster that tests/tests/it/console.rs has started.
//
// Invariant: a step fails on any script error, violation of the content policy, or request to another server.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { chromium, type Locator, type Response } from "playwright-core";
import { type ResponseBody, type Input, type Route, urlOf } from "../src/api/client";
import { parse, stringify } from "../src/api/json";

const DEADLINE_MS = 90_000;

export const [gatewayUrl = "", controllerUrl = "", folder = "", program = ""] = process.argv.slice(3);
/** The identity provider, if the test has one. */
export const issuer = process.env.CHRONIK_TEST_ISSUER ?? "";
/** A folder for a picture of each step's end. */
const screenshots = process.env.CHRONIK_TEST_SCREENSHOTS;
const adminPassword = readFileSync(`${folder}/admin.password`, "utf8").trim();

const browser = await chromium.launch({
  executablePath: process.env.CHRONIK_CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"]).toString().trim(),
  args: [
    "--disable-gpu",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
  ],
});
// Chromium has no flag for a CA file.
export const context = await browser.newContext({
  ignoreHTTPSErrors: true,
  locale: "en-US",
  timezoneId: "Asia/Kolkata",
});
context.setDefaultTimeout(DEADLINE_MS);
export const page = await context.newPage();
export const main = page.locator("main");
export const dialog = page.locator("dialog");

const faults: string[] = [];
page.on("pageerror", (error) => faults.push(String(error.stack)));
page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()));
page.on(
  "request",
  (request) =>
    [gatewayUrl, controllerUrl, issuer].includes(new URL(request.url()).origin) || faults.push(request.url()),
);

export async function step(name: string, body: () => Promise<void>) {
  const started = Date.now();
  try {
    await body();
    assert.deepEqual(faults, []);
    if (screenshots) await page.screenshot({ path: `${screenshots}/${name.replace(/\W+/g, "-")}.png` });
    console.error(`ok: ${name} (${Date.now() - started} ms)`);
  } catch (error) {
    await page.screenshot({ path: `${folder}/failure.png` });
    // The harness shows only the last lines.
    console.error(error, faults);
    console.error(`FAILED: ${name}:`, JSON.stringify([String(error), await page.locator("body").innerText()]));
    process.exit(1);
  }
}

/** Has the harness do something to the cluster, and waits for it. */
export async function harness(order: "spread" | `${"kill" | "start" | "restore" | "source"} ${string}` | "finish") {
  if (order === "finish") await browser.close();
  console.log(order);
  if (order === "finish") process.exit(0);
  await once(process.stdin, "data");
}

/** A request of the administrator, beside the browser. */
export async function rest<R extends Route>(
  route: R,
  input: Input<R>,
  end = Date.now() + DEADLINE_MS,
): Promise<ResponseBody<R>> {
  const response = await fetch(`${gatewayUrl}/${urlOf(route, input)}`, {
    method: route.split(" ")[0],
    headers: {
      Authorization: `Basic ${btoa(`admin:${adminPassword}`)}`,
      "Content-Type": "application/json",
      Connection: "close",
    },
    body: "body" in input ? stringify(input.body) : null,
  });
  const text = await response.text();
  if (response.status === 503 && Date.now() < end) return rest(route, input, end);
  assert.ok(response.ok, `${route}: ${text}`);
  return parse(text || "null") as ResponseBody<R>;
}

export async function createTopic(
  name: string,
  more: Partial<Input<"POST /v1/topics">["body"]> = { partition_count: 1 },
) {
  await rest("POST /v1/topics", { body: { name, timeout_ms: 60_000, ...more } });
  await harness("spread");
}

export async function produce(name: string, records: Input<"POST /v1/topics/{name}/records">["body"]["records"]) {
  const { results } = await rest("POST /v1/topics/{name}/records", {
    path: { name },
    body: { records, timeout_ms: 60_000, key_format: "text", value_format: "text" },
  });
  assert.deepEqual(
    results.filter((result) => result.outcome !== "written"),
    [],
  );
}

export function chronik(...args: string[]): string {
  return execFileSync(program, [...args, "--profile", `${folder}/profile.toml`], { encoding: "utf8" });
}

export function kcat(...args: string[]) {
  const child = spawn("kcat", ["-q", "-F", `${folder}/kcat.conf`, ...args], { stdio: ["pipe", "pipe", "inherit"] });
  process.on("exit", () => child.kill("SIGKILL"));
  return child;
}

export const button = (name: string, within = main) => within.getByRole("button", { name, exact: true });
export const field = (label: string, within = dialog) => within.getByLabel(label, { exact: true });
export const row = (text: string | RegExp, within = main) => within.locator("tbody tr", { hasText: text });
export const tile = (label: string) => main.locator(`dt:text-is("${label}") + dd`);
export const sees = (text: string | RegExp, within = main) => within.filter({ hasText: text }).first().waitFor();
export const follow = (name: string, within = main) => within.getByRole("link", { name, exact: true }).click();

/** Like `sees`, for what the page polls. Refreshing saves the wait for its next poll. */
export async function seesSoon(text: string | RegExp, within = main) {
  const refresh = () => page.evaluate(() => document.dispatchEvent(new Event("visibilitychange")));
  // The last one may meet a page that is closing.
  const timer = setInterval(() => void refresh().catch(() => false), 700);
  // A refresh cancels requests, so a slow machine is left to the page's own polls.
  setTimeout(() => clearInterval(timer), 5000);
  await sees(text, within);
  clearInterval(timer);
}

/** Returns when the console has drawn the new page. */
export async function visit(path: string) {
  await page.evaluate(async (hash) => {
    if (location.hash === hash) return;
    location.hash = hash;
    await new Promise((drawn) => addEventListener("hashchange", () => setTimeout(drawn), { once: true }));
  }, `#/${path}`);
}

export async function fill(values: Record<string, string>, within = dialog) {
  for (const [label, value] of Object.entries(values)) {
    const control = field(label, within);
    if (await control.evaluate((element) => element.matches("select"))) await control.selectOption(value);
    else await control.fill(value);
  }
}

/** Clicks a button of the dialog, and again while the response is 503: on a busy machine, a leader may change. */
export async function send(name: string) {
  const isOwn = (response: Response) => response.request().method() !== "GET" && !response.url().endsWith("/search");
  for (const end = Date.now() + DEADLINE_MS; Date.now() < end;) {
    const [response] = await Promise.all([page.waitForResponse(isOwn), button(name, dialog).click()]);
    if (response.status() !== 503) return;
    await dialog.getByRole("alert").waitFor();
  }
}

/** Fills in the dialog, and waits until it has succeeded. */
export async function submit(name: string, values: Record<string, string> = {}) {
  await fill(values);
  await send(name);
  await dialog.waitFor({ state: "detached" });
}

export async function logIn(User = "admin", Password = adminPassword) {
  await button("Log in").waitFor();
  await fill({ User, Password }, main);
  await page.keyboard.press("Enter");
  await sees(User, page.locator("aside"));
}

export async function download(from: Locator): Promise<Buffer> {
  const [file] = await Promise.all([page.waitForEvent("download"), from.click()]);
  return readFileSync(await file.path());
}
