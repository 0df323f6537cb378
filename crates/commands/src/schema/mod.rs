//! `chronik schema`: the commands for the built-in schema registry. They use the REST port of a gateway.
//!
//! Invariant: subjects and schemas are written by others, so their control characters never reach the terminal.

pub(crate) mod client;
mod delete;
mod diff;
pub(crate) mod file;
mod import;
mod readable;
pub(crate) mod settings;
pub(crate) mod version;
mod views;

use clap::Subcommand;
use serde_json::Value;

use crate::access::{AccessFlags, OutputFormat};
use crate::output::{escaped, escaped_json};

#[derive(Subcommand)]
pub enum SchemaCommand {
    /// List the subjects, each with its latest version.
    List(views::ListSchemasArgs),
    /// Show a version of a subject, or the schema with an id.
    Show(views::ShowSchemaArgs),
    /// Show the lines that differ between two versions of a subject.
    Diff(diff::DiffSchemaArgs),
    /// Register the schema of a file as the next version of a subject.
    Register(file::RegisterSchemaArgs),
    /// Check whether the schema of a file is compatible with a subject, and change nothing.
    ///
    /// Exit codes: 0 compatible; 1 incompatible (the reasons are printed), invalid, or no response; 64 usage error.
    Check(file::CheckSchemaArgs),
    /// Show or set the compatibility level of a subject, or the global one.
    Compatibility(settings::CompatibilityArgs),
    /// Show or set the mode of a subject, or the global one.
    Mode(settings::SchemaModeArgs),
    /// Delete a subject or one version. Its records stay readable, unless you add --permanent.
    Delete(delete::DeleteSchemaArgs),
    /// Copy another registry through its API, with the same ids and versions. Can be repeated.
    ///
    /// It copies all subjects that the login may read there, with their soft-deleted versions and levels, and the
    /// global level. Meanwhile this registry is in the mode IMPORT, and accepts no other schemas. A version whose id or
    /// number means something else here is left out and reported, as are the versions that refer to it.
    Import(import::ImportSchemasArgs),
}

pub async fn run(command: SchemaCommand) -> anyhow::Result<()> {
    match command {
        SchemaCommand::List(command) => command.run().await,
        SchemaCommand::Show(command) => command.run().await,
        SchemaCommand::Diff(command) => command.run().await,
        SchemaCommand::Register(command) => command.run().await,
        SchemaCommand::Check(command) => command.run().await,
        SchemaCommand::Compatibility(command) => command.run().await,
        SchemaCommand::Mode(command) => command.run().await,
        SchemaCommand::Delete(command) => command.run().await,
        SchemaCommand::Import(command) => command.run().await,
    }
}

/// Prints the document as JSON, or else the text.
fn print_result(access: &AccessFlags, document: &Value, text: &str) -> anyhow::Result<()> {
    let json = match access.output {
        OutputFormat::Table => return access.capture.print(text),
        OutputFormat::Json if access.capture.is_active() => format!("{document}\n"),
        OutputFormat::Json => format!("{document:#}\n"),
    };
    access.capture.print(&escaped_json(&json))
}

/// A subject as messages name it.
fn quoted(subject: &str) -> String {
    format!("'{}'", escaped(subject))
}

/// Without a name, the path of a subject's setting would be that of the global one.
fn parse_subject(text: &str) -> Result<String, &'static str> {
    match chronik_types::schema_subject::qualified_name("", text).is_empty() {
        true => Err("a subject needs a name"),
        false => Ok(text.to_owned()),
    }
}
