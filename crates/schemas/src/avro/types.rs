//! The types of an Avro schema, with what decoding, encoding and comparing need.
//!
//! Invariant: every name that a type uses has a definition.

use std::collections::HashMap;

use super::time::AvroTimeType;
use crate::heap_size::{HeapSize, heap_size_of_fields};
use crate::node::JsonNode;

pub const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "string", "bytes",
];

#[derive(Debug)]
pub struct AvroSchemaTypes {
    pub root: AvroType,
    /// Records, enums and fixed types, also those of the references.
    pub named: Vec<AvroNamedType>,
    /// The index in `named` of each full name.
    pub index_by_name: HashMap<String, usize>,
    /// The index in `named` for each `AvroType::Named`. A name may be used before its definition.
    pub links: Vec<usize>,
}

#[derive(Debug)]
pub struct AvroNamedType {
    /// With the namespace.
    pub name: String,
    /// Former full names.
    pub aliases: Vec<String>,
    pub ty: AvroType,
    /// False if a reference defines it.
    pub is_in_main_schema: bool,
}

#[derive(Debug, PartialEq)]
pub enum AvroType {
    Null,
    Boolean,
    Integer {
        is_long: bool,
        time: Option<AvroTimeType>,
    },
    Float,
    Double,
    String(StringHint),
    /// With a `size`, it is Avro's `fixed`. With `digits`, it holds a decimal.
    Bytes {
        size: Option<usize>,
        digits: Option<DecimalPrecision>,
    },
    /// In a `fixed` of 16 bytes.
    Uuid,
    Enum {
        symbols: Vec<String>,
        /// What a reader takes for a symbol that it lacks.
        default: Option<String>,
    },
    Array(Box<AvroType>),
    Map(Box<AvroType>),
    Union(Vec<AvroType>),
    Record(Vec<AvroField>),
    /// An index of `AvroSchemaTypes::links`.
    Named(usize),
}

/// A string's logical type. Only samples use it.
#[derive(Debug)]
pub struct StringHint {
    pub is_uuid: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DecimalPrecision {
    pub precision: usize,
    pub scale: u8,
}

#[derive(Debug)]
pub struct AvroField {
    pub name: String,
    pub aliases: Vec<String>,
    pub ty: AvroType,
    pub default: Option<JsonNode>,
}

impl AvroSchemaTypes {
    /// The definition of a `AvroType::Named`.
    pub fn resolve(&self, link: usize) -> &AvroNamedType {
        &self.named[self.links[link]]
    }

    /// The name of a union's branch.
    pub fn branch_name(&self, branch: &AvroType) -> &str {
        match branch {
            AvroType::Named(link) => &self.resolve(*link).name,
            other => other.kind(),
        }
    }
}

impl AvroType {
    /// What a schema has as its `type`.
    pub fn kind(&self) -> &'static str {
        match self {
            AvroType::Null => "null",
            AvroType::Boolean => "boolean",
            AvroType::Integer { is_long: false, .. } => "int",
            AvroType::Integer { is_long: true, .. } => "long",
            AvroType::Float => "float",
            AvroType::Double => "double",
            AvroType::String(_) => "string",
            AvroType::Bytes { size: None, .. } => "bytes",
            AvroType::Bytes { .. } | AvroType::Uuid => "fixed",
            AvroType::Enum { .. } => "enum",
            AvroType::Array(_) => "array",
            AvroType::Map(_) => "map",
            AvroType::Union(_) => "union",
            AvroType::Record(_) => "record",
            AvroType::Named(_) => "name",
        }
    }
}

heap_size_of_fields!(AvroSchemaTypes { root, named, index_by_name, links; });
heap_size_of_fields!(AvroNamedType { name, aliases, ty; is_in_main_schema });
heap_size_of_fields!(AvroField { name, aliases, ty, default; });

impl HeapSize for AvroType {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Enum { symbols, default } => symbols.heap_bytes() + default.heap_bytes(),
            Self::Array(inner) | Self::Map(inner) => inner.heap_bytes(),
            Self::Union(branches) => branches.heap_bytes(),
            Self::Record(fields) => fields.heap_bytes(),
            Self::Null
            | Self::Boolean
            | Self::Integer { .. }
            | Self::Float
            | Self::Double
            | Self::String(_)
            | Self::Bytes { .. }
            | Self::Uuid
            | Self::Named(_) => 0,
        }
    }
}

/// Whether a second definition of a record merely repeats the field. The value of a default does not count.
impl PartialEq for AvroField {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.aliases, &self.ty) == (&other.name, &other.aliases, &other.ty)
            && self.default.is_some() == other.default.is_some()
    }
}

/// A second definition of a record may have other hints.
impl PartialEq for StringHint {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Whether the JSON of a union's value needs the name of its branch.
pub fn needs_branch_names(branches: &[AvroType]) -> bool {
    !matches!(branches, [_] | [AvroType::Null, _] | [_, AvroType::Null])
}

/// A name without a dot takes the namespace. One that begins with its only dot has none.
pub fn full_name(name: &str, namespace: &str) -> String {
    match name.rsplit_once('.') {
        Some(("", short)) => short.to_owned(),
        None if !namespace.is_empty() => format!("{namespace}.{name}"),
        _ => name.to_owned(),
    }
}

/// The namespace, which may be empty, and the rest.
pub fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}
