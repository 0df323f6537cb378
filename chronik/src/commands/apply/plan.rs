//! The steps of a plan, and how they are carried out.
//!
//! Invariant: a step makes one change, so a plan that has failed can be made again from what the cluster has then.

use anyhow::Context as _;
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;

use super::levels;
use super::place::Place;
use crate::commands::schema::client::Registry;
use crate::output;
use crate::rest::{RestClient, to_json};

pub struct Cluster {
    pub rest: RestClient,
    /// `None` if the file needs none.
    pub registry: Option<Registry>,
}

pub struct Step {
    pub text: String,
    /// Whether it can delete records, or removes an ACL or a quota.
    pub deletes: bool,
    /// The line of its entry, such as "line 7".
    line: String,
    is_for_registry: bool,
    /// The subject whose compatibility level does not count for this request.
    unchecked_subject: Option<String>,
    method: Method,
    path: String,
    body: Option<Value>,
}

impl Step {
    pub fn new(
        place: &Place,
        text: String,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Self {
        Self {
            text,
            deletes: false,
            line: place.to_string(),
            is_for_registry: false,
            unchecked_subject: None,
            method,
            path: path.to_owned(),
            body: Some(to_json(body)).filter(|body| !body.is_null()),
        }
    }

    pub fn deleting(self, deletes: bool) -> Self {
        Self { deletes, ..self }
    }

    pub fn for_registry(self) -> Self {
        Self {
            is_for_registry: true,
            ..self
        }
    }

    pub fn unchecked_for(self, subject: Option<String>) -> Self {
        Self {
            unchecked_subject: subject,
            ..self
        }
    }

    /// Has the controller check a change of a topic without making it.
    pub async fn checked(self, rest: &RestClient) -> anyhow::Result<Self> {
        let mut body = self.body.clone().unwrap_or_default();
        body["validate_only"] = true.into();
        rest.send::<Value>(self.method.clone(), &self.path, &body)
            .await
            .with_context(|| self.line.clone())?;
        Ok(self)
    }
}

impl Cluster {
    pub async fn carry_out(&self, steps: &[Step]) -> anyhow::Result<()> {
        for (done, step) in steps.iter().enumerate() {
            let failed = || {
                format!(
                    "made {done} of {} changes; {}: cannot {}",
                    steps.len(),
                    step.line,
                    step.text
                )
            };
            let response = self.send(step).await.with_context(failed)?;
            let warnings = response["warnings"].as_array().into_iter().flatten();
            for warning in warnings.filter_map(Value::as_str) {
                output::note(&format!("warning: {}", output::escaped(warning)));
            }
        }
        Ok(())
    }

    async fn send(&self, step: &Step) -> anyhow::Result<Value> {
        let (method, path) = (step.method.clone(), &step.path);
        let registry = self.registry.as_ref().filter(|_| step.is_for_registry);
        Ok(match (registry, &step.body) {
            (Some(registry), body) => {
                let request = registry.request(method, path, body.as_ref());
                match &step.unchecked_subject {
                    Some(subject) => levels::suspended(registry, subject, request).await?.body,
                    None => request.await?.body,
                }
            }
            (None, Some(body)) => self.rest.send(method, path, body).await?.body,
            (None, None) => self.rest.request(method, path).await?.body,
        })
    }
}
