//! Compiles a Protobuf message to its shape, and to the steps that read it.
//!
//! Invariant: an absent field has the default that it declares. Without one, it is null if Protobuf tracks its
//! presence, and else zero or empty.

mod read;
mod scalar;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use prost_reflect::prost::Message as _;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind as Declared, MapKey,
    MessageDescriptor, Value,
};

pub use self::read::visit_payload;
use self::scalar::ScalarEncoding;
use super::files::{self, ProtobufCompileMode};
use super::{DECIMAL, STRUCT_FILE, TIMESTAMP, WRAPPERS_FILE, field_names, wire};
use crate::DecodeError::{Mismatch, TooLarge};
use crate::heap_size::HeapSize as _;
use crate::input::PayloadCursor;
use crate::typed::{
    DECIMAL_DIGITS_MAX, NodeIdAllocator, ScalarType, ShapeField, ShapeKind, ShapeNodeId, ValueShape,
};
use crate::{Result, SchemaSource, unusable_schema_error};

/// Each value of Confluent's decimal has its own scale. This is the shape's scale unless the field declares one.
const DECIMAL_SCALE: u8 = 18;
/// A default is repeated wherever its message is used.
const DEFAULTS_BYTES_MAX: usize = 1 << 20;

pub struct ProtobufReadStep {
    node: ShapeNodeId,
    action: ProtobufReadAction,
}

enum ProtobufReadAction {
    Scalar(ScalarEncoding),
    Record(MessageReadPlan),
    /// A well-known wrapper, whose only field has the same node.
    Wrapper(MessageReadPlan),
    Timestamp,
    Decimal,
    JsonText(MessageDescriptor),
}

struct MessageReadPlan {
    /// Ordered by number.
    fields: Vec<FieldStep>,
    oneof_count: usize,
}

struct FieldStep {
    number: u32,
    /// The wire type of one value.
    wire_type: u8,
    /// Set only if the oneof has other fields.
    oneof: Option<usize>,
    cardinality: FieldCardinality,
}

enum FieldCardinality {
    Single(ProtobufReadStep, AbsentFieldValue),
    List(ShapeNodeId, ProtobufReadStep),
    /// With the message of an entry.
    Map(ShapeNodeId, MessageReadPlan),
}

/// What an absent field stands for.
enum AbsentFieldValue {
    Null,
    Zero,
    /// The encoded value.
    Default(Vec<u8>),
}

struct ProtobufPlanCompiler<'a> {
    ids: &'a mut NodeIdAllocator,
    /// The messages around the present field.
    enclosing: Vec<MessageDescriptor>,
    symbols: HashMap<String, Arc<BTreeMap<i32, String>>>,
    /// By the field's full name. Decoding a field's options takes time in proportion to their size.
    scales: HashMap<String, u8>,
    defaults_size_bytes: usize,
}

/// Keeps defaults and options if they can be compiled.
pub fn compile_file_descriptor(source: &SchemaSource) -> Result<FileDescriptor> {
    let load = |mode| files::compile_with_references(&source.text, &source.references, mode, mode);
    load(ProtobufCompileMode::Stored)
        .or_else(|_| load(ProtobufCompileMode::WithoutOptions))
        .or_else(|_| load(ProtobufCompileMode::Reduced))
        .map_err(unusable_schema_error)
}

/// The message indexes at the front, and the rest.
pub fn split_indexes(bytes: &[u8]) -> Result<(&[u8], &[u8])> {
    let mut input = PayloadCursor(bytes);
    for _ in 0..input.read_length()? {
        input.read_length()?;
    }
    Ok(bytes.split_at(bytes.len() - input.0.len()))
}

pub fn compile_read_plan(
    file: &FileDescriptor,
    indexes: &[u8],
    ids: &mut NodeIdAllocator,
) -> Result<(ValueShape, ProtobufReadStep)> {
    let message = super::read_indexed_message(file, &mut PayloadCursor(indexes))?;
    let mut compiler = ProtobufPlanCompiler {
        ids,
        enclosing: Vec::new(),
        symbols: HashMap::new(),
        scales: HashMap::new(),
        defaults_size_bytes: 0,
    };
    let plan = compiler.compile_message(&message, DECIMAL_SCALE, 0)?;
    let symbol_bytes: usize = compiler.symbols.values().map(|all| all.heap_bytes()).sum();
    compiler
        .ids
        .add_step_bytes(compiler.defaults_size_bytes + symbol_bytes);
    Ok(plan)
}

