//! The parsed schemas with which payloads are checked.
//!
//! Invariant: an entry is charged the memory that it holds. Nothing expires, because an id with its GUID never changes
//! its meaning.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use chronik_schemas::ParseStrictness;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::error::Result;
use crate::parsed::ParsedSchema;
use crate::schema::{ContextSchemaId, StoredSchema};
use crate::state::RegistryState;

/// What an entry takes beside its schema.
const ENTRY_BYTES: usize = 512;

pub struct ParsedSchemaCache {
    entries: Mutex<ParsedSchemaEntries>,
    /// A schema that is larger than this is kept alone.
    size_max_bytes: usize,
}

#[derive(Default)]
struct ParsedSchemaEntries {
    parsed: HashMap<(ContextSchemaId, Uuid), Arc<ParsedSchema>>,
    /// Each key with its size, oldest first.
    order: VecDeque<((ContextSchemaId, Uuid), usize)>,
    size_bytes: usize,
}

impl ParsedSchemaCache {
    pub fn new(size_max_bytes: usize) -> Self {
        Self {
            entries: Mutex::default(),
            size_max_bytes,
        }
    }

    /// It may parse the schema, so it must not run on a shard.
    pub fn get_or_parse(
        &self,
        state: &RegistryState,
        schema: &StoredSchema,
    ) -> Result<Arc<ParsedSchema>> {
        let key = (schema.key(), schema.guid);
        if let Some(parsed) = self.entries.lock().parsed.get(&key) {
            return Ok(parsed.clone());
        }
        let parsed = Arc::new(ParsedSchema::new(
            state,
            &schema.content,
            ParseStrictness::Lenient,
        )?);
        let size_bytes = ENTRY_BYTES + parsed.memory_bytes();
        let mut entries = self.entries.lock();
        if entries.parsed.insert(key.clone(), parsed.clone()).is_none() {
            entries.size_bytes += size_bytes;
            while entries.size_bytes > self.size_max_bytes
                && let Some((oldest, its_bytes)) = entries.order.pop_front()
            {
                entries.parsed.remove(&oldest);
                entries.size_bytes -= its_bytes;
            }
            entries.order.push_back((key, size_bytes));
        }
        Ok(parsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::{SchemaContent, SchemaType};

    #[test]
    fn the_oldest_schemas_leave_when_the_compiled_ones_exceed_the_limit() {
        let content = SchemaContent {
            schema_type: SchemaType::Json,
            text: r#"{"pattern":"^\\p{L}{1,80}$"}"#.to_owned(),
            ..SchemaContent::default()
        };
        let state = RegistryState::default();
        let parsed = ParsedSchema::new(&state, &content, ParseStrictness::Lenient).unwrap();
        let entry_bytes = ENTRY_BYTES + parsed.memory_bytes();
        assert!(entry_bytes > 10_000, "{entry_bytes}");
        let cache = ParsedSchemaCache::new(3 * entry_bytes);
        for id in 1..=5 {
            let schema = StoredSchema::new(id, None, content.clone());
            cache.get_or_parse(&state, &schema).unwrap();
        }
        let entries = cache.entries.lock();
        let mut ids = Vec::from_iter(entries.parsed.keys().map(|((id, _), _)| *id));
        ids.sort_unstable();
        assert_eq!((ids, entries.size_bytes), (vec![3, 4, 5], 3 * entry_bytes));
    }
}
