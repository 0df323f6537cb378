//! Remembers schemas and failures. Time is an input.
//!
//! Invariant: the size is bounded. Failures are evicted first, because binary records can name any number of ids.
//! For the same reason, the number of requests that the registry refuses is bounded.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::{DecodeError, DecodingSchema, Result, SchemaRef};

const ENTRIES_MAX: usize = 1000;
/// What an entry takes beside its schema. Failures are bounded only by their number, so that they displace no schema.
const ENTRY_BYTES: usize = 1024;
/// An id keeps its schema, unless the registry is set up again.
const SCHEMA_TTL: Duration = Duration::from_secs(300);
const FAILURE_TTL: Duration = Duration::from_secs(15);
/// Most refused ids of one bit length within `FAILURE_TTL`. The ids that binary keys seem to have are rarely as long as
/// a registry's own, so those are still looked up.
const REFUSALS_MAX: usize = 10;

/// A schema with its id.
pub type IdentifiedSchema = (u32, Arc<DecodingSchema>);

/// The key under which a schema is cached.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SchemaCacheKey {
    pub schema: SchemaRef,
    /// `None` if the schema is the same for all subjects.
    pub subject: Option<Arc<str>>,
}

pub struct FetchedSchemaCache {
    entries: HashMap<SchemaCacheKey, SchemaCacheEntry>,
    size_bytes: usize,
    /// A schema that is larger than this is kept alone.
    size_max_bytes: usize,
    /// Until this time, the registry is not asked for any id.
    outage: Option<(Instant, DecodeError)>,
    /// By `id_throttle_class`: until when refusals are counted, and their number.
    refusals: HashMap<Option<u32>, (Instant, usize)>,
}

struct SchemaCacheEntry {
    result: Result<IdentifiedSchema>,
    size_bytes: usize,
    expires: Instant,
}

impl FetchedSchemaCache {
    pub fn new(size_max_bytes: usize) -> Self {
        Self {
            entries: HashMap::new(),
            size_bytes: 0,
            size_max_bytes,
            outage: None,
            refusals: HashMap::new(),
        }
    }

    /// `None` means that the registry must be queried. During an outage, expired schemas stay in use.
    pub fn get(&self, key: &SchemaCacheKey, now: Instant) -> Option<Result<IdentifiedSchema>> {
        let outage = self.outage.as_ref().filter(|(until, _)| now < *until);
        match self.entries.get(key) {
            Some(entry) if now < entry.expires || outage.is_some() => Some(entry.result.clone()),
            Some(entry) if entry.result.is_ok() => None,
            _ => outage
                .map(|(_, error)| error.clone())
                .or_else(|| {
                    self.is_lookup_throttled(key.schema, now)
                        .then_some(DecodeError::NotAsked)
                })
                .map(Err),
        }
    }

    fn is_lookup_throttled(&self, id: SchemaRef, now: Instant) -> bool {
        let counted = self.refusals.get(&id_throttle_class(id));
        counted.is_some_and(|(until, count)| now < *until && *count >= REFUSALS_MAX)
    }

    pub fn put(&mut self, key: SchemaCacheKey, result: Result<IdentifiedSchema>, now: Instant) {
        if matches!(result, Err(DecodeError::Refused { .. })) {
            let counted = self
                .refusals
                .entry(id_throttle_class(key.schema))
                .or_insert((now, 0));
            if counted.0 <= now {
                *counted = (now + FAILURE_TTL, 0);
            }
            counted.1 += 1;
        }
        let (size_bytes, expires) = match result {
            Ok((_, ref schema)) => (ENTRY_BYTES + schema.memory_bytes(), now + SCHEMA_TTL),
            Err(error @ DecodeError::Unavailable(_)) => {
                self.outage = Some((now + FAILURE_TTL, error));
                return;
            }
            Err(_) => (0, now + FAILURE_TTL),
        };
        self.remove(&key);
        self.size_bytes += size_bytes;
        while (self.entries.len() >= ENTRIES_MAX || self.size_bytes > self.size_max_bytes)
            && let Some(oldest) = self
                .entries
                .iter()
                .min_by_key(|(_, entry)| (entry.result.is_ok(), entry.expires))
                .map(|(key, _)| key.clone())
        {
            self.remove(&oldest);
        }
        self.entries.insert(
            key,
            SchemaCacheEntry {
                result,
                size_bytes,
                expires,
            },
        );
    }

