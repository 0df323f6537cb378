//! The flags that every management command has.

use clap::{Args, ValueEnum};

use crate::capture::OutputCapture;
use crate::target::LoginFlags;

/// How to reach the controllers and how to print the result: the same for every management command.
#[derive(Args)]
pub struct AccessFlags {
    /// REST address of a controller or gateway. Can be repeated or comma-separated: if one does not respond, the next
    /// is tried. srv:NAME stands for the targets of SRV records. Default: the profile's, or 127.0.0.1:8080.
    #[arg(
        long = "rest-url",
        value_name = "URL",
        env = "CHRONIK_REST_URL",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub rest_urls: Vec<String>,
    /// Output format: a table, or the JSON of the REST API.
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    pub(crate) output: OutputFormat,
    /// How long to wait for a response: milliseconds, or a duration such as 2m.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = crate::units::parse_millis)]
    pub(crate) timeout_ms: u64,
    #[command(flatten)]
    pub(crate) login: Box<LoginFlags>,
    #[arg(skip)]
    pub(crate) capture: Box<OutputCapture>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    Table,
    Json,
}