impl ProtobufPlanCompiler<'_> {
    fn compile_message(
        &mut self,
        descriptor: &MessageDescriptor,
        scale: u8,
        depth: usize,
    ) -> Result<(ValueShape, ProtobufReadStep)> {
        let node = self.ids.allocate(depth)?;
        let precision = DECIMAL_DIGITS_MAX;
        let (scalar, action) = match (descriptor.full_name(), descriptor.parent_file().name()) {
            (TIMESTAMP, _) => (ScalarType::Timestamp, ProtobufReadAction::Timestamp),
            (DECIMAL, _) => (
                ScalarType::Decimal { precision, scale },
                ProtobufReadAction::Decimal,
            ),
            (_, file) if file == STRUCT_FILE || self.enclosing.contains(descriptor) => (
                ScalarType::String,
                ProtobufReadAction::JsonText(descriptor.clone()),
            ),
            (_, file) => {
                let (mut fields, message) = self.compile_fields(descriptor, scale, depth)?;
                let (shape, action) = if file == WRAPPERS_FILE && fields.len() == 1 {
                    (fields.remove(0).shape, ProtobufReadAction::Wrapper(message))
                } else {
                    (
                        ValueShape::new(node, descriptor.name(), ShapeKind::Record(fields)),
                        ProtobufReadAction::Record(message),
                    )
                };
                let node = shape.id;
                return Ok((shape, ProtobufReadStep { node, action }));
            }
        };
        Ok((
            ValueShape::new(node, descriptor.name(), ShapeKind::Scalar(scalar)),
            ProtobufReadStep { node, action },
        ))
    }

    /// `scale` is that of the field which has this message. The values of a map take it.
    fn compile_fields(
        &mut self,
        descriptor: &MessageDescriptor,
        scale: u8,
        depth: usize,
    ) -> Result<(Vec<ShapeField>, MessageReadPlan)> {
        self.enclosing.push(descriptor.clone());
        let (mut fields, mut steps) = (Vec::new(), Vec::new());
        for field in descriptor.fields() {
            let scale = if descriptor.is_map_entry() {
                scale
            } else {
                let known = self.scales.entry(field.full_name().to_owned());
                *known.or_insert_with(|| declared_scale(&field))
            };
            let (shape, cardinality) = self.compile_field(&field, scale, depth + 1)?;
            let name = field_names::declared_name(field.name());
            fields.push(
                ShapeField::new(name, std::iter::empty(), shape)
                    .with_field_number(field.number(), descriptor.full_name()),
            );
            let oneof = field.containing_oneof().filter(|it| it.fields().len() > 1);
            steps.push(FieldStep {
                number: field.number(),
                wire_type: super::wire_type(&field.kind()),
                oneof: oneof.map(|_| field.field_descriptor_proto().oneof_index() as usize),
                cardinality,
            });
        }
        self.enclosing.pop();
        steps.sort_by_key(|step| step.number);
        let last_oneof = steps.iter().filter_map(|step| step.oneof).max();
        let message = MessageReadPlan {
            fields: steps,
            oneof_count: last_oneof.map_or(0, |last| last + 1),
        };
        Ok((fields, message))
    }

    fn compile_field(
        &mut self,
        field: &FieldDescriptor,
        scale: u8,
        depth: usize,
    ) -> Result<(ValueShape, FieldCardinality)> {
        match field.kind() {
            Declared::Message(entry) if field.is_map() => {
                let node = self.ids.allocate(depth)?;
                let (fields, entry_steps) = self.compile_fields(&entry, scale, depth)?;
                let pair = <[ShapeField; 2]>::try_from(fields).ok();
                let Some([key, value]) = pair.filter(|_| is_valid_map_entry(&entry_steps)) else {
                    return Err(unusable_schema_error(format!(
                        "{} is not a valid map",
                        entry.full_name()
                    )));
                };
                let kind = ShapeKind::Map(key.shape.into(), value.shape.into());
                Ok((
                    ValueShape::new(node, "map", kind),
                    FieldCardinality::Map(node, entry_steps),
                ))
            }
            kind if field.is_list() => {
                let node = self.ids.allocate(depth)?;
                let (item, step) = self.compile_value(&kind, scale, depth + 1)?;
                Ok((
                    ValueShape::new(node, "array", ShapeKind::List(item.into())),
                    FieldCardinality::List(node, step),
                ))
            }
            kind => {
                let (shape, step) = self.compile_value(&kind, scale, depth)?;
                let default = field.field_descriptor_proto().default_value();
                self.defaults_size_bytes += default.len();
                if self.defaults_size_bytes > DEFAULTS_BYTES_MAX {
                    return Err(TooLarge(
                        DEFAULTS_BYTES_MAX,
                        "bytes of defaults in the schema",
                    ));
                }
                Ok((
                    shape,
                    FieldCardinality::Single(step, absent_field_value(field)?),
                ))
            }
        }
    }

    fn compile_value(
        &mut self,
        kind: &Declared,
        scale: u8,
        depth: usize,
    ) -> Result<(ValueShape, ProtobufReadStep)> {
        let encoding = match kind {
            Declared::Message(message) => return self.compile_message(message, scale, depth),
            Declared::Enum(values) => ScalarEncoding::Enum(self.enum_symbols(values)),
            Declared::Bool => ScalarEncoding::Bool,
            Declared::Int32 => ScalarEncoding::Int32,
            Declared::Int64 => ScalarEncoding::Int64,
            Declared::Uint32 => ScalarEncoding::Uint32,
            Declared::Uint64 => ScalarEncoding::Uint64,
            Declared::Sint32 => ScalarEncoding::Sint32,
            Declared::Sint64 => ScalarEncoding::Sint64,
            Declared::Fixed32 => ScalarEncoding::Fixed32,
            Declared::Fixed64 => ScalarEncoding::Fixed64,
            Declared::Sfixed32 => ScalarEncoding::Sfixed32,
            Declared::Sfixed64 => ScalarEncoding::Sfixed64,
            Declared::Float => ScalarEncoding::Float,
            Declared::Double => ScalarEncoding::Double,
            Declared::String => ScalarEncoding::String,
            Declared::Bytes => ScalarEncoding::Bytes,
        };
        let node = self.ids.allocate(depth)?;
        let (type_name, scalar) = encoding.scalar_type();
        let action = ProtobufReadAction::Scalar(encoding);
        Ok((
            ValueShape::new(node, type_name, ShapeKind::Scalar(scalar)),
            ProtobufReadStep { node, action },
        ))
    }

    /// The first name of a number counts.
    fn enum_symbols(&mut self, descriptor: &EnumDescriptor) -> Arc<BTreeMap<i32, String>> {
        let entry = self.symbols.entry(descriptor.full_name().to_owned());
        let symbols = entry.or_insert_with(|| {
            let values = descriptor.enum_descriptor_proto().value.iter().rev();
            Arc::new(
                values
                    .map(|it| (it.number(), it.name().to_owned()))
                    .collect(),
            )
        });
        symbols.clone()
    }
}

