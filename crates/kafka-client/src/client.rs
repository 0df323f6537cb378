//! The client of one source cluster: finds a broker that responds, and keeps connections between calls.
//!
//! Invariant: a call may be sent twice, and may be cancelled at any point.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use kafka_wire::RequestResponsePair;
use parking_lot::Mutex;

use crate::connection::SourceConnection;
use crate::credentials::SourceAccount;
use crate::credentials::token::TokenCache;
use crate::{Credentials, Error};

/// Operators of the source can set a quota for it.
const CLIENT_ID: &str = "chronik-mirror";
const IDLE_CONNECTIONS_MAX: usize = 64;
/// Brokers from the last metadata that one call tries after the bootstrap addresses.
const LEARNED_TRIES_MAX: usize = 2;

/// Clones share their connections, which close with the last of them.
#[derive(Clone)]
pub struct SourceClient {
    client_id: &'static str,
    credentials: Option<Arc<SourceAccount>>,
    state: Arc<Mutex<KafkaClientState>>,
}

#[derive(Default)]
struct KafkaClientState {
    /// In both lists, an address that has failed moves to the end.
    bootstrap: Vec<String>,
    learned: Vec<String>,
    idle: VecDeque<SourceConnection>,
}

impl SourceClient {
    /// Connects to nothing yet. `credentials` names one of `known`; None means plaintext without a login.
    pub fn new(
        bootstrap: &[String],
        credentials: Option<&str>,
        known: &BTreeMap<String, Credentials>,
    ) -> Result<SourceClient, Error> {
        let find = |name: &str| {
            let table = format!("mirror-credentials.{}", name.escape_debug());
            let Some(found) = known.get(name) else {
                return Err(format!(
                    "the table [{table}] is missing; add it to all brokers and controllers"
                ));
            };
            Ok((table, found))
        };
        let found = credentials.map(find).transpose();
        SourceClient::with_credentials(bootstrap, found.map_err(Error::Credentials)?)
    }

    /// Like `new`, with the credentials themselves and the name of their table in the configuration, for errors.
    pub fn with_credentials(
        bootstrap: &[String],
        credentials: Option<(String, &Credentials)>,
    ) -> Result<SourceClient, Error> {
        let account = |(table, found): (String, &Credentials)| match bootstrap
            .iter()
            .find(|one| !found.allows_source(one))
        {
            Some(address) => Err(format!("{address:?} is not in {table}.sources")),
            None => Ok(Arc::new(SourceAccount {
                table,
                settings: found.clone(),
                tokens: TokenCache::default(),
            })),
        };
        Ok(SourceClient {
            client_id: CLIENT_ID,
            credentials: credentials
                .map(account)
                .transpose()
                .map_err(Error::Credentials)?,
            state: Arc::new(Mutex::new(KafkaClientState {
                bootstrap: bootstrap.to_vec(),
                ..KafkaClientState::default()
            })),
        })
    }

    /// For a client that is not a mirror.
    #[must_use]
    pub fn with_client_id(self, client_id: &'static str) -> SourceClient {
        SourceClient { client_id, ..self }
    }

    /// Calls one broker, in the highest of `versions` that it supports.
    pub async fn call<R: RequestResponsePair>(
        &self,
        address: &str,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        let mut idle = self.take_idle_connection(address);
        loop {
            let was_idle = idle.is_some();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => self.connect(address).await?,
            };
            match connection.call(versions.clone(), request).await {
                // Brokers close connections that are idle, and refuse a second login as another principal.
                Err(Error::Connection { .. } | Error::Login { .. }) if was_idle => {}
                response => return response.inspect(|_| self.return_idle_connection(connection)),
            }
        }
    }

    /// Calls the first broker that responds. If none does, it prefers the error of a broker that was reached.
    pub(crate) async fn call_any<R: RequestResponsePair>(
        &self,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        self.call_any_ready(versions, request, |_| true).await
    }

    /// Like `call_any`, but skips the brokers whose responses show that they are not ready.
    pub(crate) async fn call_any_ready<R: RequestResponsePair>(
        &self,
        versions: RangeInclusive<i16>,
        request: &R,
        is_ready: fn(&R::Response) -> bool,
    ) -> Result<R::Response, Error> {
        let mut errors = Vec::new();
        for address in self.candidate_addresses() {
            // Reorder before the call, which the caller may cancel.
            self.deprioritize_addresses(|other| *other == address);
            match self.call(&address, versions.clone(), request).await {
                Ok(response) if !is_ready(&response) => errors.push(Error::Connection {
                    address: address.clone(),
                    cause: "the broker has no metadata yet".to_owned(),
                }),
                Ok(response) => {
                    self.deprioritize_addresses(|other| *other != address);
                    return Ok(response);
                }
                Err(error) => errors.push(error),
            }
        }
        let error = errors
            .into_iter()
            .min_by_key(|error| matches!(error, Error::Connection { .. }));
        Err(error.unwrap_or_else(|| Error::Credentials("the source has no address".to_owned())))
    }

    pub(crate) async fn connect(&self, address: &str) -> Result<SourceConnection, Error> {
        Box::pin(SourceConnection::open(
            address,
            self.client_id,
            self.credentials.clone(),
        ))
        .await
    }

    pub(crate) fn record_brokers(&self, brokers: &BTreeMap<i32, String>) {
        let mut state = self.state.lock();
        state.learned = brokers
            .values()
            .filter(|address| !state.bootstrap.contains(address))
            .cloned()
            .collect();
    }

    /// The source's brokers apart from the bootstrap addresses, as of the last metadata.
    pub fn learned_brokers(&self) -> Vec<String> {
        self.state.lock().learned.clone()
    }

    /// Takes the `learned` brokers of another client of the same source.
    pub fn set_learned_brokers(&self, learned: Vec<String>) {
        self.state.lock().learned = learned;
    }

    fn candidate_addresses(&self) -> Vec<String> {
        let state = self.state.lock();
        state
            .bootstrap
            .iter()
            .chain(state.learned.iter().take(LEARNED_TRIES_MAX))
            .cloned()
            .collect()
    }

    fn deprioritize_addresses(&self, comes_last: impl Fn(&String) -> bool) {
        let comes_last: &dyn Fn(&String) -> bool = &comes_last;
        let mut state = self.state.lock();
        state.bootstrap.sort_by_key(comes_last);
        state.learned.sort_by_key(comes_last);
    }

    fn take_idle_connection(&self, address: &str) -> Option<SourceConnection> {
        let idle = &mut self.state.lock().idle;
        idle.remove(
            idle.iter()
                .rposition(|connection| connection.address == address)?,
        )
    }

    fn return_idle_connection(&self, connection: SourceConnection) {
        let idle = &mut self.state.lock().idle;
        idle.push_back(connection);
        if idle.len() > IDLE_CONNECTIONS_MAX {
            idle.pop_front();
        }
    }
}
