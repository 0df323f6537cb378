//! Client of the built-in schema registry of one gateway.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::rest::{HttpResponse, Rest};
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);

pub struct Subjects {
    rest: Rest,
    prefix: String,
}

impl Subjects {
    pub fn of(cluster: &Cluster) -> Self {
        Self::at(&cluster.registry_url())
    }

    pub fn at(url: &str) -> Self {
        let (port, prefix) = url.rsplit_once('/').expect("the URL has a path");
        Self {
            rest: Rest::at_url(port),
            prefix: format!("/{prefix}"),
        }
    }

    /// Sends `line`, such as `GET /subjects`, once. It fails if there is no response, or one that asks for a retry.
    pub fn try_ask(&self, line: &str, body: Option<&Value>) -> Result<HttpResponse, String> {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let (method, path) = (
            method.parse().expect("a method"),
            format!("{}{path}", self.prefix),
        );
        let response = self.rest.ask(method, &path, body).ok_or("no response")?;
        holds(response.status < 500, &response.body).map(|()| response)
    }

    /// Repeats the request while the registry is unavailable.
    pub fn ask(&self, line: &str, body: Option<&Value>) -> HttpResponse {
        wait_for(line, DEADLINE, || self.try_ask(line, body))
    }

    /// Like `ask`, for a request that must succeed. Returns the body.
    pub fn ok(&self, line: &str, body: Option<&Value>) -> Value {
        let response = self.ask(line, body);
        assert_eq!(response.status, 200, "{line}: {}", response.body);
        response.body
    }

    /// Registers an Avro schema, and returns its id.
    pub fn register(&self, subject: &str, schema: &Value) -> i64 {
        let line = format!("POST /subjects/{subject}/versions");
        let registered = self.ok(&line, Some(&json!({"schema": schema.to_string()})));
        registered["id"].as_i64().expect("an id")
    }
}
