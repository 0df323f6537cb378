//! `chronik user` commands.
//!
//! Invariant: no flag takes a password, because every user of a machine can read a command's arguments.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use chronik_rest_types::{
    GroupRole, GroupRoles, Identity, NO_ROLE, NewGroupRole, NewUser, User, UserChange, Users,
};
use chronik_security::principal::IdentitySource;
use clap::builder::{NonEmptyStringValueParser, PossibleValue};
use clap::{ArgGroup, Args, Subcommand};
use reqwest::Method;

use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::request::{get_and_print, print_response, rest_client};
use crate::rest::path_segment;
use crate::table::{Column, cell, render_labelled, render_table};
use crate::watch::ReadFlags;
use crate::{output, password};

const USERS: &str = "/v1/users";
const COLUMNS: &[Column<User>] = &[
    ("NAME", |row| cell(&row.name)),
    ("ROLE", |row| cell(&row.role)),
    ("PASSWORD FOR", |row| cell(&row.mechanisms)),
    ("LOGS IN WITH", |row| cell(&row.logins)),
];
const GROUP_ROLES: &str = "/v1/group-roles";
const GROUP_COLUMNS: &[Column<GroupRole>] = &[
    ("GROUP", |row| cell(&row.name)),
    ("ROLE", |row| cell(&row.role)),
];

