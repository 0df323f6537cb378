// Follows the example with which docs/console.md opens.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { button, chronik, row, sees, step, submit, visit } from "./browser";

const DIALOG_STEP = /^\d\. Click \*\*(.+)\*\*\. Enter `(.+)` under \*(.+)\*, and click \*\*(.+)\*\*\.$/gm;
const COMMAND_AND_OUTPUT = /```sh\nchronik (.+)\n```\n\n```text\n(.+)\n```/;

export async function guideStep() {
  await step("follow the guide's example", async () => {
    const guide = readFileSync("../docs/console.md", "utf8");
    await visit("topics");
    for (const [, opener = "", value = "", label = "", submitter = ""] of guide.matchAll(DIALOG_STEP)) {
      await button(opener).click();
      await submit(submitter, { [label]: value });
    }
    const [, command, output] = COMMAND_AND_OUTPUT.exec(guide) ?? [];
    assert.ok(command && output, "the guide shows a command and its output");
    await sees(output, row(""));
    assert.equal(chronik(...command.split(" ")), `${output}\n`);
  });
}
