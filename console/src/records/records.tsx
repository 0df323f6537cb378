// The records of a topic. Only a gateway serves them, so a controller's console links to one.

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Api, call, messageOf } from "../api/client";
import { usePoll } from "../api/poll";
import { type AclRefusal, useAclRefusal } from "../api/rights";
import { identity } from "../api/session";
import { bytes, exact, plural, preciseTime } from "../format";
import { Resend } from "../pages/resend";
import { isInternal } from "../pages/topic-names";
import { setParams, useParams } from "../router";
import { useStore } from "../store";
import { dialog, Opens, toast } from "../ui/dialog";
import { Badge, Bar, Empty, Loaded, Notice } from "../ui/parts";
import { type Column, Table } from "../ui/table";
import { save } from "./bytes";
import { fieldColumns } from "./columns";
import { DeleteRecords } from "./delete";
import { RecordDetails } from "./details";
import { exportMatches, summaryOf } from "./export";
import { LeftOut } from "./left-out";
import { useLetterColumns } from "./letters";
import { Produce } from "./produce";
import { type Progress, RECORDS_MAX, Search, type Step } from "./search";
import { requestOf, SearchForm } from "./search-form";
import { preview } from "./viewer";

type Found = Api["FoundRecord"];

export function GatewayLinks({ of = "Records" }: { of?: string }) {
  const links = ({ gateways }: Api["Gateways"]) => {
    const urls = [...new Set(gateways.flatMap((gateway) => gateway.rest_url ?? []))].filter((url) =>
      /^https?:\/\//.test(url),
    );
    return (
      <Empty>
        {of} never pass a controller.{" "}
        {urls.length
          ? "Open this page at a gateway:"
          : "No gateway's address is known: the controllers have no leader, or no gateway has rest-listen."}
        {urls.map((url) => (
          <a key={url} href={`${url}/${location.hash}`}>
            {url}
          </a>
        ))}
      </Empty>
    );
  };
  return <Loaded of={usePoll("GET /v1/gateways", {})}>{links}</Loaded>;
}

function Status({ activity, records, dropped, scannedRecords, scannedBytes, remaining }: Progress) {
  return (
    <span class="words muted" aria-busy={activity === "searching"}>
      {activity === "following" && <Badge tone="good">Following</Badge>}
      {activity === "searching" && (
        <Bar label="Search" value={scannedRecords} max={scannedRecords + Number(remaining)} />
      )}
      <b>{dropped ? `The last ${RECORDS_MAX} that were found` : plural(records.length, "record")}</b>
      <span>
        Checked {plural(scannedRecords, "record")}, {bytes(scannedBytes)}.
        {remaining > 0 && ` ${plural(remaining, "offset")} left.`}
      </span>
    </span>
  );
}

const stepOf =
  (name: string): Step =>
  (body, signal) =>
    call("POST /v1/topics/{name}/records/search", { path: { name }, body }, signal);

/** It exports all matches of the search, also those that are not listed. */
function ExportButton({ topic, disabled }: { topic: string; disabled: boolean }) {
  const params = useParams();
  const [exported, setExported] = useState<number>();
  const running = useRef<AbortController>(undefined);
  useLayoutEffect(() => () => running.current?.abort(), []);
  const run = async (signal: AbortSignal) => {
    const { file, totals } = await exportMatches(requestOf(params), stepOf(topic), { signal, onProgress: setExported });
    save(`${topic}.jsonl`, file);
    return summaryOf(totals);
  };
  const start = () => {
    const { signal } = (running.current = new AbortController());
    setExported(0);
    run(signal)
      .then((summary) => toast.set(summary))
      .catch((error: unknown) => toast.set(`Not exported: ${signal.aborted ? "it was stopped." : messageOf(error)}`))
      .finally(() => setExported(undefined));
  };
  return exported === undefined ? (
    <button disabled={disabled} onClick={start}>
      Export
    </button>
  ) : (
    <button onClick={() => running.current?.abort()}>Stop the export ({plural(exported, "record")})</button>
  );
}

