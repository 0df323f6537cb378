//! Finds schemas. Decoding takes them from the cache. All other uses ask the registry, once for each request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::info;

use crate::DecodeError::{self, Unavailable};
use crate::cache::{FetchedSchemaCache, IdentifiedSchema, SchemaCacheKey};
use crate::source::SchemaSource;
use crate::{DecodingSchema, RegistryClient, Result, SchemaCatalog, SchemaRef, SubjectVersion};

/// For a schema with all its references.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// One per gateway.
pub struct CachedRegistry {
    catalog: Arc<dyn SchemaCatalog>,
    /// Only an outside registry has outages, and must be spared repeated requests.
    is_external: bool,
    runtime: Handle,
    cache: Mutex<FetchedSchemaCache>,
}

impl CachedRegistry {
    /// For an outside registry. Requests run on `runtime`, and parsed schemas take up to `cache_bytes`.
    pub fn new(client: RegistryClient, runtime: Handle, cache_bytes: usize) -> Self {
        Self {
            is_external: true,
            ..Self::built_in(Arc::new(client), runtime, cache_bytes)
        }
    }

    /// For the registry in this process. No failure is remembered, so a schema is found as soon as it is registered.
    pub fn built_in(catalog: Arc<dyn SchemaCatalog>, runtime: Handle, cache_bytes: usize) -> Self {
        Self {
            catalog,
            is_external: false,
            runtime,
            cache: Mutex::new(FetchedSchemaCache::new(cache_bytes)),
        }
    }

    /// A schema with its id. Blocks while the registry is asked, so it must not be called in an async task.
    /// `subject` is as in `SchemaCatalog::source`.
    pub fn get_or_fetch_schema(
        &self,
        schema: SchemaRef,
        subject: &Arc<str>,
    ) -> Result<IdentifiedSchema> {
        let is_ambiguous = matches!(schema, SchemaRef::Id(_));
        let key = SchemaCacheKey {
            schema,
            subject: is_ambiguous.then(|| subject.clone()),
        };
        if let Some(known) = self.cache.lock().get(&key, Instant::now()) {
            return known;
        }
        let fetched = self.fetch(schema, subject.clone());
        let result =
            fetched.and_then(|(id, source)| Ok((id, Arc::new(DecodingSchema::parse(source)?))));
        match &result {
            Err(_) if !self.is_external => return result,
            Err(Unavailable(error)) => info!(error, "the schema registry is unavailable"),
            _ => {}
        }
        let (mut cache, now) = (self.cache.lock(), Instant::now());
        cache.put(key.clone(), result.clone(), now);
        cache.get(&key, now).unwrap_or(result)
    }

    /// As `SchemaCatalog::user_may_read`.
    pub fn check_user_may_read(
        &self,
        schema: SchemaRef,
        subject: &str,
        may_describe: &dyn Fn(&str) -> bool,
    ) -> Result<()> {
        let is_readable = self.catalog.user_may_read(schema, subject, may_describe);
        is_readable.then_some(()).ok_or(DecodeError::Hidden)
    }

    /// The schema with this id, for an `SchemaEncoder`.
    pub async fn source(&self, id: u32, subject: &str) -> Result<SchemaSource> {
        let (_, source) =
            with_fetch_timeout(self.catalog.source(SchemaRef::Id(id), subject)).await?;
        Ok(source)
    }

    /// The versions of a subject, in ascending order. Empty if there is no such subject.
    pub async fn versions(&self, subject: &str) -> Result<Vec<u32>> {
        with_fetch_timeout(self.catalog.versions(subject)).await
    }

    pub async fn has_subject(&self, subject: &str) -> Result<bool> {
        with_fetch_timeout(self.catalog.has_subject(subject)).await
    }

    /// The given version of a subject, or else its latest. `None` if there is none.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Option<SubjectVersion>> {
        with_fetch_timeout(self.catalog.version(subject, version)).await
    }

    /// Spawns the request, because a timer under `block_on` would panic when the runtime shuts down.
    fn fetch(&self, schema: SchemaRef, subject: Arc<str>) -> Result<(u32, SchemaSource)> {
        let (catalog, (sender, response)) = (self.catalog.clone(), oneshot::channel());
        self.runtime.spawn(async move {
            let request = catalog.source_for_decoding(schema, &subject);
            if let Ok(source) = timeout(FETCH_TIMEOUT, request).await {
                let _ = sender.send(source);
            }
        });
        response
            .blocking_recv()
            .map_err(|_| Unavailable(format!("no answer within {FETCH_TIMEOUT:?}")))?
    }
}

async fn with_fetch_timeout<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(FETCH_TIMEOUT, request)
        .await
        .map_err(|_| Unavailable(format!("no answer within {FETCH_TIMEOUT:?}")))?
}
