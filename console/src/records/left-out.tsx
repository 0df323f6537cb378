// What a search has left out, and why.

import type { Api } from "../api/client";
import { has } from "../api/session";
import { exact, plural } from "../format";
import { link, setParams } from "../router";
import { Notice, shown } from "../ui/parts";
import type { Progress } from "./search";

const TRANSACTIONS_SHOWN = 5;

function Waiting(open: Api["OpenTransaction"]) {
  const id = open.transactional_id;
  const name = id == null ? "an open transaction" : `the open transaction ${shown(id)}`;
  const href = link(["transactions"], { search: id ?? undefined, state: id == null ? "Ongoing" : undefined });
  return (
    <p>
      Partition {open.partition}: left out {plural(open.waiting_offsets, "offset")} from offset{" "}
      {exact(open.start_offset)} on, behind {has("read") ? <a href={href}>{name}</a> : name}
      {id == null && open.producer_id != null && ` of producer ${open.producer_id}`}.
    </p>
  );
}

export function LeftOut({ problems, openTransactions, undecoded, undecodedCause }: Progress) {
  const more = openTransactions.length - TRANSACTIONS_SHOWN;
  return (
    <>
      <Notice tone="warn">
        {problems.length > 0 &&
          problems.map(({ partition, detail }, at) => (
            <p key={at}>
              Partition {partition}: {detail}
            </p>
          ))}
      </Notice>
      {openTransactions.length > 0 && (
        <Notice tone="warn">
          {openTransactions.slice(0, TRANSACTIONS_SHOWN).map((open) => (
            <Waiting key={open.partition} {...open} />
          ))}
          {more > 0 && <p>Open transactions also stop {plural(more, "other partition")}.</p>}
          <button class="link" onClick={() => setParams({ uncommitted: "1" })}>
            Read uncommitted records too
          </button>
        </Notice>
      )}
      {undecoded > 0 && (
        <Notice tone="warn">
          <p>Left out {plural(undecoded, "record")} that could not be decoded, and may match.</p>
          {undecodedCause && (
            <p>
              {undecoded > 1 ? "One cause" : "Cause"}: {undecodedCause}
            </p>
          )}
        </Notice>
      )}
    </>
  );
}
