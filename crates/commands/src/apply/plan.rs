//! The steps of a plan, and how they are carried out.
//!
//! Invariants: a step makes one change, so a plan that has failed can be made again from what the cluster has then. A
//! step fails if the state that it was planned on has changed. Its request says so where the route can check that, and
//! otherwise the state is read again just before. The step of an ACL needs neither, because it names the whole ACL.

use anyhow::{Context as _, ensure};
use chronik_rest_types::{ClusterConfigs, ConfigChanges};
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::configs::DesiredConfigs;
use super::defaults::ApprovedLosses;
use super::location::TomlLocation;
use crate::rest::{RestClient, RestError, to_json};
use crate::schema::client::RegistryRestClient;
use crate::signals::InterruptHandler;
use crate::{output, progress};

pub struct TargetCluster {
    pub rest: RestClient,
    /// `None` if the file needs none.
    pub registry: Option<RegistryRestClient>,
    /// Empty if the file needs none.
    pub configs: ClusterConfigs,
}

#[derive(Default)]
pub struct ApplyPlan {
    pub steps: Vec<ApplyStep>,
    /// Steps of topics that wait for the last change of the defaults. Empty in a finished plan.
    pub after_defaults: Vec<ApplyStep>,
    /// What the steps leave different from the file, or what the file probably does not mean.
    pub warnings: Vec<String>,
}

/// A part of the response to a GET request, as it was when the plan was made.
struct Precondition {
    path: String,
    extract: Box<dyn Fn(&Value) -> Value>,
    value: Value,
}

pub struct ApplyStep {
    pub text: String,
    /// Whether it can delete records, or removes an ACL or a quota.
    pub deletes: bool,
    /// The line of its entry, such as "line 7".
    line: String,
    is_for_registry: bool,
    precondition: Option<Precondition>,
    /// Set only for a change of the defaults.
    pub approved_losses: Option<ApprovedLosses>,
    method: Method,
    path: String,
    body: Option<Value>,
}

