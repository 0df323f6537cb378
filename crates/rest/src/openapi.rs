//! Completes the API's OpenAPI description, and checks query parameters against it.
//!
//! Invariant: a route refuses every query parameter that its description does not have.

use std::sync::Arc;

use axum::extract::{Query, Request};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use utoipa::openapi::OpenApi;

use super::error::ApiError;

/// The complete description as JSON. OpenAPI requires a description of every response, and
/// code generators need to know which responses are files.
pub fn build_document(api: &OpenApi) -> Value {
    let mut document = serde_json::to_value(api).expect("the description is plain data");
    for (method, operation) in operations_mut(&mut document) {
        add_shared_errors(method, operation);
        let responses = operation["responses"].as_object_mut();
        for (status, response) in responses.into_iter().flatten() {
            let description = &mut response["description"];
            if description.as_str().is_none_or(str::is_empty) {
                let status = status
                    .parse()
                    .ok()
                    .and_then(|s| StatusCode::from_u16(s).ok());
                let reason = status.and_then(|status| status.canonical_reason());
                *description = reason.unwrap_or("Answer").into();
            }
            let content = response.get_mut("content").and_then(Value::as_object_mut);
            for (content_type, content) in content.into_iter().flatten() {
                if !content_type.ends_with("json") {
                    content["schema"]["format"] = "binary".into();
                }
            }
        }
    }
    let login = json!({"type": "http", "scheme": "basic", "description": "Needed if security.rest-login is set"});
    document["components"]["securitySchemes"]["login"] = login;
    let token = json!({"type": "http", "scheme": "bearer", "description": "An access token, if oauth is set"});
    document["components"]["securitySchemes"]["token"] = token;
    // The empty alternative is for clusters without a login.
    document["security"] = json!([{"login": []}, {"token": []}, {}]);
    document
}

/// The errors that do not depend on the handler: those of the extractors, of a forwarding gateway, and of the way to
/// the leading controller.
fn add_shared_errors(method: &str, operation: &mut Value) {
    let (has_body, is_change) = (operation.get("requestBody").is_some(), method != "get");
    let has_input = has_body || operation.get("parameters").is_some();
    let statuses: [(bool, &[&str]); 4] = [
        (true, &["400", "500", "502", "503", "504"]),
        (has_input, &["404"]),
        (is_change, &["409", "429", "501"]),
        (has_body, &["413", "415", "422"]),
    ];
    for (_, statuses) in statuses.into_iter().filter(|(applies, _)| *applies) {
        for status in statuses {
            let response = &mut operation["responses"][*status];
            if response.is_null() {
                *response = json!({"content": problem_content()});
            }
        }
    }
}

fn problem_content() -> Value {
    json!({"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}})
}

/// Methods are in lower case.
pub fn methods_and_paths(api: &OpenApi) -> Vec<(String, String)> {
    let paths = serde_json::to_value(&api.paths).expect("the description is plain data");
    let mut found = Vec::new();
    for (path, item) in paths.as_object().into_iter().flatten() {
        let methods = item.as_object().into_iter().flatten();
        found.extend(methods.map(|(method, _)| (method.clone(), path.clone())));
    }
    found
}

/// Adds the role that an operation needs, and the responses of the guard.
pub fn add_required_role(operation: &mut Value, role: &str) {
    operation["x-chronik-role"] = role.into();
    let content = problem_content();
    let forbidden =
        format!("Host or Origin is refused, or the user's role is too low. Role needed: {role}");
    for (status, description) in [
        ("401", "The login is missing or wrong"),
        ("403", &forbidden),
    ] {
        operation["responses"][status] = json!({"description": description, "content": content});
    }
}

/// Adds the paths and schemas of `other`.
pub fn merge(document: &mut Value, other: &Value) {
    for table in ["/paths", "/components/schemas"] {
        if let (Some(Value::Object(own)), Some(Value::Object(added))) =
            (document.pointer_mut(table), other.pointer(table))
        {
            own.extend(added.clone());
        }
    }
}

fn operations_mut(document: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    let paths = document["paths"].as_object_mut();
    let items = paths.into_iter().flat_map(|paths| paths.values_mut());
    items
        .filter_map(Value::as_object_mut)
        .flat_map(|item| item.iter_mut())
}

/// One method of one path in the description.
#[derive(Debug)]
struct DescribedRoute {
    method: String,
    /// Path template, such as `/v1/topics/{name}`.
    path: String,
    query_parameters: Vec<String>,
}

/// The query parameters of all routes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct KnownQueryParameters(Arc<Vec<DescribedRoute>>);

impl KnownQueryParameters {
    pub fn from_document(document: &Value) -> Self {
        let mut routes = Vec::new();
        for (path, item) in document["paths"].as_object().into_iter().flatten() {
            for (method, operation) in item.as_object().into_iter().flatten() {
                let parameters = operation["parameters"].as_array().into_iter().flatten();
                let names = parameters
                    .filter(|parameter| parameter["in"] == "query")
                    .filter_map(|parameter| parameter["name"].as_str())
                    .map(str::to_owned);
                routes.push(DescribedRoute {
                    method: method.to_uppercase(),
                    path: path.clone(),
                    query_parameters: names.collect(),
                });
            }
        }
        Self(Arc::new(routes))
    }

    /// Refuses a request with a query parameter that its route does not have.
    fn refuse_unknown(&self, request: &Request) -> Result<(), ApiError> {
        let refuse = |detail: String| ApiError::malformed(StatusCode::BAD_REQUEST, detail);
        let (method, path) = (request.method().as_str(), request.uri().path());
        let mut routes = self.0.iter();
        // Requests that match no route get another error later.
        let Some(route) = routes.find(|r| r.method == method && matches_template(&r.path, path))
        else {
            return Ok(());
        };
        let Query(given) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
            .map_err(|error| refuse(error.body_text()))?;
        let known = &route.query_parameters;
        let Some((unknown, _)) = given.iter().find(|(name, _)| !known.contains(name)) else {
            return Ok(());
        };
        let known = match known.is_empty() {
            true => "it takes none".to_owned(),
            false => format!("it takes {}", known.join(", ")),
        };
        Err(refuse(format!(
            "{} has no query parameter '{unknown}'; {known}",
            route.path
        )))
    }
}

/// Whether a path matches a template such as `/v1/topics/{name}`.
fn matches_template(described: &str, path: &str) -> bool {
    let (mut described, mut path) = (described.split('/'), path.split('/'));
    loop {
        match (described.next(), path.next()) {
            (None, None) => return true,
            (Some(part), Some(given)) if part == given || part.starts_with('{') => {}
            _ => return false,
        }
    }
}

pub async fn refuse_unknown_parameters(
    known: KnownQueryParameters,
    request: Request,
    next: Next,
) -> Response {
    match known.refuse_unknown(&request) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    }
}