fn is_valid_map_entry(entry: &MessageReadPlan) -> bool {
    let [key, value] = &entry.fields[..] else {
        return false;
    };
    let has_key = matches!(&key.cardinality, FieldCardinality::Single(step, _) if matches!(step.action, ProtobufReadAction::Scalar(_)));
    has_key && (key.number, value.number) == (1, 2)
}

fn absent_field_value(field: &FieldDescriptor) -> Result<AbsentFieldValue> {
    let declared = field.field_descriptor_proto();
    if !field.supports_presence() || field.parent_message().is_map_entry() {
        return Ok(AbsentFieldValue::Zero);
    }
    if declared.default_value.is_none() || field.containing_oneof().is_some() {
        return Ok(AbsentFieldValue::Null);
    }
    let mut message = DynamicMessage::new(field.parent_message().clone());
    let set = message.try_set_field(field, Value::default_value_for_field(field));
    set.map_err(|_| Mismatch("a default has another type than its field"))?;
    let encoded = message.encode_to_vec();
    Ok(AbsentFieldValue::Default(
        wire::read_field(&mut PayloadCursor(&encoded), 0)?
            .bytes
            .to_vec(),
    ))
}

/// Confluent's converters give the scale as a parameter in the option `confluent.field_meta`.
fn declared_scale(field: &FieldDescriptor) -> u8 {
    let declared = || {
        let meta = field
            .parent_pool()
            .get_extension_by_name("confluent.field_meta")?;
        let options = field.options();
        let (_, meta) = options
            .extensions()
            .find(|(extension, _)| *extension == meta)?;
        let params = meta.as_message()?.get_field_by_name("params")?;
        let scale = params.as_map()?.get(&MapKey::String("scale".to_owned()))?;
        scale.as_str()?.parse().ok()
    };
    let scale = declared().filter(|scale| *scale <= DECIMAL_DIGITS_MAX);
    scale.unwrap_or(DECIMAL_SCALE)
}