    fn remove(&mut self, key: &SchemaCacheKey) {
        self.size_bytes -= self.entries.remove(key).map_or(0, |entry| entry.size_bytes);
    }
}

/// Ids are in one class if they have the same bit length. All GUIDs are in one class.
fn id_throttle_class(schema: SchemaRef) -> Option<u32> {
    match schema {
        SchemaRef::Id(id) => Some(id.leading_zeros()),
        SchemaRef::Guid(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode_test::schema;
    use crate::unusable_schema_error;

    const BYTES_MAX: usize = 4 * (ENTRY_BYTES + size_of::<DecodingSchema>());

    fn key(id: u32) -> SchemaCacheKey {
        let (schema, subject) = (SchemaRef::Id(id), None);
        SchemaCacheKey { schema, subject }
    }

    #[test]
    fn the_size_is_bounded_and_failures_displace_no_schema() {
        let (mut cache, now) = (FetchedSchemaCache::new(BYTES_MAX), Instant::now());
        for id in 0..10 {
            cache.put(
                key(id),
                schema("JSON", "{}").map(|one| (1, Arc::new(one))),
                now + Duration::from_secs(id.into()),
            );
        }
        for id in 10..1100 {
            cache.put(key(id), Err(unusable_schema_error("broken")), now);
        }
        assert_eq!(
            (cache.entries.len(), cache.size_bytes),
            (ENTRIES_MAX, BYTES_MAX)
        );
        assert!(
            (0..10)
                .filter(|id| cache.get(&key(*id), now).is_some())
                .eq(6..10)
        );
    }

    #[test]
    fn numeric_keys_cause_few_requests_and_hide_no_schema() {
        let (mut cache, now) = (FetchedSchemaCache::new(BYTES_MAX), Instant::now());
        let mut request_count = 0;
        for number in 0..3000_u64 {
            let bytes = (100_000_000_000_000 + number * 299_999_999_977).to_be_bytes();
            let (id, _) = crate::split_schema_id(&bytes).unwrap();
            if cache.get(&key(id), now).is_none() {
                request_count += 1;
                let (status, path) = (String::new(), String::new());
                cache.put(key(id), Err(DecodeError::Refused { status, path }), now);
            }
        }
        assert_eq!(request_count, 4 * REFUSALS_MAX);
        assert!(matches!(
            cache.get(&key(1 << 25), now),
            Some(Err(DecodeError::NotAsked))
        ));
        assert!(cache.get(&key(7), now).is_none() && cache.get(&key(100_001), now).is_none());
        assert!(cache.get(&key(1 << 25), now + FAILURE_TTL).is_none());
    }

    #[test]
    fn an_outage_pauses_all_requests_and_keeps_expired_schemas() {
        let (mut cache, start) = (FetchedSchemaCache::new(BYTES_MAX), Instant::now());
        cache.put(
            key(1),
            schema("JSON", "{}").map(|one| (1, Arc::new(one))),
            start,
        );
        let later = start + SCHEMA_TTL;
        assert!(cache.get(&key(1), later).is_none());
        cache.put(key(1), Err(DecodeError::Unavailable(String::new())), later);
        let known = |at| [1, 2].map(|id| cache.get(&key(id), at).map(|result| result.is_ok()));
        assert_eq!(known(later), [Some(true), Some(false)]);
        assert_eq!(known(later + FAILURE_TTL), [None, None]);
    }
}
