//! `chronik acl` commands.

pub(crate) mod rules;

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    Acl, AclChanges, AclExplainQuery, AclExplanation, AclQuery, Acls, NO_ROLE, SecurityStatus,
};
use chronik_security::acl::{CLUSTER, Operation, ResourceType};
use chronik_security::principal::{IdentitySource, with_principal_type};
use clap::{Args, Subcommand};
use reqwest::Method;

use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::paths::ACLS;
use crate::request::{get_and_print, print_response, rest_client};
use crate::rest::{RestClient, RestResponse, with_query};
use crate::table::{Column, cell, render_table};
use crate::usage::UsageError;
use crate::watch::ReadFlags;
use rules::AclRuleFlags;

const COLUMNS: &[Column<Acl>] = &[
    ("PERMISSION", |row| cell(&row.permission)),
    ("PRINCIPAL", |row| cell(&row.principal)),
    ("HOST", |row| cell(&row.host)),
    ("OPERATION", |row| cell(&row.operation)),
    ("RESOURCE", |row| cell(&row.resource_type)),
    ("PATTERN", |row| cell(&row.pattern_type)),
    ("NAME", |row| cell(&row.resource_name)),
];
const MIRROR_COLUMNS: &[Column<Acl>] = &[("MIRROR", |row| cell(&row.mirror))];

