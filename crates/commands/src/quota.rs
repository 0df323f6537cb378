//! `chronik quota` commands.

use anyhow::{Context as _, ensure};
use chronik_rest_types::{AlteredQuota, Quota, QuotaChange, Quotas};
use chronik_security::quota::{CLIENT_ID, IP, QuotaKey, USER};
use clap::{Args, Subcommand};
use reqwest::Method;

use crate::access::AccessFlags;
use crate::acl::render_unmatched;
use crate::confirm::ConfirmFlag;
use crate::paths::QUOTAS;
use crate::request::{get_and_print, print_response, rest_client};
use crate::rest::RestResponse;
use crate::table::{Column, cell, render_table};
use crate::units;
use crate::watch::ReadFlags;

/// Stands for each user, client id or address without a quota of its own.
pub(crate) const DEFAULT_NAME: &str = "<default>";
const COLUMNS: &[Column<Quota>] = &[
    ("USER", |row| entity_name_cell(row, USER)),
    ("CLIENT ID", |row| entity_name_cell(row, CLIENT_ID)),
    ("IP", |row| entity_name_cell(row, IP)),
    ("QUOTAS PER GATEWAY", |row| {
        cell(&Vec::from_iter(
            row.values
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        ))
    }),
];

#[derive(Subcommand)]
pub enum QuotaCommand {
    /// List all quotas.
    List {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Set quotas of a user, a client id, both, or an IP address. Each gateway counts for itself.
    Set {
        #[command(flatten)]
        entity: QuotaEntityFlags,
        /// producer_byte_rate or consumer_byte_rate (bytes per second, such as 10MB), request_percentage (of one
        /// thread), controller_mutation_rate (partitions per second), or for addresses connection_creation_rate (per
        /// second).
        #[arg(value_name = "KEY=NUMBER", required = true, value_parser = parse_key_and_value)]
        values: Vec<(QuotaKey, f64)>,
        /// Take the names exactly as they are written, although they look like mistakes, such as a,b or a*.
        #[arg(long)]
        exact_names: bool,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Delete quotas that `set` made with the same flags. Fails if none of them exists.
    Delete {
        #[command(flatten)]
        entity: QuotaEntityFlags,
        /// The quotas to delete. Default: all of the entity.
        #[arg(value_name = "KEY", value_parser = QuotaKey::from_name)]
        keys: Vec<QuotaKey>,
        #[command(flatten)]
        access: AccessFlags,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
}

#[derive(Args)]
#[group(required = true)]
pub struct QuotaEntityFlags {
    /// For this user. Clients without a login are the user ANONYMOUS.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// For each user without a quota of its own.
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// For this client id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// For each client id without a quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// For this IP address.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// For each IP address without a quota of its own.
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

impl QuotaEntityFlags {
    fn to_change(&self, values: Vec<(&str, Option<f64>)>, exact_names: bool) -> QuotaChange {
        let flags = [
            (USER, &self.user, self.default_user),
            (CLIENT_ID, &self.client_id, self.default_client_id),
            (IP, &self.ip, self.default_ip),
        ];
        let given = flags
            .into_iter()
            .filter(|(_, name, is_default)| name.is_some() || *is_default);
        QuotaChange {
            entity: given
                .map(|(entity_type, name, _)| (entity_type.to_owned(), name.clone()))
                .collect(),
            values: values
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
            exact_names,
            validate_only: false,
        }
    }
}

pub async fn run(command: QuotaCommand) -> anyhow::Result<()> {
    let (access, response) = match command {
        QuotaCommand::List { reading } => {
            return get_and_print(&reading, QUOTAS, |all: &Quotas| {
                let unmatched = all.quotas.iter().filter_map(|one| one.unmatched.as_deref());
                render_table(COLUMNS, &all.quotas) + &render_unmatched(unmatched)
            })
            .await;
        }
        QuotaCommand::Set {
            entity,
            values,
            exact_names,
            access,
        } => {
            let values = values.iter().map(|(key, value)| (key.name(), Some(*value)));
            let response = alter(&access, &entity, values.collect(), exact_names).await?;
            (access, response)
        }
        QuotaCommand::Delete {
            entity,
            keys,
            access,
            consent,
        } => {
            consent.require_confirmation("Delete these quotas?")?;
            let deleted = QuotaKey::ALL
                .into_iter()
                .filter(|key| keys.is_empty() || keys.contains(key));
            let response = alter(
                &access,
                &entity,
                deleted.map(|key| (key.name(), None)).collect(),
                false,
            )
            .await?;
            ensure!(
                response.changed,
                "there is no such quota; `chronik quota list` shows what exists"
            );
            (access, response)
        }
    };
    print_response(&access, &response, |altered| {
        render_table(COLUMNS, [&altered.quota])
    })
}

async fn alter(
    access: &AccessFlags,
    entity: &QuotaEntityFlags,
    values: Vec<(&str, Option<f64>)>,
    exact_names: bool,
) -> anyhow::Result<RestResponse<AlteredQuota>> {
    let count = values.len();
    let change = entity.to_change(values, exact_names);
    ensure!(change.values.len() == count, "a quota is given twice");
    rest_client(access)?
        .send(Method::PATCH, QUOTAS, &change)
        .await
        .context("cannot change the quotas")
}

fn parse_key_and_value(text: &str) -> anyhow::Result<(QuotaKey, f64)> {
    let (key, value) = text.split_once('=').context("expected KEY=NUMBER")?;
    let key = QuotaKey::from_name(key)?;
    Ok((key, parse_value(key, value).map_err(anyhow::Error::msg)?))
}

/// A rate of bytes takes a unit.
pub(crate) fn parse_value(key: QuotaKey, text: &str) -> Result<f64, &'static str> {
    match text.parse() {
        Ok(number) => Ok(number),
        Err(_) if key.name().ends_with("byte_rate") => {
            Ok(units::parse_bytes(text.trim_end_matches("/s"))? as f64)
        }
        Err(_) => Err("expected a number without a unit"),
    }
}

fn entity_name_cell(quota: &Quota, entity_type: &str) -> String {
    match quota.entity.get(entity_type) {
        Some(None) => DEFAULT_NAME.to_owned(),
        name => cell(&name),
    }
}
