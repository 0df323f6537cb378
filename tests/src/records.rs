//! Client of a gateway's record routes.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::login::Login;
use crate::rest::{HttpResponse, Rest};
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);
pub const REGISTRY_URL: &str = "CHRONIK_GATEWAY_SCHEMA_REGISTRY__URL";

/// The records of one topic, at the first gateway.
pub struct Records {
    rest: Rest,
    path: String,
}

impl Records {
    pub fn of(cluster: &Cluster, topic: &str, login: Option<&Login>) -> Self {
        let url = cluster.console_url();
        let (_, address) = url.split_once("://").expect("a URL");
        Self {
            rest: Rest::new(vec![address.to_owned()]).as_user(login),
            path: format!("/v1/topics/{topic}/records"),
        }
    }

    /// Creates the topic with one replica, and waits until it can be read.
    pub fn create(cluster: &Cluster, topic: &str, partitions: u32, configs: Value) -> Self {
        cluster.rest().create_topic(topic, partitions, 1, configs);
        let records = Self::of(cluster, topic, cluster.login());
        wait_for("the gateway to serve the topic", DEADLINE, || {
            let response = records.post("/search", &json!({})).body;
            holds(response["done"] == true, response)
        });
        records
    }

    /// `path` follows that of the records.
    pub fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.rest
            .ask(Method::POST, &format!("{}{path}", self.path), Some(body))
            .expect("the gateway answers")
    }

    pub fn get(&self, path: &str) -> HttpResponse {
        self.rest
            .ask(Method::GET, &format!("{}{path}", self.path), None)
            .expect("the gateway answers")
    }

    pub fn download(&self, path: &str) -> String {
        self.rest
            .text(&format!("{}{path}", self.path))
            .expect("the gateway answers")
    }

    /// Writes records that must be accepted, and returns their results.
    pub fn write(&self, compression: &str, records: &[Value]) -> Vec<Value> {
        let response = self
            .post(
                "",
                &json!({"records": records, "compression": compression, "timeout_ms": 60_000,
                    "key_format": "text", "value_format": "text"}),
            )
            .body;
        let results = response["results"]
            .as_array()
            .unwrap_or_else(|| panic!("{response}"));
        assert!(
            results.iter().all(|result| result["outcome"] == "written"),
            "{response}"
        );
        results.clone()
    }

    /// One step of a search, whose cursor it advances.
    pub fn step(&self, search: &mut Value) -> Value {
        let response = self.post("/search", search);
        assert_eq!(response.status, 200, "{search}: {}", response.body);
        search["cursor"] = response.body["cursor"].clone();
        response.body
    }

    /// Takes steps until the search is done, or has found at least `count` records.
    pub fn take(&self, search: &mut Value, count: usize) -> Vec<Value> {
        let mut found = Vec::new();
        wait_for("the end of a search", DEADLINE, || {
            let response = self.step(search);
            found.extend_from_slice(response["records"].as_array().expect("a list"));
            holds(
                response["done"] == true || found.len() >= count,
                &response["problems"],
            )
        });
        found
    }

    pub fn all(&self, mut search: Value) -> Vec<Value> {
        self.take(&mut search, usize::MAX)
    }

    /// Writes the records that `tests/clients/schemas/serialize.py` has printed, as keys and values, and checks them.
    pub fn assert_decodes(&self, serialized: &Value) {
        let cases = serialized["records"].as_array().expect("a list");
        let records = cases
            .iter()
            .map(|case| json!({"key_base64": case["base64"], "value_base64": case["base64"]}));
        self.write("none", &Vec::from_iter(records));
        // On a busy machine, the registry may be too slow at first.
        let found = wait_for("the registry's answers", DEADLINE, || {
            let found = Value::from(self.all(json!({"from": "oldest"})));
            holds(!found.to_string().contains("unavailable"), &found).map(|()| found)
        });
        for (offset, case) in cases.iter().enumerate() {
            let value = &found[offset]["value"];
            let text = value["schema"]["json"]
                .as_str()
                .unwrap_or_else(|| panic!("{value}"));
            assert_eq!(
                serde_json::from_str::<Value>(text).expect("JSON"),
                case["decoded"]
            );
            assert_eq!(
                [&value["schema"]["format"], &value["base64"]],
                [&case["format"], &case["base64"]]
            );
            assert_eq!(found[offset]["key"], *value);
            assert_eq!(self.download(&format!("/0/{offset}?decoded=true")), text);
        }
    }

    /// Writes what those records decode to, each with its schema, into this empty topic. The bytes must be the same.
    pub fn assert_encodes(&self, serialized: &Value, decoded: &[Value]) {
        let cases = serialized["records"].as_array().expect("a list");
        for (case, found) in cases.iter().zip(decoded) {
            let schema = &found["value"]["schema"];
            let request = json!({
                "records": [{"value": schema["json"]}], "timeout_ms": 60_000,
                "value_schema": {"id": schema["id"], "message": case["message"]},
            });
            let response = wait_for("the registry's answers", DEADLINE, || {
                let response = self.post("", &request);
                holds(response.status != 503, &response.body).map(|()| response.body)
            });
            assert_eq!(response["results"][0]["outcome"], "written", "{response}");
        }
        let written = self.all(json!({"from": "oldest", "raw": true}));
        assert_eq!(
            Vec::from_iter(written.iter().map(|one| &one["value"]["base64"])),
            Vec::from_iter(cases.iter().map(|case| &case["base64"]))
        );
    }
}

pub fn offsets(records: &[Value]) -> Vec<u64> {
    records
        .iter()
        .map(|record| record["offset"].as_u64().expect("an offset"))
        .collect()
}
