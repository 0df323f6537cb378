//! Parses a schema of any format for typed reading, and chooses the reader of a payload.

use std::sync::Arc;

use chronik_service::process::catch_parser_panic;
use prost_reflect::FileDescriptor;

use crate::DecodeError::Mismatch;
use crate::definition::{ParseStrictness, SchemaDefinition};
use crate::heap_size::HeapSize as _;
use crate::typed::{
    NodeIdAllocator, PayloadReadContext, ReadBuffers, ValueShape, ValueVisitor, VisitResult,
};
use crate::{
    JsonDefinition, Result, SchemaSource, avro, json_schema, protobuf, unusable_schema_error,
};

/// A parsed schema. It has one reader, or one for each message if it is Protobuf.
pub struct TypedSchema(TypedSchemaFormat);

enum TypedSchemaFormat {
    Avro(Arc<avro::AvroSchemaTypes>),
    Protobuf(FileDescriptor),
    Json(Box<JsonDefinition>),
}

/// Reads the payloads of one type. It never changes.
pub struct TypedReader {
    shape: ValueShape,
    node_count: usize,
    plan: ReadPlan,
    plan_bytes: usize,
}

enum ReadPlan {
    Avro(avro::typed::AvroReadPlan),
    Protobuf(protobuf::typed::ProtobufReadStep),
    Json(json_schema::typed::JsonReadStep),
}

impl TypedSchema {
    pub fn parse(source: &SchemaSource) -> Result<Self> {
        let parse = || match &*source.format {
            "AVRO" => Ok(TypedSchemaFormat::Avro(
                avro::parse_stored_schema(source)
                    .map_err(unusable_schema_error)?
                    .into(),
            )),
            "PROTOBUF" => {
                protobuf::typed::compile_file_descriptor(source).map(TypedSchemaFormat::Protobuf)
            }
            "JSON" => JsonDefinition::parse(source, ParseStrictness::Lenient)
                .map(|definition| TypedSchemaFormat::Json(definition.into()))
                .map_err(unusable_schema_error),
            other => Err(unusable_schema_error(format!(
                "its type {other:?} is not supported"
            ))),
        };
        let parsed = catch_parser_panic(parse)
            .ok_or_else(|| unusable_schema_error("its parser has panicked"))?;
        parsed.map(Self)
    }

    /// The memory that it holds, without its readers.
    pub fn memory_bytes(&self) -> usize {
        let heap_bytes = match &self.0 {
            TypedSchemaFormat::Avro(types) => {
                size_of::<(avro::AvroSchemaTypes, [usize; 2])>() + types.heap_bytes()
            }
            TypedSchemaFormat::Protobuf(file) => file.heap_bytes(),
            TypedSchemaFormat::Json(definition) => definition.heap_bytes(),
        };
        size_of::<Self>() + heap_bytes
    }

    /// Takes the two parts from `SchemaRef::split_message_indexes`. Returns Protobuf's message indexes, which are empty
    /// for the other formats, and the payload behind them.
    pub fn split_message_indexes<'a>(
        &self,
        [head, tail]: [&'a [u8]; 2],
    ) -> Result<(&'a [u8], &'a [u8])> {
        let is_protobuf = matches!(self.0, TypedSchemaFormat::Protobuf(_));
        match (is_protobuf, head) {
            (false, []) => Ok((head, tail)),
            (true, []) => protobuf::typed::split_indexes(tail),
            (true, _) if protobuf::typed::split_indexes(head)?.1.is_empty() => Ok((head, tail)),
            _ => Err(Mismatch("bytes follow the schema's name in the header")),
        }
    }

    pub fn compile_reader(&self, message_indexes: &[u8]) -> Result<TypedReader> {
        let mut ids = NodeIdAllocator::default();
        let (shape, steps) = match &self.0 {
            TypedSchemaFormat::Avro(types) => {
                let (shape, steps) = avro::typed::compile_read_plan(types, &mut ids)?;
                (shape, ReadPlan::Avro(steps))
            }
            TypedSchemaFormat::Protobuf(file) => {
                let (shape, step) =
                    protobuf::typed::compile_read_plan(file, message_indexes, &mut ids)?;
                (shape, ReadPlan::Protobuf(step))
            }
            TypedSchemaFormat::Json(definition) => {
                let (shape, step) = json_schema::typed::compile_read_plan(definition, &mut ids)?;
                (shape, ReadPlan::Json(step))
            }
        };
        Ok(TypedReader {
            shape,
            node_count: ids.count(),
            plan: steps,
            plan_bytes: ids.step_bytes(),
        })
    }
}

impl TypedReader {
    pub fn shape(&self) -> &ValueShape {
        &self.shape
    }

    /// The ids of all nodes are below this number.
    pub fn node_count(&self) -> usize {
        self.node_count
    }

    /// The memory that it holds beside its schema.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.shape.heap_bytes() + self.plan_bytes
    }

    /// After an error, the visitor may have received a part of the values.
    pub fn read(
        &self,
        payload: &[u8],
        buffers: &mut ReadBuffers,
        visitor: &mut impl ValueVisitor,
    ) -> VisitResult {
        let mut context = PayloadReadContext::new(payload, buffers, visitor)?;
        let read = match &self.plan {
            ReadPlan::Avro(steps) => avro::typed::visit_payload(steps, &mut context),
            ReadPlan::Protobuf(step) => protobuf::typed::visit_payload(step, &mut context),
            ReadPlan::Json(step) => json_schema::typed::visit_payload(step, &mut context),
        };
        buffers.clear();
        read
    }
}
