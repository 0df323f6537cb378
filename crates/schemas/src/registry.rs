//! Finds schemas. Decoding takes them from the cache. All other uses ask the registry, once for each request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::info;

use crate::DecodeError::Unavailable;
use crate::cache::Cache;
use crate::source::SchemaSource;
use crate::{RegistryClient, Result, Schema, SubjectVersion};

/// For a schema with all its references.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// One per gateway.
pub struct CachedRegistry {
    client: Arc<RegistryClient>,
    runtime: Handle,
    cache: Mutex<Cache>,
}

impl CachedRegistry {
    /// Requests run on `runtime`.
    pub fn new(client: RegistryClient, runtime: Handle) -> Self {
        Self {
            client: Arc::new(client),
            runtime,
            cache: Mutex::default(),
        }
    }

    /// Blocks while the registry is asked, so it must not be called in an async task.
    pub fn schema(&self, id: u32) -> Result<Arc<Schema>> {
        if let Some(known) = self.cache.lock().get(id, Instant::now()) {
            return known;
        }
        let source = self.fetch(id);
        if let Err(Unavailable(error)) = &source {
            info!(error, "the schema registry is unavailable");
        }
        let size_bytes = source.as_ref().map_or(0, SchemaSource::size_bytes);
        let outcome = source.and_then(Schema::parse).map(Arc::new);
        let (mut cache, now) = (self.cache.lock(), Instant::now());
        cache.put(id, outcome.clone(), size_bytes, now);
        cache.get(id, now).unwrap_or(outcome)
    }

    /// The schema with this id, for an `SchemaEncoder`.
    pub async fn source(&self, id: u32) -> Result<SchemaSource> {
        in_time(self.client.source(id, true)).await
    }

    /// The versions of a subject, in ascending order. Empty if there is no such subject.
    pub async fn versions(&self, subject: &str) -> Result<Vec<u32>> {
        in_time(self.client.versions(subject)).await
    }

    /// The given version of a subject, or else its latest. `None` if there is none.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Option<SubjectVersion>> {
        in_time(self.client.version(subject, version)).await
    }

    /// Spawns the request, because a timer under `block_on` would panic when the runtime shuts down.
    fn fetch(&self, id: u32) -> Result<SchemaSource> {
        let (client, (sender, answer)) = (self.client.clone(), oneshot::channel());
        self.runtime.spawn(async move {
            if let Ok(source) = timeout(FETCH_TIMEOUT, client.source(id, false)).await {
                let _ = sender.send(source);
            }
        });
        answer
            .blocking_recv()
            .map_err(|_| Unavailable(format!("no answer within {FETCH_TIMEOUT:?}")))?
    }
}

async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(FETCH_TIMEOUT, request)
        .await
        .map_err(|_| Unavailable(format!("no answer within {FETCH_TIMEOUT:?}")))?
}