#[derive(Subcommand)]
pub enum UserCommand {
    /// List users, with their roles.
    List {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Create a user. Asks for the password unless a flag says where it is.
    Create {
        #[command(flatten)]
        flags: UserFlags,
        /// If the user exists, show it and change nothing.
        #[arg(long)]
        if_missing: bool,
    },
    /// Change a user's role, password or logins. Without flags, asks for a new password.
    Set(UserFlags),
    /// Delete a user, which ends its connections. Its ACLs and quotas stay.
    Delete {
        #[command(flatten)]
        access: AccessFlags,
        /// The user's name.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
    /// End all sessions of a name in the console, and refuse its older tokens everywhere.
    ///
    /// The person can sign on again, so disable the account at the identity provider first. A password stays valid.
    /// Tokens without the claim `iat` are refused for this name for good.
    Logout {
        #[command(flatten)]
        access: AccessFlags,
        /// The name, as `user whoami` and the audit log show it. It need not be a stored user.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// List the groups that have a role. Tokens name the groups of their users.
    GroupRoles {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Give a role to all clients whose tokens name a group.
    SetGroupRole {
        #[command(flatten)]
        access: AccessFlags,
        /// The group, as tokens name it.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        group: String,
        /// With none, the group loses its role.
        #[arg(value_parser = [NO_ROLE, "read", "operate", "administer"])]
        role: String,
    },
    /// Show as which user, and with which role, commands act.
    Whoami {
        #[command(flatten)]
        reading: ReadFlags,
    },
}

#[derive(Args)]
#[command(group = ArgGroup::new("source"))]
pub struct UserFlags {
    /// The user's name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// What the user may do with these commands and REST.
    #[arg(long, value_parser = [
        PossibleValue::new(NO_ROLE).help("Nothing; for a Kafka client, whose rights come from ACLs"),
        PossibleValue::new("read").help("See the state of the cluster"),
        PossibleValue::new("operate").help("Also manage topics, partitions and brokers"),
        PossibleValue::new("administer").help("Everything, and a super user of Kafka's protocol"),
    ])]
    role: Option<String>,
    /// Read the new password from this file.
    #[arg(long, value_name = "FILE", group = "source")]
    password_file: Option<PathBuf>,
    /// Read the new password from standard input.
    #[arg(long, group = "source")]
    password_stdin: bool,
    /// The user has no password, and logs in by certificate or token.
    #[arg(long, group = "source")]
    no_password: bool,
    /// How the user may log in, comma-separated. Its role goes with each of these, and other logins of its name are
    /// refused. Without password in the list, the user has none.
    #[arg(long, value_name = "WAYS", value_delimiter = ',', value_parser = IdentitySource::LOGINS.map(IdentitySource::name))]
    logs_in_with: Option<Vec<String>>,
    #[command(flatten)]
    access: AccessFlags,
}

impl UserFlags {
    fn read_new_password(&self, may_prompt: bool) -> anyhow::Result<Option<String>> {
        let stdin = self.password_stdin.then_some(Path::new(password::STDIN));
        let file = self.password_file.as_deref().or(stdin);
        if file.is_none() && (self.no_password || !may_prompt) {
            return Ok(None);
        }
        let login = &self.access.login;
        login.check_encrypted(&login.resolve_target(&self.access.rest_urls)?.urls)?;
        let password = match file {
            Some(file) => password::read(file, &self.name)?,
            None => password::prompt_twice(&self.name)?,
        };
        Ok(Some(password.expose().to_owned()))
    }
}

pub async fn run(command: UserCommand) -> anyhow::Result<()> {
    match command {
        UserCommand::List { reading } => {
            get_and_print(&reading, USERS, |all: &Users| {
                render_table(COLUMNS, &all.users)
            })
            .await
        }
        UserCommand::Create { flags, if_missing } => {
            let path = user_path(&flags.name);
            let listed = flags.logs_in_with.as_ref();
            let may_prompt = listed
                .is_none_or(|all| all.iter().any(|one| one == IdentitySource::Password.name()));
            let body = NewUser {
                password: flags.read_new_password(may_prompt)?,
                logins: flags.logs_in_with,
                name: flags.name,
                role: flags.role,
            };
            let client = rest_client(&flags.access)?;
            if if_missing && let Ok(user) = client.get(&path).await {
                return print_response(&flags.access, &user, render);
            }
            let response = client.send(Method::POST, USERS, &body).await;
            print_response(
                &flags.access,
                &response.context("cannot create the user")?,
                render,
            )
        }
        UserCommand::Set(flags) => {
            let body = UserChange {
                password: flags
                    .read_new_password(flags.role.is_none() && flags.logs_in_with.is_none())?,
                logins: flags.logs_in_with,
                remove_password: flags.no_password,
                role: flags.role,
            };
            let response = rest_client(&flags.access)?
                .send(Method::PATCH, &user_path(&flags.name), &body)
                .await;
            print_response(
                &flags.access,
                &response.context("cannot change the user")?,
                render,
            )
        }
        UserCommand::Delete {
            access,
            name,
            consent,
        } => {
            consent.require_confirmation(&format!(
                "Delete user '{}', and end its connections?",
                cell(&name)
            ))?;
            let response = rest_client(&access)?
                .send_without_body::<()>(Method::DELETE, &user_path(&name))
                .await;
            response.context("cannot delete the user")?;
            if access.output == OutputFormat::Table {
                output::print_line(&format!(
                    "deleted user '{}'; its ACLs and quotas stay",
                    cell(&name)
                ))?;
            }
            Ok(())
        }
        UserCommand::Logout { access, name } => revoke_sessions_and_tokens(&access, &name).await,
        UserCommand::GroupRoles { reading } => {
            get_and_print(&reading, GROUP_ROLES, |all: &GroupRoles| {
                render_table(GROUP_COLUMNS, &all.groups)
            })
            .await
        }
        UserCommand::SetGroupRole {
            access,
            group,
            role,
        } => set_group_role(&access, &group, role).await,
        UserCommand::Whoami { reading } => {
            get_and_print(&reading, "/v1/whoami", render_identity).await
        }
    }
}

async fn revoke_sessions_and_tokens(access: &AccessFlags, name: &str) -> anyhow::Result<()> {
    let sessions = format!("{}/sessions", user_path(name));
    let response = rest_client(access)?
        .send_without_body::<()>(Method::DELETE, &sessions)
        .await;
    response.context("cannot log the user out")?;
    if access.output == OutputFormat::Table {
        output::print_line(&format!(
            "the sessions and tokens that have exactly the name '{}' now are no longer accepted",
            cell(&name)
        ))?;
    }
    Ok(())
}

async fn set_group_role(access: &AccessFlags, group: &str, role: String) -> anyhow::Result<()> {
    let (client, path) = (
        rest_client(access)?,
        format!("{GROUP_ROLES}/{}", path_segment(group)),
    );
    if role != NO_ROLE {
        let response = client
            .send(Method::PUT, &path, &NewGroupRole { role })
            .await;
        let response = response.context("cannot set the role")?;
        return print_response(access, &response, |set: &GroupRole| {
            render_table(GROUP_COLUMNS, [set])
        });
    }
    let response = client.send_without_body::<()>(Method::DELETE, &path).await;
    response.context("cannot remove the role")?;
    if access.output == OutputFormat::Table {
        output::print_line(&format!(
            "group '{}' has no role; its ACLs stay",
            cell(&group)
        ))?;
    }
    Ok(())
}

fn user_path(name: &str) -> String {
    format!("{USERS}/{}", path_segment(name))
}

fn render(user: &User) -> String {
    render_table(COLUMNS, [user])
}

fn render_identity(identity: &Identity) -> String {
    let mut text = render_labelled(
        8,
        &[
            ("user", cell(&identity.name)),
            ("role", cell(&identity.role)),
            ("source", cell(&identity.source)),
            ("groups", cell(&identity.groups)),
        ],
    );
    if identity.without_controller {
        text +=
            "no controller has answered, so this is the gateway's view; only records are served\n";
    } else if !identity.login_required {
        text += "this controller asks for no login: security.rest-login is not set\n";
    }
    text
}
