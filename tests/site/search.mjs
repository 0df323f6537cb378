// Pastes whole lines of clients, commands and logs into the search of the built site, in Chromium. The first result
// must be the section with the remedy.
//
// Usage, in the folder of the console, whose packages it uses: node search.mjs SITE

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";

const { chromium } = createRequire(resolve("package.json"))("playwright-core");

const REMEDIES = {
  'Exception in thread "main" org.apache.kafka.common.errors.TopicAuthorizationException: Not authorized to access topics: [orders]':
    "Authorization failed",
  "% Delivery failed for message: Broker: Topic authorization failed": "Authorization failed",
  "% Delivery failed for message: Broker: Message size too large": "Message size too large",
  "%3|1799077653.566|FAIL|rdkafka#producer-1| [thrd:sasl_ssl://127.0.0.1:9092/bootstrap]: SASL authentication error: Authentication failed: Invalid username or password (after 126ms in state AUTH_REQ)":
    "Authentication failed",
  "chronik: cannot create the user: this port requires TLS: use https:// (400)": "This port requires TLS",
  "chronik: cannot create topic 'big': replication factor 5 is larger than the 3 registered brokers (400)":
    "The replication factor is larger than the registered brokers",
  "2027-01-04T15:46:00.777218Z ERROR chronik_service::process: stopped by an error error=cannot listen on 127.0.0.1:27034; check rpc-listen: Address already in use (os error 98)":
    "Address already in use",
  '2027-01-04T15:48:09.243044Z  WARN chronik_broker_replication::peers::dial: cannot connect to a peer peer=2 address="127.0.0.1:27036" error=connection refused':
    "Problems without an alert",
  '{"timestamp":"2027-01-04T14:33:43.030102Z","level":"WARN","fields":{"message":"a heartbeat failed; trying the next controller","error":"no answer in time"},"target":"chronik_client::controller_client::session"}':
    "a heartbeat failed; trying the next controller",
  "%3|1799078345.905|FAIL|rdkafka#producer-1| [thrd:ssl://127.0.0.1:9092/bootstrap]: ssl://127.0.0.1:9092/bootstrap: error:0A000126:SSL routines::unexpected eof while reading (after 1ms in state SSL_HANDSHAKE)":
    "SSL handshake failed",
  "% ERROR: Topic nosuch error: Broker: Unknown topic or partition": "What clients get",
  "Error while executing topic command : Unknown topic config name: foo.bar": "What clients get",
  "%3|1799078347.920|FAIL|rdkafka#producer-1| [thrd:127.0.0.1:8090/bootstrap]: 127.0.0.1:8090/bootstrap: Receive failed: Invalid response size 1213486160 (0..100000000): increase receive.message.max.bytes (after 0ms in state APIVERSION_QUERY)":
    "Invalid response size",
  "% ERROR: Local: Broker transport failure: 127.0.0.1:9093/1: Disconnected: verify that security.protocol is correctly configured, broker might require SASL authentication (after 106ms in state UP)":
    "Disconnected",
  "chronik: no controller processed the request: http://127.0.0.1:8080: Connection refused (os error 111); is the cluster up? set its address with --rest-url or CHRONIK_REST_URL":
    "No controller processed the request",
  "2027-01-04T15:59:29.197904Z  WARN chronik_controller_core::leader: broker missed its heartbeats: fenced broker_id=3 broker_epoch=2":
    "broker missed its heartbeats: fenced",
  NotEnoughReplicasException: "Not enough in-sync replicas",
  "the zzzqq": undefined,
};

const browser = await chromium.launch({
  executablePath: process.env.CHRONIK_CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"]).toString().trim(),
  args: ["--disable-gpu", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND"],
});
try {
  const page = await browser.newPage();
  await page.goto(pathToFileURL(resolve(process.argv[2], "index.html")).href);
  await page.locator("#mdbook-search-toggle").click();
  const found = {};
  for (const line of Object.keys(REMEDIES)) {
    // This presses no key, like pasting with the mouse.
    await page.locator("#mdbook-searchbar").fill(line);
    await page.locator("#mdbook-searchresults-header", { hasText: `for '${line}'` }).waitFor();
    const [first] = await page.locator("#mdbook-searchresults a").allTextContents();
    found[line] = first?.split(" » ").at(-1);
  }
  assert.deepEqual(found, REMEDIES);
} finally {
  await browser.close();
}
