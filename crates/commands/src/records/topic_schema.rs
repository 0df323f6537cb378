//! What `chronik topic produce` does about a topic's schemas if no flag names a format.
//!
//! Invariant: only a reply typed on the terminal changes the bytes that are written. The gateway decides on all else.

use std::io::{BufRead as _, Read as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use chronik_rest_types::{SchemaPart, SubjectSchema, TopicSchemas};
use reqwest::StatusCode;

use crate::output;
use crate::rest::{RestClient, RestError};

/// A gateway takes records while its registry is down, so the command must not wait long for that.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_BYTES_MAX: u64 = 1024;

/// The schema of keys or of values that would be written without it.
pub struct UnusedSchema {
    pub part: SchemaPart,
    schema: SubjectSchema,
}

/// The latest schemas of these parts. `path` is that of the topic. After an error, it is unknown whether it has any.
pub async fn fetch_latest_schemas(
    client: &RestClient,
    path: &str,
    parts: &[SchemaPart],
) -> anyhow::Result<Vec<UnusedSchema>> {
    if parts.is_empty() {
        return Ok(Vec::new());
    }
    let path = format!("{path}/schemas");
    let response = tokio::time::timeout(LOOKUP_TIMEOUT, client.get::<TopicSchemas>(&path)).await;
    let response =
        response.map_err(|_| anyhow!("no response within {} s", LOOKUP_TIMEOUT.as_secs()))?;
    let TopicSchemas { key, value, .. } = match response {
        // The write reports a missing topic, login or right.
        Err(RestError::Refused {
            status: StatusCode::NOT_FOUND | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN,
            ..
        }) => {
            return Ok(Vec::new());
        }
        response => response?.body,
    };
    let all = [(SchemaPart::Key, key), (SchemaPart::Value, value)];
    let requested = all.into_iter().filter(|(part, _)| parts.contains(part));
    Ok(requested
        .filter_map(|(part, schema)| {
            Some(UnusedSchema {
                part,
                schema: schema?,
            })
        })
        .collect())
}

impl UnusedSchema {
    /// Whether the person at the terminal wants the schema.
    pub fn ask_whether_to_use(&self) -> anyhow::Result<bool> {
        let (part, schema) = (self.part.name(), self.description());
        output::note(&format!("The topic's {part}s have {schema}."));
        let prompt = format!("Encode the JSON with it, as --{part}-format registry does? [Y/n] ");
        write!(std::io::stderr(), "{prompt}").context("cannot ask for the format")?;
        let mut reply = String::new();
        let mut input = std::io::stdin().lock().take(REPLY_BYTES_MAX);
        let size = input
            .read_line(&mut reply)
            .context("cannot read the answer")?;
        match reply.trim().to_lowercase().as_str() {
            "" | "y" | "yes" if size > 0 => Ok(true),
            "n" | "no" => Ok(false),
            _ => {
                bail!("nothing was written; give --{part}-format registry or --{part}-format text")
            }
        }
    }

    fn description(&self) -> String {
        let SubjectSchema {
            format,
            subject,
            version,
            ..
        } = &self.schema;
        output::escaped(&format!("the {format} schema {subject}, version {version}"))
    }
}