#[derive(Subcommand)]
pub enum AclCommand {
    /// List ACLs, or only those that apply to a user or a resource.
    List {
        /// Only ACLs that apply to this user, or to Group:NAME.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        resource: ResourceFlags,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Allow or deny operations. ACLs that exist already are no error.
    Add {
        #[command(flatten)]
        rules: AclRuleFlags,
        /// Take the names exactly as they are written, although they look like mistakes, such as a,b or a*.
        #[arg(long)]
        exact_names: bool,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Remove the ACLs that `add` makes with the same flags. Fails if none of them exists.
    Remove {
        #[command(flatten)]
        rules: AclRuleFlags,
        #[command(flatten)]
        access: AccessFlags,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
    /// Show whether a user may do something, and which ACL decides. The exit code is 0 either way.
    Explain {
        /// The user's name, or Group:NAME for a token that names this group.
        #[arg(long, value_name = "NAME")]
        user: String,
        /// A group that the user's token names. Can be repeated.
        #[arg(long, value_name = "GROUP")]
        member_of: Vec<String>,
        /// How the client logs in. Default: token with --member-of, else password.
        #[arg(long, value_name = "WAY", value_parser = IdentitySource::LOGINS.map(IdentitySource::name))]
        logs_in_with: Option<String>,
        /// The client's IP address. Without it, only ACLs for all hosts count.
        #[arg(long, value_name = "ADDRESS")]
        host: Option<String>,
        /// Such as read, write or describe.
        #[arg(long)]
        operation: Operation,
        #[command(flatten)]
        resource: ResourceFlags,
        #[command(flatten)]
        reading: ReadFlags,
    },
}

#[derive(Args)]
#[group(multiple = false)]
pub struct ResourceFlags {
    /// For this topic.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// For this group.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// For this transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// For the cluster.
    #[arg(long)]
    cluster: bool,
}

impl ResourceFlags {
    fn type_and_name(self) -> Option<(String, String)> {
        let flags = [
            (ResourceType::Topic, self.topic),
            (ResourceType::Group, self.group),
            (ResourceType::TransactionalId, self.transactional_id),
            (
                ResourceType::Cluster,
                self.cluster.then(|| CLUSTER.to_owned()),
            ),
        ];
        flags
            .into_iter()
            .find_map(|(resource_type, name)| Some((resource_type.to_string(), name?)))
    }
}

pub async fn run(command: AclCommand) -> anyhow::Result<()> {
    match command {
        AclCommand::List {
            user,
            resource,
            reading,
        } => {
            let (resource_type, resource_name) = resource.type_and_name().unzip();
            let query = AclQuery {
                principal: user.as_deref().map(with_principal_type),
                resource_type,
                resource_name,
            };
            get_and_print(&reading, &with_query(ACLS, &query), render_list).await
        }
        AclCommand::Add {
            rules,
            exact_names,
            access,
        } => {
            let client = rest_client(&access)?;
            let response = send_acl_changes(
                &client,
                ACLS,
                rules.acls().map_err(UsageError)?,
                exact_names,
            )
            .await
            .context("cannot add the ACLs")?;
            warn_unless_enforced(&client).await;
            print_response(&access, &response, |added| render_change("added", added))
        }
        AclCommand::Remove {
            rules,
            access,
            consent,
        } => {
            consent.require_confirmation("Remove these ACLs?")?;
            let response = send_acl_changes(
                &rest_client(&access)?,
                "/v1/acls/delete",
                rules.acls_to_remove().map_err(UsageError)?,
                false,
            )
            .await
            .context("cannot remove the ACLs")?;
            ensure!(
                !response.acls.is_empty(),
                "there is no such ACL; `chronik acl list` shows what exists"
            );
            print_response(&access, &response, |removed| {
                render_change("removed", removed)
            })
        }
        AclCommand::Explain {
            user,
            member_of,
            logs_in_with,
            host,
            operation,
            resource,
            reading,
        } => {
            let missing = || UsageError(rules::NO_RESOURCE.to_owned());
            let (resource_type, resource_name) = resource.type_and_name().ok_or_else(missing)?;
            let operation = operation.to_string();
            let explain_query = AclExplainQuery {
                principal: with_principal_type(&user),
                source: logs_in_with,
                groups: (!member_of.is_empty()).then(|| member_of.join("\n")),
                host,
                operation,
                resource_type,
                resource_name,
            };
            get_and_print(
                &reading,
                &with_query("/v1/acls/explain", &explain_query),
                render_explanation,
            )
            .await
        }
    }
}

/// The ACLs are already stored, so the command does not fail if this lookup does.
pub(crate) async fn warn_unless_enforced(client: &RestClient) {
    let status = client.get::<SecurityStatus>("/v1/cluster/security").await;
    let mut open = status.iter().flat_map(|status| &status.open);
    if let Some(finding) = open.find(|finding| finding.kind == "acls") {
        output::note(&format!(
            "warning: {} ({}); see `chronik cluster security`",
            finding.detail,
            finding.subjects.join(", ")
        ));
    }
}

async fn send_acl_changes(
    client: &RestClient,
    path: &str,
    acls: Vec<Acl>,
    exact_names: bool,
) -> anyhow::Result<RestResponse<Acls>> {
    let changes = AclChanges {
        acls,
        exact_names,
        validate_only: false,
    };
    Ok(client.send(Method::POST, path, &changes).await?)
}

fn render_list(all: &Acls) -> String {
    let mut columns = COLUMNS.to_vec();
    if all.acls.iter().any(|acl| acl.mirror.is_some()) {
        columns.extend_from_slice(MIRROR_COLUMNS);
    }
    let unmatched = all.acls.iter().filter_map(|acl| acl.unmatched.as_deref());
    render_table(&columns, &all.acls) + &render_unmatched(unmatched)
}

/// The warnings below a list of ACLs or quotas.
pub(crate) fn render_unmatched<'a>(reasons: impl Iterator<Item = &'a str>) -> String {
    let lines = reasons.map(|why| ["warning: ", &output::escaped(why), "\n"].concat());
    BTreeSet::from_iter(lines).into_iter().collect()
}

fn render_change(verb: &str, changed: &Acls) -> String {
    format!(
        "{verb} {}\n{}",
        count_with_noun(changed.acls.len(), "ACL"),
        render_table(COLUMNS, &changed.acls)
    )
}

fn render_explanation(explanation: &AclExplanation) -> String {
    let outcome = if explanation.allowed {
        "allowed"
    } else {
        "denied"
    };
    let mut text = format!("{outcome}: {}\n", cell(&explanation.reason));
    for group in &explanation.groups {
        let role = group.role.as_deref().unwrap_or(NO_ROLE);
        text += &format!("group: {} (role {role})\n", cell(&group.name));
    }
    for note in &explanation.notes {
        text += &format!("note: {}\n", cell(note));
    }
    text
}
