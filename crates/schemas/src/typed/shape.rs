//! The types of a schema as a tree, in terms that all formats share.
//!
//! Invariant: the tree is finite and bounded. Where a type occurs inside itself, the tree has JSON text.

use crate::DecodeError::TooLarge;
use crate::Result;
use crate::heap_size::{HeapSize, heap_size_of_fields};

/// A table's metadata takes three levels of JSON for each of these, and common parsers stop at 128.
const DEPTH_MAX: usize = 24;
/// A type is repeated wherever it is used, so a short schema can have any number of nodes.
const NODES_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 255;
/// What the step that reads a node takes at most in any format, without its texts.
const STEP_BYTES: usize = 256;
/// What 128 bits hold.
pub const DECIMAL_DIGITS_MAX: u8 = 38;

/// Identifies a node within one tree.
pub type ShapeNodeId = usize;

/// A node of the tree. Each value may also be null.
#[derive(Debug)]
pub struct ValueShape {
    pub id: ShapeNodeId,
    /// The name that it has, or would have, as a branch of a union.
    pub type_name: String,
    pub kind: ShapeKind,
}

#[derive(Debug)]
pub enum ShapeKind {
    /// It never has a value.
    Null,
    Scalar(ScalarType),
    Record(Vec<ShapeField>),
    /// Two or more branches besides null. The visitor receives only the value of the branch.
    Union(Vec<ShapeField>),
    List(Box<ValueShape>),
    /// The keys and the values.
    Map(Box<ValueShape>, Box<ValueShape>),
}

/// Dates and times reach the visitor as integers, in days or microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalarType {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    /// Also enums, UUIDs and JSON text.
    String,
    Bytes,
    Date,
    TimeOfDay,
    LocalTimestamp,
    Timestamp,
    /// A string for `parse_date_days`.
    DateText,
    /// A string for `parse_timestamp_micros`.
    TimestampText,
}

/// A field of a record, or a branch of a union.
#[derive(Debug)]
pub struct ShapeField {
    pub name: String,
    /// Former names.
    pub aliases: Vec<String>,
    /// Only Protobuf has it: the field's number, and the full name of its message.
    pub number: Option<(u32, String)>,
    pub shape: ValueShape,
}

/// Gives out the ids while a tree is built, and keeps its limits.
#[derive(Default)]
pub struct NodeIdAllocator {
    count: usize,
    /// What the steps of the nodes have copied from the schema.
    copied_bytes: usize,
}

heap_size_of_fields!(ValueShape { type_name, kind; id });
heap_size_of_fields!(ShapeField { name, aliases, number, shape; });

impl HeapSize for ShapeKind {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Null | Self::Scalar(_) => 0,
            Self::Record(fields) | Self::Union(fields) => fields.heap_bytes(),
            Self::List(item) => item.heap_bytes(),
            Self::Map(key, value) => key.heap_bytes() + value.heap_bytes(),
        }
    }
}

impl ValueShape {
    pub(crate) fn new(id: ShapeNodeId, type_name: &str, kind: ShapeKind) -> Self {
        Self {
            id,
            type_name: truncate_name(type_name),
            kind,
        }
    }

    /// The way to a node, such as `.lines[].price`. It is empty for this node itself.
    pub fn path_to(&self, id: ShapeNodeId) -> Option<String> {
        match &self.kind {
            _ if self.id == id => Some(String::new()),
            ShapeKind::Null | ShapeKind::Scalar(_) => None,
            ShapeKind::Record(fields) | ShapeKind::Union(fields) => {
                fields.iter().find_map(|field| {
                    let rest = field.shape.path_to(id)?;
                    Some(format!(".{}{rest}", field.name))
                })
            }
            ShapeKind::List(item) => Some(format!("[]{}", item.path_to(id)?)),
            ShapeKind::Map(key, value) => {
                let rest = key.path_to(id).or_else(|| value.path_to(id))?;
                Some(format!("{{}}{rest}"))
            }
        }
    }
}

impl ShapeField {
    pub(crate) fn new<'a>(
        name: &str,
        aliases: impl Iterator<Item = &'a str>,
        shape: ValueShape,
    ) -> Self {
        const ALIASES_MAX: usize = 8;
        Self {
            name: truncate_name(name),
            aliases: aliases.take(ALIASES_MAX).map(truncate_name).collect(),
            number: None,
            shape,
        }
    }

    pub(crate) fn with_field_number(self, number: u32, message: &str) -> Self {
        Self {
            number: Some((number, truncate_name(message))),
            ..self
        }
    }
}

impl NodeIdAllocator {
    pub fn allocate(&mut self, depth: usize) -> Result<ShapeNodeId> {
        if depth > DEPTH_MAX {
            return Err(TooLarge(DEPTH_MAX, "nested levels in the schema"));
        }
        if self.count == NODES_MAX {
            return Err(TooLarge(NODES_MAX, "fields in the schema"));
        }
        self.count += 1;
        Ok(self.count - 1)
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn add_step_bytes(&mut self, bytes: usize) {
        self.copied_bytes += bytes;
    }

    /// The memory of the steps that read the nodes.
    pub(crate) fn step_bytes(&self) -> usize {
        self.count * STEP_BYTES + self.copied_bytes
    }
}

fn truncate_name(name: &str) -> String {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}
