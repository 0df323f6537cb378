//! The schemas of a table's keys, or of its values, with their readers and plans.
//!
//! Invariant: the schema that was added or used last is never evicted, so a record that asked for it finds it.

use std::collections::HashMap;

use chronik_schemas::{SchemaRef, SchemaSource, TypedReader, TypedSchema};

use crate::sink::ColumnTarget;

/// About what the schemas of one `RowBuilder` take at most, unless a single one is larger. Usual schemas take a small
/// part of it. `RowBuilder::memory_bytes` does not include it.
pub const SCHEMA_CACHE_BYTES: usize = 2 * BYTES_MAX;

const BYTES_MAX: usize = 4 << 20;
/// What an entry or a payload type takes beside its schema or reader, which may be the text of an error.
const ENTRY_BYTES: usize = 4096;
/// For the target of a node.
const NODE_BYTES: usize = 128;
/// A cause is repeated in each row.
const CAUSE_BYTES_MAX: usize = 500;

#[derive(Default)]
pub struct TypedSchemaCache {
    entries: HashMap<SchemaRef, TypedSchemaEntry>,
    size_bytes: usize,
    use_count: u64,
}

struct TypedSchemaEntry {
    schema: Result<TypedSchema, String>,
    schema_bytes: usize,
    /// One, or one for each Protobuf message that records have named.
    payload_types: Vec<PayloadType>,
    last_use: u64,
}

/// A type that payloads have.
pub struct PayloadType {
    message_indexes: Box<[u8]>,
    pub reader: Result<TypedReader, String>,
    reader_bytes: usize,
    /// Its plan for the table's present schema.
    pub targets: Option<Vec<ColumnTarget>>,
}

pub enum UnresolvedSchema {
    NotAdded,
    Unusable(String),
}

impl TypedSchemaCache {
    pub fn add(&mut self, name: SchemaRef, source: Result<SchemaSource, String>) {
        self.use_count += 1;
        let schema = match source {
            Ok(source) => TypedSchema::parse(&source).map_err(|error| error.to_string()),
            Err(cause) => Err(cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].to_owned()),
        };
        let entry = TypedSchemaEntry {
            schema_bytes: schema.as_ref().map_or(0, TypedSchema::memory_bytes),
            schema,
            payload_types: Vec::new(),
            last_use: self.use_count,
        };
        self.size_bytes += entry.size_bytes();
        if let Some(replaced) = self.entries.insert(name, entry) {
            self.size_bytes -= replaced.size_bytes();
        }
        self.evict();
    }

    /// The type of a key or value, and its payload. `parts` are from `SchemaRef::split_message_indexes`.
    pub fn resolve_payload_type<'a>(
        &mut self,
        name: SchemaRef,
        parts: [&'a [u8]; 2],
    ) -> Result<(&mut PayloadType, &'a [u8]), UnresolvedSchema> {
        if self.size_bytes > BYTES_MAX {
            self.evict();
        }
        let entry = self
            .entries
            .get_mut(&name)
            .ok_or(UnresolvedSchema::NotAdded)?;
        self.use_count += 1;
        entry.last_use = self.use_count;
        let schema = entry
            .schema
            .as_ref()
            .map_err(|cause| UnresolvedSchema::Unusable(cause.clone()))?;
        let (indexes, payload) = schema
            .split_message_indexes(parts)
            .map_err(|error| UnresolvedSchema::Unusable(error.to_string()))?;
        if let Some(at) = entry
            .payload_types
            .iter()
            .position(|payload_type| *payload_type.message_indexes == *indexes)
        {
            return Ok((&mut entry.payload_types[at], payload));
        }
        let reader = schema
            .compile_reader(indexes)
            .map_err(|error| error.to_string());
        let payload_type = PayloadType {
            message_indexes: indexes.into(),
            reader_bytes: reader.as_ref().map_or(0, TypedReader::memory_bytes),
            reader,
            targets: None,
        };
        self.size_bytes -= entry.size_bytes();
        if entry
            .payload_types
            .iter()
            .map(PayloadType::size_bytes)
            .sum::<usize>()
            > BYTES_MAX / 2
        {
            entry.payload_types.clear();
        }
        let at = entry.payload_types.len();
        entry.payload_types.push(payload_type);
        self.size_bytes += entry.size_bytes();
        Ok((&mut entry.payload_types[at], payload))
    }

    pub fn clear_column_plans(&mut self) {
        let payload_types = self
            .entries
            .values_mut()
            .flat_map(|entry| &mut entry.payload_types);
        payload_types.for_each(|payload_type| payload_type.targets = None);
    }

    /// Removes the schemas that were used longest ago.
    fn evict(&mut self) {
        while self.size_bytes > BYTES_MAX && self.entries.len() > 1 {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.last_use);
            if let Some(entry) = oldest
                .map(|(name, _)| *name)
                .and_then(|name| self.entries.remove(&name))
            {
                self.size_bytes -= entry.size_bytes();
            }
        }
    }
}

impl TypedSchemaEntry {
    fn size_bytes(&self) -> usize {
        let payload_types: usize = self.payload_types.iter().map(PayloadType::size_bytes).sum();
        ENTRY_BYTES + self.schema_bytes + payload_types
    }
}

impl PayloadType {
    fn size_bytes(&self) -> usize {
        let node_count = self.reader.as_ref().map_or(0, TypedReader::node_count);
        ENTRY_BYTES + self.message_indexes.len() + self.reader_bytes + node_count * NODE_BYTES
    }
}