function columnsOf(open: (record: Found) => void, letterColumns: Column<Found>[], fields?: string): Column<Found>[] {
  return [
    {
      title: "Time",
      cell: (record) => (
        <button class="link" onClick={() => open(record)}>
          {preciseTime(record.timestamp_ms)}
        </button>
      ),
    },
    { title: "Partition", style: "number", cell: (record) => record.partition },
    { title: "Offset", style: "number", cell: (record) => exact(record.offset) },
    ...letterColumns,
    { title: "Key", cell: (record) => <div class="key">{preview(record.key)}</div> },
    ...fieldColumns(fields),
    { title: "Value", style: "preview", cell: (record) => preview(record.value) },
    {
      title: "Size",
      style: "number",
      cell: ({ value }) => <span class="muted">{value && bytes(value.size_bytes)}</span>,
    },
  ];
}

function whyEmpty({ activity, hasMore, scannedRecords, openTransactions, undecoded, problems }: Progress): string {
  if (activity) return activity === "following" ? "Waiting for records…" : "Searching…";
  if (hasMore) return "Nothing found so far.";
  if (openTransactions.length || undecoded || problems.length)
    return "Nothing found in the records that could be read.";
  return scannedRecords ? "No record matches." : "No records.";
}

interface RecordsProps {
  topic: string;
  /** Unknown to a user without a role. */
  stats?: Api["TopicStats"];
}

function DeleteButton({ topic, stats, aclRefusal }: RecordsProps & { aclRefusal: AclRefusal }) {
  if (stats && isInternal(stats)) return null;
  const refusal = stats?.retention?.deletes === false ? "cleanup.policy does not include delete" : aclRefusal("delete");
  return (
    <Opens label="Delete records" style="danger" refusal={refusal}>
      <DeleteRecords topic={topic} onDeleted={() => setParams({})} />
    </Opens>
  );
}

function Results({ topic, stats, isWritable }: RecordsProps & { isWritable: boolean }) {
  const params = useParams();
  const search = useMemo(() => new Search(() => requestOf(params), stepOf(topic)), [params]);
  const progress = useStore(search);
  const aclRefusal = useAclRefusal({ topic });
  useLayoutEffect(() => {
    void search.run("searching");
    return () => search.stop();
  }, [search]);
  const { activity, records, hasMore, error } = progress;
  const follows = activity === "following";
  const letterColumns = useLetterColumns(topic, records);
  const onProduced = () => {
    if (search.value.activity !== "following") setParams({});
  };
  const open = (record: Found) =>
    dialog.set(<RecordDetails {...{ topic, records, isWritable, onProduced }} first={records.indexOf(record)} />);
  return (
    <>
      <div class="filters">
        <Status {...progress} />
        <div class="actions">
          {activity === "searching" && <button onClick={() => search.stop()}>Stop</button>}
          <button
            disabled={Boolean(params.until)}
            title={params.until && "A search with an end cannot follow"}
            onClick={() => (follows ? search.stop() : void search.run("following"))}
          >
            {follows ? "Pause" : "Follow"}
          </button>
          {params.columns && <button onClick={() => setParams({ columns: "" })}>Remove columns</button>}
          <ExportButton topic={topic} disabled={records.length === 0 && !hasMore} />
          {(letterColumns.length > 0 || stats?.takes_dead_letters) && (
            <Opens label="Send dead letters back">
              <Resend topic={topic} />
            </Opens>
          )}
          {isWritable && (
            <Opens label="Produce" refusal={aclRefusal("write")}>
              <Produce topic={topic} onProduced={onProduced} />
            </Opens>
          )}
          <DeleteButton {...{ topic, stats, aclRefusal }} />
        </div>
      </div>
      <Notice tone="bad">{error}</Notice>
      <LeftOut {...progress} />
      {(!error || records.length > 0) && (
        <Table
          columns={columnsOf(open, letterColumns, params.columns)}
          rows={records}
          rowKey={(record) => `${record.partition}/${record.offset}`}
          onOpen={open}
          empty={whyEmpty(progress)}
        />
      )}
      {hasMore && !follows && (!activity || records.length > 0) && (
        <button class="more" aria-busy={Boolean(activity)} onClick={() => void search.run("searching")}>
          {error ? "Try again" : "Load more"}
        </button>
      )}
    </>
  );
}

export function Records({ topic, stats }: RecordsProps) {
  const isWritable = !stats || !(isInternal(stats) || stats.mirror != null);
  return identity.value?.serves_records ? (
    <>
      <SearchForm />
      <Results {...{ topic, stats, isWritable }} />
    </>
  ) : (
    <GatewayLinks />
  );
}
