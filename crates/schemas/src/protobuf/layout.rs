//! The messages that a schema's records can hold, as plain tables. Checking a record reads only these.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax,
};

use super::field_names::declared_name;
use super::files::is_built_in_file;
use super::wire::GROUP_START;
use super::wire_type;
use crate::heap_size::{HeapSize, block_bytes, heap_size_of_fields};
use crate::input::PayloadCursor;

/// Messages refer to each other by their position in `messages`.
#[derive(Debug)]
pub struct ProtobufLayout {
    pub package: String,
    /// The file's messages, and those of other files that they use.
    pub messages: Vec<MessageLayout>,
    top_level: Vec<usize>,
}

#[derive(Debug)]
pub struct MessageLayout {
    /// With the package.
    pub name: String,
    pub is_imported: bool,
    pub is_map_entry: bool,
    /// A writer's library may have a newer version of it, with more fields.
    pub is_built_in: bool,
    /// Ordered by number, with the known extensions.
    pub fields: Vec<FieldLayout>,
    pub oneofs: Vec<String>,
    pub required_count: usize,
    /// Ordered by their start.
    extension_ranges: Vec<Range<u32>>,
    nested: Vec<usize>,
}

#[derive(Debug)]
pub struct FieldLayout {
    pub number: u32,
    pub name: String,
    pub label: Label,
    pub kind: Type,
    /// As in the schema, such as `int32` or `shop.Item`.
    pub type_name: String,
    pub wire_type: u8,
    pub message: Option<usize>,
    /// The sorted numbers of a proto2 enum, which allows no others.
    pub closed_values: Option<Arc<[i32]>>,
    /// Its position in `oneofs`.
    pub oneof: Option<usize>,
    /// How many required fields come before it.
    pub required_index: usize,
}

#[derive(Default)]
struct LayoutBuilder {
    found: Vec<MessageDescriptor>,
    positions: HashMap<String, usize>,
    closed_enums: HashMap<String, Arc<[i32]>>,
}

heap_size_of_fields!(ProtobufLayout { package, messages, top_level; });
heap_size_of_fields!(MessageLayout {
    name, fields, oneofs, extension_ranges, nested; is_imported, is_map_entry, is_built_in, required_count
});
heap_size_of_fields!(FieldLayout {
    name, type_name, closed_values; number, label, kind, wire_type, message, oneof, required_index
});

/// Each field of an enum pays its part of the numbers.
impl HeapSize for Arc<[i32]> {
    fn heap_bytes(&self) -> usize {
        (size_of::<[usize; 2]>() + block_bytes::<i32>(self.len())).div_ceil(Arc::strong_count(self))
    }
}

impl ProtobufLayout {
    pub fn from_file(file: &FileDescriptor) -> Self {
        let mut builder = LayoutBuilder::default();
        let top_level = file
            .messages()
            .map(|one| builder.intern_message(one))
            .collect();
        let mut messages = Vec::new();
        while let Some(next) = builder.found.get(messages.len()).cloned() {
            messages.push(builder.build_message(&next, next.parent_file() != *file));
        }
        Self {
            package: file.package_name().to_owned(),
            messages,
            top_level,
        }
    }

    /// Reads the indexes with which a payload begins. An empty list means the first message.
    pub fn read_indexed_message(&self, input: &mut PayloadCursor<'_>) -> Option<&MessageLayout> {
        let length = input.read_length().ok()?;
        let first = if length == 0 {
            0
        } else {
            input.read_length().ok()?
        };
        let mut message = &self.messages[*self.top_level.get(first)?];
        for _ in 1..length {
            message = &self.messages[*message.nested.get(input.read_length().ok()?)?];
        }
        (!message.is_map_entry).then_some(message)
    }
}

