//! `chronik profile` commands. They change only files of this machine.

use std::path::{Path, PathBuf, absolute};
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use reqwest::Url;
use serde::Serialize;

use crate::access::OutputFormat;
use crate::confirm::ConfirmFlag;
use crate::profile_file::{self, ClusterProfile, ProfileFolder};
use crate::rest::{base_url, http_client, to_json};
use crate::table::{Column, cell, render_table};
use crate::token::TokenSource;
use crate::usage::UsageError;
use crate::{output, password};

#[derive(Subcommand)]
pub enum ProfileCommand {
    /// Save the addresses of a cluster and a login. Without a password, each command asks for it.
    Create(CreateProfileArgs),
    /// List profiles. A star marks the one in use.
    List {
        /// Output format.
        #[arg(long, short, value_name = "FORMAT", default_value = "table")]
        output: OutputFormat,
    },
    /// Choose the profile for commands that name none.
    Use {
        /// A saved profile, or the file of one.
        #[arg(value_name = "NAME|PATH", required_unless_present = "none")]
        profile: Option<PathBuf>,
        /// Use no profile.
        #[arg(long, conflicts_with = "profile")]
        none: bool,
    },
    /// Delete a profile, and the password that was saved with it.
    Delete {
        /// The profile's name.
        #[arg(value_parser = profile_file::parse_name)]
        name: String,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
}

#[derive(Args)]
pub struct CreateProfileArgs {
    /// The profile's name.
    #[arg(value_parser = profile_file::parse_name)]
    name: String,
    /// REST address of a controller; https unless it says http://. Can be repeated or comma-separated.
    #[arg(
        long = "rest-url",
        value_name = "URL",
        value_delimiter = ',',
        required = true
    )]
    rest_urls: Vec<String>,
    /// PEM file with the CAs to trust. Default: those of the system.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The user to log in as.
    #[arg(long, alias = "login")]
    user: Option<String>,
    /// File from which each command reads the password.
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Read the password from standard input, and save it in a file that only you can read.
    #[arg(long, requires = "user", conflicts_with = "password_file")]
    password_stdin: bool,
    /// File from which each command reads an access token, in place of a user and its password.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["user", "password_file", "password_stdin"])]
    token_file: Option<PathBuf>,
}

#[derive(Serialize)]
struct ProfileRow {
    name: String,
    in_use: bool,
    user: Option<String>,
    rest: Vec<String>,
}

pub async fn run(command: ProfileCommand) -> anyhow::Result<()> {
    let profiles = ProfileFolder::for_current_user()?;
    let done = match command {
        ProfileCommand::List { output } => return list(&profiles, output),
        ProfileCommand::Create(new) => create(&profiles, new)?,
        ProfileCommand::Use {
            profile: Some(chosen),
            ..
        } => {
            let file = ProfileFolder::locate(&chosen)?;
            let profile = ClusterProfile::read(&file)?;
            profiles.set_current(Some(&file))?;
            format!("commands now go to {}", profile.rest.join(", "))
        }
        ProfileCommand::Use { profile: None, .. } => {
            profiles.set_current(None)?;
            "no profile is in use".to_owned()
        }
        ProfileCommand::Delete { name, consent } => {
            consent.require_confirmation(&format!(
                "Delete profile '{name}', and its saved password?"
            ))?;
            profiles.delete(&name)?;
            format!("deleted profile '{name}'")
        }
    };
    output::print_line(&output::escaped(&done))
}

fn create(profiles: &ProfileFolder, new: CreateProfileArgs) -> anyhow::Result<String> {
    let rest = Vec::from_iter(new.rest_urls.iter().map(|url| base_url(url, "https")));
    let is_valid = |text: &String| {
        !text.contains('@')
            && Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
    };
    ensure!(
        rest.iter().all(is_valid),
        UsageError("--rest-url must be like https://host:port, without a login".to_owned())
    );
    // The files are read now, so that a mistake shows at once.
    if let Some(file) = &new.ca_file {
        http_client(Some(file), Duration::ZERO)?;
    }
    if let Some(file) = &new.token_file {
        ensure!(
            TokenSource::from_file(file)?.is_rereadable(),
            UsageError("--token-file must be a file that can be read again".to_owned())
        );
    }
    let stdin = Path::new(password::STDIN);
    let source = new
        .password_file
        .as_deref()
        .or(new.password_stdin.then_some(stdin));
    let user = new.user.as_deref().unwrap_or_default();
    let password = source.map(|file| password::read(file, user)).transpose()?;
    // A pipe cannot be read again.
    let lasting = source.filter(|file| *file != stdin && file.is_file());
    let profile = ClusterProfile {
        rest,
        ca_file: new.ca_file.map(absolute).transpose()?,
        user: new.user,
        password_file: lasting.map(absolute).transpose()?,
        token_file: new.token_file.map(absolute).transpose()?,
    };
    let file = profiles.create(&new.name, profile, password.filter(|_| lasting.is_none()))?;
    Ok(format!(
        "created {}; make it the default with `chronik profile use {}`",
        file.display(),
        new.name
    ))
}

fn list(profiles: &ProfileFolder, format: OutputFormat) -> anyhow::Result<()> {
    let (mut files, current) = (profiles.list()?, profiles.current());
    if let Some(current) = &current
        && files.iter().all(|(_, file)| file != current)
    {
        files.push((current.display().to_string(), current.clone()));
    }
    let rows = Vec::from_iter(files.into_iter().map(|(name, file)| {
        let read = ClusterProfile::read(&file)
            .inspect_err(|error| output::note(&format!("warning: {error:#}")));
        let ClusterProfile { user, rest, .. } = read.unwrap_or_default();
        ProfileRow {
            name,
            in_use: current == Some(file),
            user,
            rest,
        }
    }));
    let columns: &[Column<ProfileRow>] = &[
        ("NAME", |row| {
            cell(&row.name) + if row.in_use { " *" } else { "" }
        }),
        ("USER", |row| cell(&row.user)),
        ("REST", |row| cell(&row.rest)),
    ];
    match format {
        OutputFormat::Json => output::print_json(&serde_json::json!({"profiles": to_json(&rows)})),
        OutputFormat::Table => output::print(&render_table(columns, &rows)),
    }
}
