//! `chronik transaction` commands.

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    HangingQuery, HangingTransaction, HangingTransactions, NewAbort, NewHangingAbort, Transaction,
    TransactionQuery, Transactions,
};
use clap::{Args, Subcommand};
use reqwest::Method;

use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::group::partitions_cell;
use crate::output::{self, count_with_noun};
use crate::request::{get_and_print, print_response, rest_client};
use crate::rest::with_query;
use crate::table::{Column, cell, duration_cell, render_labelled, render_table};
use crate::watch::ReadFlags;
use crate::{id_path, units};

const TRANSACTIONS: &str = "/v1/transactions";
const HANGING: &str = "/v1/hanging-transactions";
const STATES: [&str; 6] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
];
const COLUMNS: &[Column<Transaction>] = &[
    ("TRANSACTIONAL ID", |row| cell(&row.transactional_id)),
    ("STATE", |row| cell(&row.state)),
    ("OPEN FOR", |row| duration_cell(row.open_ms)),
    ("PRODUCER ID", |row| cell(&row.producer_id)),
    ("EPOCH", |row| cell(&row.producer_epoch)),
    ("COORDINATOR", |row| cell(&row.coordinator)),
    ("OPEN IN", |row| partitions_cell(row.topics.as_deref())),
];
const HANGING_COLUMNS: &[Column<HangingTransaction>] = &[
    ("TOPIC", |row| cell(&row.topic)),
    ("PARTITION", |row| cell(&row.partition)),
    ("START OFFSET", |row| cell(&row.start_offset)),
    ("PRODUCER ID", |row| cell(&row.producer_id)),
    ("EPOCH", |row| cell(&row.producer_epoch)),
    ("LAST WRITE", |row| {
        cell(&row.last_timestamp_ms.map(units::format_time))
    }),
];

