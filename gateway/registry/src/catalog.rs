//! The registry as the gateway's other features see it.

use std::sync::{Arc, OnceLock};

use chronik_schemas::{
    DecodeError, SchemaCatalog, SchemaLookupFuture, SchemaRef, SchemaSource, SubjectVersion,
};

use crate::error::RegistryError;
use crate::state::{DeletedFilter, VersionSelector};
use crate::store::RegistryStore;

pub struct BuiltInSchemaCatalog(pub Arc<OnceLock<Arc<RegistryStore>>>);

impl BuiltInSchemaCatalog {
    fn store(&self) -> Result<&RegistryStore, RegistryError> {
        let store = self.0.get().map(Arc::as_ref);
        store.ok_or_else(|| RegistryError::Unavailable("it has not started".to_owned()))
    }
}

impl SchemaCatalog for BuiltInSchemaCatalog {
    fn source<'a>(
        &'a self,
        requested: SchemaRef,
        subject: &'a str,
    ) -> SchemaLookupFuture<'a, (u32, SchemaSource)> {
        Box::pin(async move {
            let view = self
                .store()?
                .local_or_fresh_view(|state| state.schema(requested, subject).is_ok());
            Ok(view.await?.query(|state| {
                let schema = state.schema(requested, subject)?;
                Ok((schema.id, state.source_with_references(&schema.content)?))
            })?)
        })
    }

    fn user_may_read(
        &self,
        schema: SchemaRef,
        subject: &str,
        may_describe: &dyn Fn(&str) -> bool,
    ) -> bool {
        let snapshot = self.store().ok().and_then(RegistryStore::local_snapshot);
        snapshot.is_some_and(|snapshot| {
            snapshot
                .state
                .readable_version(schema, subject, may_describe)
                .is_some()
        })
    }

    fn versions<'a>(&'a self, subject: &'a str) -> SchemaLookupFuture<'a, Vec<u32>> {
        Box::pin(async move {
            let numbers = self.store()?.fresh_or_stale_view().await?.query(|state| {
                state.require_subject(subject, DeletedFilter::Hidden)?;
                let versions = state.versions(subject, DeletedFilter::Hidden);
                Ok(versions.map(|one| one.version).collect())
            });
            Ok(none_if_not_found(numbers)?.unwrap_or_default())
        })
    }

    /// It uses the gateway's own copy, so that writes wait neither for a controller nor for the registry's leader.
    fn has_subject<'a>(&'a self, subject: &'a str) -> SchemaLookupFuture<'a, bool> {
        Box::pin(async move {
            let store = self.store()?;
            if !store.has_topic() {
                return Ok(false);
            }
            let view = store.local_or_fresh_view(|_| true).await?;
            Ok(view.query(|state| {
                Ok(state
                    .require_subject(subject, DeletedFilter::Hidden)
                    .is_ok())
            })?)
        })
    }

    fn version<'a>(
        &'a self,
        subject: &'a str,
        version: Option<u32>,
    ) -> SchemaLookupFuture<'a, Option<SubjectVersion>> {
        Box::pin(async move {
            let requested = version.map_or(VersionSelector::Latest, VersionSelector::Number);
            let found = self.store()?.fresh_or_stale_view().await?.query(|state| {
                let found = state.version(subject, requested, DeletedFilter::Hidden)?;
                Ok(SubjectVersion {
                    id: found.schema.id,
                    version: found.version,
                    source: state.source_with_references(&found.schema.content)?,
                })
            });
            Ok(none_if_not_found(found)?)
        })
    }
}

fn none_if_not_found<T>(found: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match found {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

impl From<RegistryError> for DecodeError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Unavailable(why) => Self::Unavailable(why),
            RegistryError::NoSchema(schema) => Self::Refused {
                status: "404 Not Found".to_owned(),
                path: format!("the schema {schema}"),
            },
            other => Self::Schema(other.to_string()),
        }
    }
}
