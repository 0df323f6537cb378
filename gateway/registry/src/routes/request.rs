//! One request: its parameters, its caller's rights and quota, and the ways to read and change the registry.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use bytes::Bytes;
use chronik_gateway_core::feature::ClientContext;
use chronik_gateway_core::feature::rights::{DESCRIBE_TOPIC, acl_topic};
use chronik_gateway_core::{MemoryReservation, QuotaThrottle, RequiredRight};
use chronik_rest::audited_body::AuditedBody;
use chronik_rest::{BODY_BYTES_MAX, RestCaller};
use chronik_schemas::SchemaRef;
use chronik_types::schema_subject::{
    context_prefix, is_qualified, qualified_name, split_context, subject_context,
};
use chronik_types::topic_config::SCHEMAS_TOPIC;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::changes::{ChangeContext, RegistryChange};
use crate::error::RegistryError::{self, BadRequest, InvalidSubject};
use crate::error::Result;
use crate::ids::ID_MAX;
use crate::settings::RegistryScope;
use crate::state::{DeletedFilter, RegisteredVersion, RegistryState, VersionSelector};
use crate::store::{RegistryStore, RegistryView};

/// Quotas for this client id apply to the routes.
const CLIENT_ID: &str = "chronik-registry";
const SUBJECT_BYTES_MAX: usize = 1000;
/// Begins a prefix that applies in every context.
const ALL_CONTEXTS: &str = ":*:";
/// Confluent's registry has settings for all contexts under this one.
const GLOBAL_CONTEXT: &str = "__GLOBAL";

/// Clones share it.
#[derive(Clone)]
pub struct RegistryRequest(Arc<RegistryRequestState>);

struct RegistryRequestState {
    store: Arc<RegistryStore>,
    client: ClientContext,
    throttle: QuotaThrottle,
    audited: Option<AuditedBody>,
    path: HashMap<String, String>,
    query: Vec<(String, String)>,
    body: Bytes,
    _memory: MemoryReservation,
}

impl FromRequest<Arc<RegistryStore>> for RegistryRequest {
    type Rejection = RegistryError;

    async fn from_request(request: Request, store: &Arc<RegistryStore>) -> Result<Self> {
        let (mut parts, body) = request.into_parts();
        let caller = parts.extensions.get::<RestCaller>().cloned();
        let caller = caller.expect("the guard names the caller of each request");
        let client =
            ClientContext::with_audit_action("SchemaRegistry", &store.gateway, caller, CLIENT_ID);
        let throttle = client.quota_throttle(DESCRIBE_TOPIC);
        if throttle.time_ms() > 0 {
            return Err(RegistryError::OverQuota(throttle.time_ms()));
        }
        let path = Option::<Path<_>>::from_request_parts(&mut parts, &()).await;
        let path = path.map_err(|error| BadRequest(error.body_text()))?;
        let query = Query::try_from_uri(&parts.uri);
        let Query(query) = query.map_err(|error| BadRequest(error.body_text()))?;
        let body = axum::body::to_bytes(body, BODY_BYTES_MAX)
            .await
            .map_err(|_| {
                RegistryError::TooLarge(format!(
                    "the request is incomplete, or has more than {BODY_BYTES_MAX} bytes"
                ))
            })?;
        Ok(Self(Arc::new(RegistryRequestState {
            store: store.clone(),
            client,
            throttle,
            audited: parts.extensions.remove(),
            path: path.map(|Path(path)| path).unwrap_or_default(),
            query,
            _memory: store.gateway.force_reserve_request_memory(body.len()),
            body,
        })))
    }
}

impl RegistryRequest {
    pub fn store(&self) -> &RegistryStore {
        &self.0.store
    }

    pub fn path_parameter(&self, name: &str) -> Option<&str> {
        self.0.path.get(name).map(String::as_str)
    }

    /// An empty value counts as none.
    pub fn query_parameter(&self, name: &str) -> Option<&str> {
        self.query_parameters(name)
            .last()
            .filter(|value| !value.is_empty())
    }

