// Transactions, with the oldest open one first, and the search for hanging ones.

import { useState } from "preact/hooks";
import { type Api, byId, call } from "../api/client";
import { usePoll } from "../api/poll";
import { duration, exact, plural, time } from "../format";
import { useParams } from "../router";
import { Dialog, Opens } from "../ui/dialog";
import { Confirm, Field, FormDialog, optionalNumber, type Values } from "../ui/form";
import { Badge, brokerLink, Facts, Heading, Loaded, Notice, shown } from "../ui/parts";
import { ChoiceFilter, type Column, Filters, LongTable, PagedTable, TextFilter, usePages } from "../ui/table";
import { partitionsByTopic } from "./group";

const STATES = ["Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Empty"];

function stateOf({ state, open_ms }: Api["Transaction"]) {
  return <Badge tone={open_ms != null ? "warn" : state === "CompleteCommit" ? "good" : "plain"}>{state}</Badge>;
}

function Details({ id }: { id: string }) {
  return (
    <Dialog title={shown(id)}>
      <Loaded of={usePoll("GET /v1/transactions/{transactional_id}", byId(id))}>
        {(one) => (
          <Facts
            small
            of={{
              State: stateOf(one),
              Started: time(one.started_at_ms),
              "Open in": one.topics?.length ? partitionsByTopic(one.topics) : "No partition",
            }}
          />
        )}
      </Loaded>
    </Dialog>
  );
}

function abortButton({ transactional_id: id, state, started_at_ms }: Api["Transaction"]) {
  const abort = () => call("POST /v1/transactions/{transactional_id}/abort", { ...byId(id), body: { started_at_ms } });
  return (
    state === "Ongoing" && (
      <Opens label="Abort" needs="operate" style="danger">
        <Confirm
          title={`Abort the transaction of ${shown(id)}`}
          submit="Abort"
          done="Aborted the transaction."
          action={abort}
        >
          It started at {time(started_at_ms)}. Its records are discarded, and its producer gets an error.
        </Confirm>
      </Opens>
    )
  );
}

const COLUMNS: Column<Api["Transaction"]>[] = [
  {
    title: "Transactional id",
    style: "name",
    cell: ({ transactional_id: id }) => (
      <Opens label={shown(id)} style="link">
        <Details id={id} />
      </Opens>
    ),
  },
  { title: "State", cell: stateOf },
  { title: "Open for", style: "number", cell: (one) => duration(one.open_ms) },
  { title: "Open in", style: "name", cell: ({ topics }) => topics && partitionsByTopic(topics) },
  { title: "Timeout", style: "number", cell: (one) => duration(one.timeout_ms) },
  { title: "Producer id", style: "number", cell: (one) => exact(one.producer_id) },
  { title: "Epoch", style: "number", cell: (one) => one.producer_epoch },
  { title: "Coordinator", cell: (one) => brokerLink(one.coordinator) },
  { title: "Actions", style: "buttons", cell: abortButton },
];

function abortHangingButton({ topic, partition, start_offset }: Api["HangingTransaction"]) {
  const abort = () => call("POST /v1/hanging-transactions/abort", { body: { topic, partition, start_offset } });
  return (
    <Opens label="Abort" style="danger">
      <Confirm
        title={`Abort the transaction in ${topic}-${partition}`}
        submit="Abort"
        done="Aborted the transaction."
        action={abort}
      >
        Its records from offset {exact(start_offset)} on are discarded.
      </Confirm>
    </Opens>
  );
}

const HANGING: Column<Api["HangingTransaction"]>[] = [
  { title: "Partition", style: "name", cell: (one) => `${one.topic}-${one.partition}` },
  { title: "First offset", style: "number", cell: (one) => exact(one.start_offset) },
  { title: "Producer id", style: "number", cell: (one) => exact(one.producer_id) },
  { title: "Last record", cell: (one) => time(one.last_timestamp_ms) },
  { title: "Actions", style: "buttons", cell: abortHangingButton },
];

/** The search asks every partition, so it is not polled. */
function FindHanging({ topic }: { topic?: string }) {
  const [found, setFound] = useState<Api["HangingTransactions"]>();
  const action = async (values: Values) => {
    setFound(await call("GET /v1/hanging-transactions", { query: { topic: values("topic") || undefined } }));
    return null;
  };
  const unchecked = found?.unchecked_partition_count ?? 0;
  return (
    <FormDialog title="Hanging transactions" shape="wide" submit="Search" action={action}>
      <p>A transaction hangs if no coordinator will end it. Consumers with read_committed stop at its first record.</p>
      <Field label="Topic" name="topic" defaultValue={topic} placeholder="All" />
      <Notice tone="warn">{unchecked > 0 && `${plural(unchecked, "partition")} did not answer.`}</Notice>
      {found && <LongTable columns={HANGING} rows={found.transactions} empty="Found no hanging transaction." />}
    </FormDialog>
  );
}

export function Transactions() {
  const params = useParams();
  const { search, state } = params;
  const topic = params.topic?.trim() || undefined;
  const partition = topic ? optionalNumber(params.partition ?? "") : undefined;
  const pages = usePages();
  const polled = usePoll("GET /v1/transactions", {
    query: { search, state, topic, partition, sort: "open", ...pages.query },
  });
  const none = topic
    ? "No coordinator has an open transaction here. If consumers still wait for one, choose Find hanging."
    : "No producer with a transactional.id yet.";
  return (
    <>
      <Heading title="Transactions">
        <Opens label="Find hanging" needs="operate">
          <FindHanging topic={topic} />
        </Opens>
      </Heading>
      <Filters>
        <TextFilter label="Filter transactional ids" />
        <TextFilter label="Exact topic" param="topic" />
        {topic && <TextFilter label="Partition" param="partition" />}
        <ChoiceFilter label="State" param="state" values={STATES} />
      </Filters>
      <Notice tone="warn">
        {polled.data?.complete === false && "A coordinator did not answer, so transactions may be missing."}
      </Notice>
      <PagedTable
        of={polled}
        pages={pages}
        columns={COLUMNS}
        rows={(list) => list.transactions}
        rowKey={(one) => one.transactional_id}
        empty={search || state ? "No transaction matches." : none}
      />
    </>
  );
}