impl MessageLayout {
    pub fn field(&self, number: u32) -> Option<&FieldLayout> {
        // Most messages number their fields from 1 without gaps.
        match self.fields.get((number as usize).wrapping_sub(1)) {
            Some(field) if field.number == number => Some(field),
            _ => self.fields.get(
                self.fields
                    .binary_search_by_key(&number, |one| one.number)
                    .ok()?,
            ),
        }
    }

    pub fn allows_extension(&self, number: u32) -> bool {
        let end = self
            .extension_ranges
            .partition_point(|range| range.start <= number);
        self.extension_ranges[..end]
            .last()
            .is_some_and(|range| range.contains(&number))
    }
}

impl LayoutBuilder {
    fn intern_message(&mut self, descriptor: MessageDescriptor) -> usize {
        *self
            .positions
            .entry(descriptor.full_name().to_owned())
            .or_insert_with(|| {
                self.found.push(descriptor);
                self.found.len() - 1
            })
    }

    fn build_message(
        &mut self,
        descriptor: &MessageDescriptor,
        is_imported: bool,
    ) -> MessageLayout {
        let mut fields = Vec::new();
        for one in descriptor.fields() {
            fields.push(self.build_field(one.field_descriptor_proto(), one.kind()));
        }
        for one in descriptor.extensions() {
            fields.push(self.build_field(one.field_descriptor_proto(), one.kind()));
        }
        fields.sort_by_key(|one| one.number);
        fields.dedup_by_key(|one| one.number);
        let mut required_count = 0;
        for field in &mut fields {
            field.required_index = required_count;
            required_count += usize::from(field.label == Label::Required);
        }
        let mut extension_ranges = Vec::from_iter(descriptor.extension_ranges());
        extension_ranges.sort_by_key(|range| range.start);
        let nested = descriptor.child_messages().filter(|_| !is_imported);
        MessageLayout {
            name: descriptor.full_name().to_owned(),
            is_imported,
            is_map_entry: descriptor.is_map_entry(),
            is_built_in: is_built_in_file(descriptor.parent_file().name()),
            fields,
            oneofs: descriptor
                .oneofs()
                .map(|one| one.name().to_owned())
                .collect(),
            required_count,
            extension_ranges,
            nested: nested.map(|one| self.intern_message(one)).collect(),
        }
    }

    fn build_field(&mut self, proto: &FieldDescriptorProto, kind: Kind) -> FieldLayout {
        let closed = kind.as_enum().filter(|descriptor| {
            descriptor.parent_file().syntax() == Syntax::Proto2
                && !is_built_in_file(descriptor.parent_file().name())
        });
        let closed_values = closed.map(|descriptor| {
            let values = self
                .closed_enums
                .entry(descriptor.full_name().to_owned())
                .or_insert_with(|| {
                    let mut numbers = Vec::from_iter(descriptor.values().map(|one| one.number()));
                    numbers.sort_unstable();
                    numbers.into()
                });
            values.clone()
        });
        let is_group = proto.r#type() == Type::Group && kind.as_message().is_some();
        let is_in_oneof = !proto.proto3_optional() && proto.extendee.is_none();
        FieldLayout {
            number: proto.number() as u32,
            name: declared_name(proto.name()).to_owned(),
            label: proto.label(),
            kind: proto.r#type(),
            type_name: type_name(&kind),
            wire_type: if is_group {
                GROUP_START
            } else {
                wire_type(&kind)
            },
            message: kind
                .as_message()
                .map(|descriptor| self.intern_message(descriptor.clone())),
            closed_values,
            oneof: proto
                .oneof_index
                .filter(|_| is_in_oneof)
                .map(|index| index as usize),
            required_index: 0,
        }
    }
}

/// The oneof that the schema declares, unlike the one that the compiler adds for a proto3 `optional`.
pub fn real_oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field
        .containing_oneof()
        .filter(|_| !field.field_descriptor_proto().proto3_optional())
}

pub fn type_name(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(values) => values.full_name().to_owned(),
        scalar => format!("{scalar:?}"),
    }
}
