//! Client of the controllers' REST API for tests.

mod exchange;
mod placement;

use std::path::Path;
use std::time::Duration;

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::login::Login;
use crate::wait::wait_for;
pub use exchange::Reply;

/// Longer than the controllers wait for leaders of a new topic.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(70);

/// Tries one controller after the other until one responds.
pub struct Rest {
    runtime: tokio::runtime::Runtime,
    http: reqwest::Client,
    addresses: Vec<String>,
    deadline: Duration,
    scheme: &'static str,
    login: Option<Login>,
}

/// A response of any status.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub content_type: String,
    pub body: Value,
}

impl Rest {
    pub fn new(addresses: Vec<String>) -> Self {
        Self::with_deadline(addresses, RESPONSE_DEADLINE)
    }

    /// Waits at most this long for each controller.
    pub fn with_deadline(addresses: Vec<String>, deadline: Duration) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime without options starts");
        Self {
            runtime,
            http: client(None),
            addresses,
            deadline,
            scheme: "http",
            login: None,
        }
    }

    /// With a login, uses TLS and sends the password.
    #[must_use]
    pub fn as_user<'a>(mut self, login: impl Into<Option<&'a Login>>) -> Self {
        if let Some(login) = login.into() {
            self.http = client(Some(&login.ca_file));
            self.scheme = "https";
            self.login = Some(login.clone());
        }
        self
    }

    /// Keeps TLS, but sends no password.
    #[must_use]
    pub fn anonymous(mut self) -> Self {
        self.login = None;
        self
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// One client for each address, with the same login.
    pub fn each(&self, deadline: Duration) -> Vec<Self> {
        let one = |address: &String| {
            Self::with_deadline(vec![address.clone()], deadline).as_user(&self.login)
        };
        self.addresses.iter().map(one).collect()
    }

    fn request(&self, method: Method, address: &str, path: &str) -> RequestBuilder {
        let url = format!("{}://{address}{path}", self.scheme);
        let request = self.http.request(method, url).timeout(self.deadline);
        match &self.login {
            Some(login) => request.basic_auth(&login.user, Some(&login.password)),
            None => request,
        }
    }

    /// `None` if no controller responds.
    pub fn ask(&self, method: Method, path: &str, body: Option<&Value>) -> Option<HttpResponse> {
        self.addresses
            .iter()
            .find_map(|address| self.ask_one(address, &method, path, body))
    }

    pub fn ask_one(
        &self,
        address: &str,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Option<HttpResponse> {
        let mut request = self.request(method.clone(), address, path);
        if let Some(body) = body {
            request = request.json(body);
        }
        self.runtime.block_on(async {
            let response = request.send().await.ok()?;
            let status = response.status().as_u16();
            let content_type = response
                .headers()
                .get("content-type")
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
                .to_owned();
            let bytes = response.bytes().await.ok()?;
            let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
            Some(HttpResponse {
                status,
                content_type,
                body,
            })
        })
    }

    /// The response of the first address that responds, as text.
    pub fn text(&self, path: &str) -> Result<String, String> {
        let get = |address: &String| {
            let request = self.request(Method::GET, address, path);
            self.runtime
                .block_on(async { request.send().await.ok()?.text().await.ok() })
        };
        self.addresses
            .iter()
            .find_map(get)
            .ok_or_else(|| format!("GET {path}: no answer"))
    }

    /// The value of a metric. `name` includes the labels.
    pub fn metric(&self, name: &str) -> Result<f64, String> {
        self.text("/metrics")?
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
            .ok_or_else(|| format!("no metric {name}"))
    }

    pub fn get(&self, path: &str) -> Result<Value, String> {
        match self.ask(Method::GET, path, None) {
            Some(response) if response.status == 200 => Ok(response.body),
            Some(response) => Err(format!("GET {path}: {} {}", response.status, response.body)),
            None => Err(format!("GET {path}: no controller answers")),
        }
    }

    pub fn create_topic(&self, name: &str, partitions: u32, replication: u32, configs: Value) {
        let body = json!({
            "name": name, "partition_count": partitions, "replication_factor": replication,
            "configs": configs, "timeout_ms": 60_000,
        });
        let response = self
            .ask(Method::POST, "/v1/topics", Some(&body))
            .unwrap_or_else(|| panic!("creating topic {name}: no controller answers"));
        assert!(
            response.status < 300,
            "creating topic {name}: {} {}",
            response.status,
            response.body
        );
    }

    /// Creates a topic, and retries until the controllers have a leader. An error before that means that nothing was
    /// created.
    pub fn create_topic_in_the_end(&self, body: &Value, deadline: Duration) {
        let what = format!("topic {} to be created", body["name"]);
        wait_for(&what, deadline, || {
            match self.ask(Method::POST, "/v1/topics", Some(body)) {
                Some(response) if response.status < 300 || response.status == 409 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// Waits for a controller leader, and returns its id.
    pub fn controller_leader(&self, deadline: Duration) -> u64 {
        wait_for("a controller leader", deadline, || {
            self.get("/v1/cluster")?["controller_leader"]
                .as_u64()
                .ok_or_else(|| "none".to_owned())
        })
    }

    pub fn partitions(&self, topic: &str) -> Result<Vec<Partition>, String> {
        let response = self.get(&format!("/v1/topics/{topic}"))?;
        let list = response["partitions"]
            .as_array()
            .ok_or_else(|| format!("no list: {response}"))?;
        Ok(list.iter().map(Partition::from_json).collect())
    }

    /// How many partitions of a topic are in a state (`under-replicated`, `offline`, ...).
    pub fn count_in_state(&self, topic: &str, state: &str) -> Result<usize, String> {
        let list = self.get(&format!("/v1/partitions?state={state}"))?;
        let of_topic = |one: &&Value| one["topic"] == topic;
        let all = list["partitions"].as_array().into_iter().flatten();
        Ok(all.filter(of_topic).count())
    }

    pub fn partition(&self, topic: &str, partition: usize) -> Result<Partition, String> {
        let mut partitions = self.partitions(topic)?;
        if partition >= partitions.len() {
            return Err(format!("{topic} has {} partitions", partitions.len()));
        }
        Ok(partitions.swap_remove(partition))
    }

    /// The id of the partition's leader. There is none for a moment after a restart, or when an election is late.
    pub fn wait_for_leader(&self, topic: &str, partition: usize) -> i64 {
        wait_for(
            &format!("a leader of {topic}-{partition}"),
            Duration::from_secs(60),
            || {
                self.partition(topic, partition)?
                    .leader
                    .ok_or_else(|| "none".to_owned())
            },
        )
    }

    /// Waits until every partition of the topic has a leader and all its replicas in the ISR.
    pub fn wait_until_healthy(&self, topic: &str, deadline: Duration) -> Vec<Partition> {
        wait_for(
            &format!("topic {topic} to have leaders and full ISRs"),
            deadline,
            || {
                let partitions = self.partitions(topic)?;
                match partitions.iter().find(|partition| !partition.is_healthy()) {
                    None if partitions.is_empty() => Err("it has no partitions".to_owned()),
                    None => Ok(partitions),
                    Some(partition) => Err(format!("{partition:?}")),
                }
            },
        )
    }
}

fn client(ca_file: Option<&Path>) -> reqwest::Client {
    let tls = match ca_file {
        Some(_) => chronik_tls::client_config(ca_file, None).expect("the file has a CA"),
        None => chronik_tls::client_config_without_roots(),
    };
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .pool_max_idle_per_host(0)
        .build()
        .expect("no settings that could be refused")
}

/// A partition as REST shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    pub partition: i64,
    pub leader: Option<i64>,
    pub leader_epoch: i64,
    pub replicas: Vec<i64>,
    /// Sorted.
    pub isr: Vec<i64>,
}

impl Partition {
    fn from_json(value: &Value) -> Self {
        let ids = |name: &str| -> Vec<i64> {
            value[name]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_i64)
                .collect()
        };
        let mut isr = ids("isr");
        isr.sort_unstable();
        Self {
            partition: value["partition"].as_i64().unwrap_or(-1),
            leader: value["leader"].as_i64(),
            leader_epoch: value["leader_epoch"].as_i64().unwrap_or(-1),
            replicas: ids("replicas"),
            isr,
        }
    }

    pub fn is_healthy(&self) -> bool {
        self.leader.is_some() && self.isr.len() == self.replicas.len()
    }
}
