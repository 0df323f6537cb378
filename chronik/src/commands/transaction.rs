//! `chronik transaction` commands.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    HangingQuery, HangingTransaction, HangingTransactions, NewAbort, NewHangingAbort, Transaction,
    TransactionQuery, Transactions,
};
use clap::{Args, Subcommand};
use reqwest::Method;

use super::group::partitions;
use super::{Column, any_id, cell, client, labelled, read, show, table};
use crate::access::Access;
use crate::confirm::Consent;
use crate::output::{self, counted};
use crate::rest::with_query;
use crate::units;
use crate::watch::Reading;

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
    ("OPEN FOR", |row| duration(row.open_ms)),
    ("PRODUCER ID", |row| cell(&row.producer_id)),
    ("EPOCH", |row| cell(&row.producer_epoch)),
    ("COORDINATOR", |row| cell(&row.coordinator)),
];
const HANGING_COLUMNS: &[Column<HangingTransaction>] = &[
    ("TOPIC", |row| cell(&row.topic)),
    ("PARTITION", |row| cell(&row.partition)),
    ("START OFFSET", |row| cell(&row.start_offset)),
    ("PRODUCER ID", |row| cell(&row.producer_id)),
    ("EPOCH", |row| cell(&row.producer_epoch)),
    ("LAST WRITE", |row| {
        cell(&row.last_timestamp_ms.map(units::time))
    }),
];

#[derive(Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids, with the oldest open transaction first.
    List {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        reading: Reading,
    },
    /// Show the latest transaction of a transactional id, with its partitions.
    Describe {
        /// Transactional id.
        id: String,
        #[command(flatten)]
        reading: Reading,
    },
    /// Abort an ongoing transaction, as its timeout would. Its producer gets an error.
    Abort {
        /// Transactional id.
        id: String,
        #[command(flatten)]
        consent: Consent,
        #[command(flatten)]
        access: Access,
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
        access: Access,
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
        consent: Consent,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Args)]
pub struct Filter {
    /// Only transactional ids that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only transactions in this state.
    #[arg(long, value_parser = STATES, ignore_case = true)]
    state: Option<String>,
    /// Only transactions that have been open for this many milliseconds.
    #[arg(long, value_name = "MS", value_parser = units::parse_millis)]
    open_ms_min: Option<u64>,
}

pub async fn run(command: TransactionCommand) -> anyhow::Result<()> {
    match command {
        TransactionCommand::List { filter, reading } => list(&reading, filter).await,
        TransactionCommand::Describe { id, reading } => {
            read(&reading, &any_id::path(TRANSACTIONS, &id, ""), details).await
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
            consent.require(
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

async fn list(reading: &Reading, filter: Filter) -> anyhow::Result<()> {
    let query = TransactionQuery {
        search: filter.search,
        state: filter.state,
        open_ms_min: filter.open_ms_min,
        sort: Some("open".to_owned()),
    };
    read(
        reading,
        &with_query(TRANSACTIONS, &query),
        |answer: &Transactions| {
            let warning = if answer.complete {
                ""
            } else {
                "\nincomplete: a coordinator did not answer\n"
            };
            table(COLUMNS, &answer.transactions) + warning
        },
    )
    .await
}

async fn abort(access: &Access, id: &str, consent: Consent) -> anyhow::Result<()> {
    let client = client(access)?;
    let mut request = NewAbort::default();
    if !consent.yes {
        let open = client
            .get::<Transaction>(&any_id::path(TRANSACTIONS, id, ""))
            .await?;
        ensure!(
            open.open_ms.is_some(),
            "'{id}' has no open transaction: its state is {}",
            open.state
        );
        output::note(&details(&open));
        consent.require("Abort this transaction?")?;
        request.started_at_ms = open.started_at_ms;
    }
    let answer = client
        .send::<Transaction>(
            Method::POST,
            &any_id::path(TRANSACTIONS, id, "/abort"),
            &request,
        )
        .await
        .context("cannot abort the transaction")?;
    show(access, &answer, |_| {
        format!("aborted the transaction of '{}'\n", output::escaped(id))
    })
}

async fn find_hanging(access: &Access, query: &HangingQuery) -> anyhow::Result<()> {
    let answer = client(access)?
        .get::<HangingTransactions>(&with_query(HANGING, query))
        .await?;
    show(access, &answer, |answer| {
        table(HANGING_COLUMNS, &answer.transactions)
    })?;
    let unchecked = answer.unchecked_partition_count;
    ensure!(
        unchecked == 0,
        "the search is incomplete: no leader answered for {}",
        counted(unchecked, "partition")
    );
    Ok(())
}

async fn abort_hanging(access: &Access, request: &NewHangingAbort) -> anyhow::Result<()> {
    let answer = client(access)?
        .send::<HangingTransaction>(Method::POST, &format!("{HANGING}/abort"), request)
        .await
        .context("cannot abort the transaction")?;
    show(access, &answer, |one| {
        let partition = format!("{}-{}", cell(&one.topic), one.partition);
        format!(
            "aborted the transaction of producer {} in {partition}\n",
            one.producer_id
        )
    })
}

fn details(one: &Transaction) -> String {
    let lines = [
        ("transactional id", cell(&one.transactional_id)),
        ("state", cell(&one.state)),
        ("started", cell(&one.started_at_ms.map(units::time))),
        ("open for", duration(one.open_ms)),
        ("timeout", duration(one.timeout_ms.try_into().ok())),
        ("producer id", cell(&one.producer_id)),
        ("producer epoch", cell(&one.producer_epoch)),
        ("coordinator", format!("broker {}", one.coordinator)),
        ("partitions", partitions(one.topics.as_deref())),
    ];
    labelled(18, &lines)
}

fn duration(millis: Option<u64>) -> String {
    cell(&millis.map(Duration::from_millis).map(units::duration))
}