    /// The values of a parameter that may be repeated.
    pub fn query_parameters<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let named = self.0.query.iter().filter(move |one| one.0 == name);
        named.map(|one| one.1.as_str())
    }

    /// The context of the URL. Empty for the default one.
    fn context(&self) -> &str {
        let context = self.path_parameter("context").unwrap_or_default();
        let context = context.trim_matches(':');
        context.strip_prefix('.').unwrap_or(context)
    }

    /// The subject or context by which an id is looked up. Empty if the request names none.
    pub fn subject_for_id_lookup(&self) -> String {
        let subject = self.query_parameter("subject").unwrap_or_default();
        match self
            .path_parameter("context")
            .filter(|_| !is_qualified(subject))
        {
            Some(_) => context_prefix(self.context()) + subject,
            None => subject.to_owned(),
        }
    }

    pub fn has_flag(&self, name: &str) -> bool {
        (self.query_parameter(name)).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn deleted_filter(&self) -> DeletedFilter {
        match (self.has_flag("deletedOnly"), self.has_flag("deleted")) {
            (true, _) => DeletedFilter::Only,
            (false, true) => DeletedFilter::Shown,
            (false, false) => DeletedFilter::Hidden,
        }
    }

    /// The subjects that `subjectPrefix` selects, and that the caller may see. Without it, those of all contexts.
    pub fn visible_subjects<'a>(
        &'a self,
        state: &'a RegistryState,
        deleted: DeletedFilter,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let default = self.path_parameter("context").map_or(ALL_CONTEXTS, |_| "");
        let prefix = self.query_parameter("subjectPrefix").unwrap_or(default);
        let (context, start) = match prefix.strip_prefix(ALL_CONTEXTS) {
            Some(start) => (None, start),
            None if is_qualified(prefix) => {
                (Some(subject_context(prefix)), split_context(prefix).1)
            }
            None => (Some(self.context()), prefix),
        };
        state.subjects("", deleted).filter(move |subject| {
            let (own, name) = split_context(subject);
            context.is_none_or(|context| context == own)
                && name.starts_with(start)
                && self.is_allowed(DESCRIBE_TOPIC, subject)
        })
    }

    /// Applies `offset` and `limit`. A negative number counts as none.
    pub fn paginate<I: Iterator>(
        &self,
        items: I,
    ) -> Result<impl Iterator<Item = I::Item> + use<I>> {
        let number = |name| match self.query_parameter(name).map(str::parse::<i64>) {
            Some(Err(_)) => Err(BadRequest(format!("{name} is not a number"))),
            Some(Ok(number)) => Ok(usize::try_from(number).ok()),
            None => Ok(None),
        };
        let (offset, limit) = (number("offset")?, number("limit")?);
        Ok(items
            .skip(offset.unwrap_or(0))
            .take(limit.unwrap_or(usize::MAX)))
    }

    /// The subject or context in the path, or the whole registry.
    pub fn scope(&self) -> Result<RegistryScope> {
        let name = qualified_name(
            self.context(),
            self.path_parameter("subject").unwrap_or_default(),
        );
        match split_context(&name) {
            ("", "") => Ok(None),
            (_, "") => check_subject_name(&name).map(|()| Some(name.into())),
            _ => qualified_subject("", &name).map(Some),
        }
    }

    /// The subject in the path, on which the caller must have this right.
    pub fn authorize_path_subject(&self, right: RequiredRight) -> Result<Arc<str>> {
        let subject = qualified_subject(
            self.context(),
            self.path_parameter("subject").unwrap_or_default(),
        )?;
        self.authorize(right, Some(&subject))?;
        Ok(subject)
    }

    pub fn version_selector(&self) -> Result<VersionSelector> {
        match self.path_parameter("version").unwrap_or_default() {
            text if text == "-1" || text.eq_ignore_ascii_case("latest") => {
                Ok(VersionSelector::Latest)
            }
            text => match text.parse() {
                Ok(number @ 1..=ID_MAX) => Ok(VersionSelector::Number(number)),
                _ => Err(RegistryError::InvalidVersion(text.to_owned())),
            },
        }
    }

    pub fn check_body_size(&self, bytes_max: usize) -> Result<()> {
        match self.0.body.len() > bytes_max {
            true => Err(RegistryError::TooLarge(format!(
                "the request has more than {bytes_max} bytes"
            ))),
            false => Ok(()),
        }
    }

    pub fn parse_body<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        let body = &self.0.body;
        serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body))
    }

    /// Records the decision. The whole registry takes the ACLs of its own topic.
    pub fn authorize(&self, right: RequiredRight, subject: Option<&str>) -> Result<()> {
        let (client, topic) = (&self.0.client, subject.map_or(SCHEMAS_TOPIC, acl_topic));
        (client.authorize(right, topic)).map_err(|_| RegistryError::Forbidden {
            user: client.principal().as_str().to_owned(),
            operation: right.right().operation.name(),
            topic: topic.to_owned(),
        })
    }

    /// Unlike `authorize`, this writes nothing to the audit log.
    pub fn is_allowed(&self, right: RequiredRight, subject: &str) -> bool {
        self.0.client.is_allowed(right, acl_topic(subject))
    }

    /// The first version through which the caller can read the schema.
    pub fn readable_version(
        &self,
        state: &RegistryState,
        schema: SchemaRef,
    ) -> Option<RegisteredVersion> {
        state.readable_version(schema, &self.subject_for_id_lookup(), &|topic| {
            self.0.client.is_allowed(DESCRIBE_TOPIC, topic)
        })
    }

    /// Makes the request's line in the audit log that of a change, with these details.
    pub fn set_audit_details(&self, details: &Value) {
        if let Some(audited) = &self.0.audited {
            audited.set(&details.to_string());
        }
    }

    /// Runs a query on the latest state that the gateway can get.
    pub async fn query_latest_state<T: Send + 'static>(
        &self,
        query: impl FnOnce(&RegistryRequest, &RegistryState) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.query_view(self.store().fresh_or_stale_view().await?, query)
            .await
    }

    pub async fn query_view<T: Send + 'static>(
        &self,
        view: RegistryView,
        query: impl FnOnce(&RegistryRequest, &RegistryState) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let call = self.clone();
        let work = move || call.charge_request_time(|| view.query(|state| query(&call, state)));
        self.store().threads.run(work).await?
    }

    pub async fn apply_change<T: Send + 'static>(
        &self,
        decide: impl Fn(&ChangeContext<'_>) -> Result<RegistryChange<T>> + Send + Sync + 'static,
    ) -> Result<T> {
        let call = self.clone();
        let decide =
            move |context: &ChangeContext<'_>| call.charge_request_time(|| decide(context));
        self.store().apply_change(Arc::new(decide)).await
    }

    fn charge_request_time<T>(&self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = work();
        self.0.throttle.charge_time(began.elapsed());
        result
    }
}

/// The full name of a subject that is named within `context`.
pub fn qualified_subject(context: &str, name: &str) -> Result<Arc<str>> {
    let full = qualified_name(context, name);
    check_subject_name(&full)?;
    match split_context(&full).1 {
        "" => Err(InvalidSubject("it must have 1 to 1000 bytes")),
        "." | ".." => Err(InvalidSubject(
            "most clients cannot put '.' or '..' into a URL",
        )),
        // Without its default context, the name would mean another context's subject.
        _ if is_qualified(split_context(name).1) => Err(InvalidSubject("it names two contexts")),
        _ => Ok(full.into()),
    }
}

fn check_subject_name(name: &str) -> Result<()> {
    if name.len() > SUBJECT_BYTES_MAX {
        Err(InvalidSubject("it must have 1 to 1000 bytes"))
    } else if name.chars().any(char::is_control) {
        Err(InvalidSubject("it has a control character"))
    } else if subject_context(name) == GLOBAL_CONTEXT {
        Err(InvalidSubject(
            "the settings of all contexts are those without a subject",
        ))
    } else {
        Ok(())
    }
}