impl ApplyStep {
    pub fn new(
        location: &TomlLocation,
        text: String,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Self {
        Self {
            text,
            deletes: false,
            line: location.to_string(),
            is_for_registry: false,
            precondition: None,
            approved_losses: None,
            method,
            path: path.to_owned(),
            body: Some(to_json(body)).filter(|body| !body.is_null()),
        }
    }

    pub fn with_deletion_flag(self, deletes: bool) -> Self {
        Self { deletes, ..self }
    }

    pub fn for_registry(self) -> Self {
        Self {
            is_for_registry: true,
            ..self
        }
    }

    /// `part` picks from the response at `path` what must still be `value`. A subject's missing setting is null.
    pub fn with_precondition(
        self,
        path: &str,
        part: impl Fn(&Value) -> Value + 'static,
        value: Value,
    ) -> Self {
        let (path, part) = (path.to_owned(), Box::new(part));
        Self {
            precondition: Some(Precondition {
                path,
                extract: part,
                value,
            }),
            ..self
        }
    }

    /// Has the controller check a change without making it.
    pub async fn validate_on_controller(self, rest: &RestClient) -> anyhow::Result<Self> {
        self.validate_with_inherited(rest, &DesiredConfigs::new())
            .await
    }

    /// Checks only the right to a step that the controller cannot check in advance. `configs_path` is a route for configs
    /// that needs the same role.
    pub async fn check_right(self, rest: &RestClient, configs_path: &str) -> anyhow::Result<Self> {
        let no_change = ConfigChanges {
            validate_only: true,
            ..ConfigChanges::default()
        };
        let checked = rest.send::<Value>(Method::PATCH, configs_path, &no_change);
        checked.await.with_context(|| self.line.clone())?;
        Ok(self)
    }

    /// `inherited` are values that the topic will get from an earlier step, and that the controller does not have yet.
    pub async fn validate_with_inherited(
        self,
        rest: &RestClient,
        inherited: &DesiredConfigs,
    ) -> anyhow::Result<Self> {
        let mut body = self.body.clone().unwrap_or_default();
        if let Some(configs) = body.get_mut("configs").and_then(Value::as_object_mut) {
            for (name, value) in inherited {
                let own = configs.entry(name).or_insert(Value::Null);
                if own.is_null() {
                    *own = value.as_deref().into();
                }
            }
        }
        body["validate_only"] = true.into();
        // Some of these values come only with an earlier step.
        if let Some(fields) = body.as_object_mut() {
            fields.remove("expected");
        }
        rest.send::<Value>(self.method.clone(), &self.path, &body)
            .await
            .with_context(|| self.line.clone())?;
        Ok(self)
    }
}

/// Sends a change of ACLs or quotas that has `validate_only`. Returns `None` if the controller is of the previous
/// release, which does not know that field, and checks the change only when it is made.
pub async fn validate_rules<T: DeserializeOwned>(
    rest: &RestClient,
    method: Method,
    path: &str,
    body: &impl Serialize,
) -> Result<Option<T>, RestError> {
    let checked = rest.send::<T>(method, path, body).await;
    match checked {
        Err(error) if lacks_validate_only(&error) => Ok(None),
        checked => Ok(Some(checked?.body)),
    }
}

/// The previous release has no problem type for this. If it names another field, the change would fail too.
fn lacks_validate_only(error: &RestError) -> bool {
    matches!(error, RestError::Refused { status: StatusCode::UNPROCESSABLE_ENTITY, reason, .. }
        if reason.starts_with(r#"the body has an unknown field "validate_only""#))
}

impl TargetCluster {
    pub async fn execute_steps(&self, steps: &[ApplyStep]) -> anyhow::Result<()> {
        let mut signals = InterruptHandler::install()?;
        let status = progress::WaitStatus::new(progress::bar(Some(steps.len() as u64)));
        for (done, step) in steps.iter().enumerate() {
            let made = || format!("made {done} of {} changes", steps.len());
            status.show(made());
            let sent = signals
                .run_to_completion(self.send_step(step))
                .await
                .with_context(made)?;
            let response =
                sent.with_context(|| format!("{}; {}: cannot {}", made(), step.line, step.text))?;
            let warnings = response["warnings"].as_array().into_iter().flatten();
            status
                .bar
                .suspend(|| output::warn(warnings.filter_map(Value::as_str)));
            status.bar.inc(1);
        }
        Ok(())
    }

    async fn send_step(&self, step: &ApplyStep) -> anyhow::Result<Value> {
        let (method, path) = (step.method.clone(), &step.path);
        let registry = self.registry.as_ref().filter(|_| step.is_for_registry);
        if let Some(Precondition {
            path,
            extract: part,
            value,
        }) = &step.precondition
        {
            let present = part(&match registry {
                Some(registry) => registry.get_optional(path).await?.unwrap_or_default(),
                None => self.rest.get(path).await?.body,
            });
            ensure!(
                present == *value,
                "the plan was made for {value}, but now there is {present}; apply the file again"
            );
        }
        if let Some(shown) = &step.approved_losses {
            shown.check_no_new_losses(&self.rest).await?;
        }
        Ok(match (registry, &step.body) {
            (Some(registry), body) => registry.request(method, path, body.as_ref()).await?.body,
            (None, Some(body)) => self.rest.send(method, path, body).await?.body,
            (None, None) => self.rest.send_without_body(method, path).await?.body,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_validate_only_counts_as_a_controller_that_cannot_check() {
        let is_skipped = |reason: &str| {
            lacks_validate_only(&RestError::Refused {
                status: StatusCode::UNPROCESSABLE_ENTITY,
                reason: reason.to_owned(),
                advice: "",
            })
        };
        let reasons = [
            r#"the body has an unknown field "validate_only"; known fields are acls"#,
            r#"the body has an unknown field "exact_names"; known fields are acls"#,
            r#"the body has an unknown field "acl"; known fields are acls, exact_names, validate_only"#,
            r#"acls[0] lacks the field "operation""#,
        ];
        assert_eq!(reasons.map(is_skipped), [true, false, false, false]);
    }
}