#[derive(Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids, with the oldest open transaction first.
    List {
        #[command(flatten)]
        filter: TransactionFilterFlags,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Show the latest transaction of a transactional id, with its partitions.
    Describe {
        /// Transactional id.
        id: String,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Abort an ongoing transaction, as its timeout would. Its producer gets an error.
    Abort {
        /// Transactional id.
        id: String,
        #[command(flatten)]
        consent: ConfirmFlag,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Search the partitions for open transactions that no coordinator will end.
    FindHanging {
        /// Search only this topic.
        #[arg(long)]
        topic: Option<String>,
        /// Only transactions without a new record for this many milliseconds. Default: 60000.
        #[arg(long, value_name = "MS", value_parser = units::parse_millis)]
        idle_ms_min: Option<u64>,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Abort a transaction that find-hanging lists, in one partition.
    AbortHanging {
        /// The partition's topic.
        #[arg(long)]
        topic: String,
        /// The partition's number.
        #[arg(long, value_name = "N")]
        partition: i32,
        /// Offset of the transaction's first record.
        #[arg(long, value_name = "OFFSET")]
        start_offset: i64,
        #[command(flatten)]
        consent: ConfirmFlag,
        #[command(flatten)]
        access: AccessFlags,
    },
}

#[derive(Args)]
pub struct TransactionFilterFlags {
    /// Only transactional ids that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only transactions in this state.
    #[arg(long, value_parser = STATES, ignore_case = true)]
    state: Option<String>,
    /// Only transactions that have been open for this many milliseconds.
    #[arg(long, value_name = "MS", value_parser = units::parse_millis)]
    open_ms_min: Option<u64>,
    /// Only transactions that are open in this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only transactions that are open in this partition of the topic.
    #[arg(long, value_name = "N", requires = "topic")]
    partition: Option<i32>,
}

pub async fn run(command: TransactionCommand) -> anyhow::Result<()> {
    match command {
        TransactionCommand::List { filter, reading } => list(&reading, filter).await,
        TransactionCommand::Describe { id, reading } => {
            get_and_print(
                &reading,
                &id_path::path(TRANSACTIONS, &id, ""),
                render_details,
            )
            .await
        }
        TransactionCommand::Abort {
            id,
            consent,
            access,
        } => abort(&access, &id, consent).await,
        TransactionCommand::FindHanging {
            topic,
            idle_ms_min,
            access,
        } => find_hanging(&access, &HangingQuery { topic, idle_ms_min }).await,
        TransactionCommand::AbortHanging {
            topic,
            partition,
            start_offset,
            consent,
            access,
        } => {
            consent.require_confirmation(
                "Consumers with read_committed will never get its records. Abort the transaction?",
            )?;
            abort_hanging(
                &access,
                &NewHangingAbort {
                    topic,
                    partition,
                    start_offset,
                },
            )
            .await
        }
    }
}

async fn list(reading: &ReadFlags, filter: TransactionFilterFlags) -> anyhow::Result<()> {
    let query = TransactionQuery {
        search: filter.search,
        state: filter.state,
        open_ms_min: filter.open_ms_min,
        topic: filter.topic,
        partition: filter.partition,
        sort: Some("open".to_owned()),
    };
    get_and_print(
        reading,
        &with_query(TRANSACTIONS, &query),
        |response: &Transactions| {
            let warning = if response.complete {
                ""
            } else {
                "\nincomplete: a coordinator did not answer\n"
            };
            render_table(COLUMNS, &response.transactions) + warning
        },
    )
    .await
}

async fn abort(access: &AccessFlags, id: &str, consent: ConfirmFlag) -> anyhow::Result<()> {
    let client = rest_client(access)?;
    let mut request = NewAbort::default();
    if !consent.yes {
        let open = client
            .get::<Transaction>(&id_path::path(TRANSACTIONS, id, ""))
            .await?;
        ensure!(
            open.open_ms.is_some(),
            "'{id}' has no open transaction: its state is {}",
            open.state
        );
        output::note(&render_details(&open));
        consent.require_confirmation("Abort this transaction?")?;
        request.started_at_ms = open.started_at_ms;
    }
    let response = client
        .send::<Transaction>(
            Method::POST,
            &id_path::path(TRANSACTIONS, id, "/abort"),
            &request,
        )
        .await
        .context("cannot abort the transaction")?;
    print_response(access, &response, |_| {
        format!("aborted the transaction of '{}'\n", output::escaped(id))
    })
}

async fn find_hanging(access: &AccessFlags, query: &HangingQuery) -> anyhow::Result<()> {
    let response = rest_client(access)?
        .get::<HangingTransactions>(&with_query(HANGING, query))
        .await?;
    print_response(access, &response, |response| {
        render_table(HANGING_COLUMNS, &response.transactions)
    })?;
    let unchecked = response.unchecked_partition_count;
    ensure!(
        unchecked == 0,
        "the search is incomplete: no leader answered for {}",
        count_with_noun(unchecked, "partition")
    );
    Ok(())
}

async fn abort_hanging(access: &AccessFlags, request: &NewHangingAbort) -> anyhow::Result<()> {
    let response = rest_client(access)?
        .send::<HangingTransaction>(Method::POST, &format!("{HANGING}/abort"), request)
        .await
        .context("cannot abort the transaction")?;
    print_response(access, &response, |one| {
        let partition = format!("{}-{}", cell(&one.topic), one.partition);
        format!(
            "aborted the transaction of producer {} in {partition}\n",
            one.producer_id
        )
    })
}

fn render_details(one: &Transaction) -> String {
    let lines = [
        ("transactional id", cell(&one.transactional_id)),
        ("state", cell(&one.state)),
        ("started", cell(&one.started_at_ms.map(units::format_time))),
        ("open for", duration_cell(one.open_ms)),
        ("timeout", duration_cell(one.timeout_ms.try_into().ok())),
        ("producer id", cell(&one.producer_id)),
        ("producer epoch", cell(&one.producer_epoch)),
        ("coordinator", format!("broker {}", one.coordinator)),
        ("partitions", partitions_cell(one.topics.as_deref())),
    ];
    render_labelled(18, &lines)
}
