// Sends the dead letters of one share group, or of all, back to their topics.
//
// Invariant: only the letters of the preview are sent, even if more were written since. A letter is skipped only if
// the button has said that letters are.

import { useState } from "preact/hooks";
import { type Api, call, messageOf } from "../api/client";
import { count, exact, plural } from "../format";
import { dialog } from "../ui/dialog";
import { FormDialog } from "../ui/form";
import { Notice, shown } from "../ui/parts";
import { type Column, LongTable } from "../ui/table";

/** Skipped letters beyond this number are only counted. */
const SKIPPED_SHOWN_MAX = 1000;

/** The sum of the steps of one pass. */
interface Summary {
  topics: Map<string, { topic: string; originals: number; copies: number }>;
  sentCount: number;
  skipped: Api["SkippedLetter"][];
  skippedCount: number;
  /** Whether another request had already dealt with some of the letters. */
  isResumed: boolean;
}

const TOPICS: Column<{ topic: string; originals: number; copies: number }>[] = [
  { title: "Topic", style: "name", cell: (one) => one.topic },
  { title: "Originals", style: "number", cell: (one) => count(one.originals) },
  { title: "Copies", style: "number", cell: (one) => count(one.copies) },
];
const SKIPPED: Column<Api["SkippedLetter"]>[] = [
  { title: "Partition", cell: (one) => one.partition },
  { title: "Letter", cell: (one) => exact(one.offset) },
  { title: "Why it cannot be sent", style: "prose", cell: (one) => one.reason },
];

function add(sum: Summary, step: Api["ResentLetters"]) {
  for (const { topic, original_count, copy_count } of step.topics) {
    const own = sum.topics.get(topic) ?? { topic, originals: 0, copies: 0 };
    own.originals += Number(original_count);
    own.copies += Number(copy_count);
    sum.topics.set(topic, own);
    sum.sentCount += Number(original_count) + Number(copy_count);
  }
  sum.isResumed ||= Boolean(step.resumed);
  sum.skippedCount += step.skipped.length;
  sum.skipped.push(...step.skipped.slice(0, SKIPPED_SHOWN_MAX - sum.skipped.length));
}

/** Without a plan, this makes one. */
async function pass(name: string, group: string | undefined, waiting: Api["WaitingLetters"], plan?: Summary) {
  const sum: Summary = { topics: new Map(), sentCount: 0, skipped: [], skippedCount: 0, isResumed: false };
  const dry_run = !plan;
  const skip_unsendable = plan?.skippedCount ? true : undefined;
  const own = dialog.value;
  try {
    for (const range of waiting.ranges) {
      const body = { ...range, group, topic_id: waiting.topic_id, dry_run, skip_unsendable };
      // A preview ends with its dialog.
      while (body.start_offset < body.end_offset && !(dry_run && dialog.value !== own)) {
        const step = await call("POST /v1/topics/{name}/records/dead-letters", { path: { name }, body });
        add(sum, step);
        body.start_offset = step.next_offset;
      }
    }
  } catch (error) {
    if (dry_run || sum.sentCount === 0) throw error;
    throw new Error(`Stopped after at least ${plural(sum.sentCount, "record")}: ${messageOf(error)}`, { cause: error });
  }
  return sum;
}

function labelOf({ sentCount, skippedCount }: Summary): string {
  if (skippedCount === 0) return "Send back";
  return sentCount
    ? `Send ${count(sentCount)} back and skip ${count(skippedCount)}`
    : `Skip ${plural(skippedCount, "letter")}`;
}

function resultOf(plan: Summary, { sentCount, skippedCount, isResumed }: Summary): string {
  const earlier = isResumed ? plan.sentCount + plan.skippedCount - sentCount - skippedCount : 0;
  const sentences = [
    sentCount > 0 && `Sent ${plural(sentCount, "record")} back.`,
    skippedCount > 0 && `Skipped ${plural(skippedCount, "letter")}.`,
    earlier > 0 &&
      `An earlier attempt had already ${plan.skippedCount ? "sent or skipped" : "sent"} ${plural(earlier, "letter")}.`,
  ];
  return sentences.filter(Boolean).join(" ") || "The letters are no longer in the topic.";
}

export function Resend({ topic, group }: { topic: string; group?: string }) {
  const [state, setState] = useState<{ sum: Summary; waiting?: Api["WaitingLetters"] }>();
  const { sum, waiting } = state ?? {};
  const isReady = sum && waiting && sum.sentCount + sum.skippedCount > 0;
  const action = async () => {
    if (!isReady) {
      const input = { path: { name: topic }, query: { group } };
      const waiting = await call("GET /v1/topics/{name}/records/dead-letters", input);
      setState({ waiting, sum: await pass(topic, group, waiting) });
      return null;
    }
    const sent = await pass(topic, group, waiting, sum);
    if (sent.skippedCount <= sum.skippedCount) return resultOf(sum, sent);
    setState({ sum: sent });
    throw new Error(`${resultOf(sum, sent)} That is more than the preview showed.`);
  };
  return (
    <FormDialog
      title="Send dead letters back"
      shape="wide"
      submit={isReady ? labelOf(sum) : "Preview"}
      danger={isReady}
      action={action}
    >
      <p>
        This takes the letters of {group === undefined ? "all groups" : <b>{shown(group)}</b>} in <b>{topic}</b> that
        were not sent back yet. Each record goes to the end of its partition.
      </p>
      {sum && sum.sentCount > 0 && <LongTable columns={TOPICS} rows={[...sum.topics.values()]} />}
      {sum && sum.skippedCount > 0 && <LongTable columns={SKIPPED} rows={sum.skipped} />}
      {sum && waiting && (
        <Notice tone={isReady ? "warn" : "plain"}>
          {!isReady && "There is nothing to send."}
          {sum.sentCount > 0 &&
            `Every group that reads ${[...sum.topics.keys()].join(" or ")} gets these records again. `}
          {sum.skippedCount > 0 &&
            `This skips ${plural(sum.skippedCount, "letter")} for good. To avoid that, cancel and fix the cause first.`}
        </Notice>
      )}
    </FormDialog>
  );
}
