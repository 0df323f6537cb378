//! Compiles a JSON Schema to its shape, and to the steps that read a value. Alternatives are told apart only by their
//! JSON type, so the objects of a `oneOf` share one record with the properties of all.
//!
//! Invariant: reading checks types, and no other rule of the schema.

mod outline;
mod read;

use std::collections::BTreeSet;

use self::outline::{OutlineBuilder, ValueOutline};
pub use self::read::visit_payload;
use super::JsonDefinition;
use super::kinds::JsonKinds;
use super::rules::SubschemaId;
use crate::Result;
use crate::typed::{NodeIdAllocator, ScalarType, ShapeField, ShapeKind, ShapeNodeId, ValueShape};

pub struct JsonReadStep {
    node: ShapeNodeId,
    action: JsonReadAction,
}

enum JsonReadAction {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    /// Takes any value.
    JsonText,
    /// Ordered by name.
    Object(Vec<(String, JsonReadStep)>),
    Array(Box<JsonReadStep>),
    /// Each branch with the types that it takes.
    Union(Vec<(JsonKinds, JsonReadStep)>),
}

struct JsonPlanCompiler<'a> {
    outliner: OutlineBuilder<'a>,
    ids: &'a mut NodeIdAllocator,
    /// The subschemas that describe each object and array around the present value.
    enclosing: Vec<(JsonKinds, BTreeSet<SubschemaId>)>,
}

pub fn compile_read_plan(
    definition: &JsonDefinition,
    ids: &mut NodeIdAllocator,
) -> Result<(ValueShape, JsonReadStep)> {
    let root = definition.graph.root();
    let mut compiler = JsonPlanCompiler {
        outliner: OutlineBuilder::new(root),
        ids,
        enclosing: Vec::new(),
    };
    compiler.compile_value(&[root.id], 0)
}

impl JsonPlanCompiler<'_> {
    fn compile_value(
        &mut self,
        subschemas: &[SubschemaId],
        depth: usize,
    ) -> Result<(ValueShape, JsonReadStep)> {
        let outline = self.outliner.outline(subschemas)?;
        let all = [
            JsonKinds::BOOLEAN,
            JsonKinds::NUMBER,
            JsonKinds::STRING,
            JsonKinds::ARRAY,
            JsonKinds::OBJECT,
        ];
        let allowed = Vec::from_iter(all.into_iter().filter(|it| outline.kinds.overlaps(*it)));
        if let [only] = allowed[..] {
            return self.compile_kind(only, &outline, depth);
        }
        let node = self.ids.allocate(depth)?;
        let (type_name, kind, action) = match allowed.len() {
            0 => ("null", ShapeKind::Null, JsonReadAction::Null),
            count if count == all.len() => (
                "string",
                ShapeKind::Scalar(ScalarType::String),
                JsonReadAction::JsonText,
            ),
            _ => {
                let (mut fields, mut steps) = (Vec::new(), Vec::new());
                for kinds in allowed {
                    let (shape, step) = self.compile_kind(kinds, &outline, depth + 1)?;
                    fields.push(ShapeField::new(
                        &shape.type_name.clone(),
                        std::iter::empty(),
                        shape,
                    ));
                    steps.push((kinds, step));
                }
                (
                    "union",
                    ShapeKind::Union(fields),
                    JsonReadAction::Union(steps),
                )
            }
        };
        Ok((
            ValueShape::new(node, type_name, kind),
            JsonReadStep { node, action },
        ))
    }

    fn compile_kind(
        &mut self,
        kinds: JsonKinds,
        outline: &ValueOutline,
        depth: usize,
    ) -> Result<(ValueShape, JsonReadStep)> {
        let node = self.ids.allocate(depth)?;
        let scalar = |name, scalar, action| (name, (ShapeKind::Scalar(scalar), action));
        let (type_name, (kind, action)) = match kinds {
            JsonKinds::OBJECT => ("object", self.compile_object(outline, depth)?),
            JsonKinds::ARRAY => ("array", self.compile_array(outline, depth)?),
            JsonKinds::BOOLEAN => scalar("boolean", ScalarType::Boolean, JsonReadAction::Boolean),
            JsonKinds::STRING => match Vec::from_iter(&outline.formats)[..] {
                [Some("date")] => scalar("string", ScalarType::DateText, JsonReadAction::String),
                [Some("date-time")] => {
                    scalar("string", ScalarType::TimestampText, JsonReadAction::String)
                }
                _ => scalar("string", ScalarType::String, JsonReadAction::String),
            },
            _ if outline.kinds.union(JsonKinds::NUMBER) == outline.kinds => {
                scalar("number", ScalarType::Double, JsonReadAction::Number)
            }
            _ => scalar("integer", ScalarType::Long, JsonReadAction::Integer),
        };
        Ok((
            ValueShape::new(node, type_name, kind),
            JsonReadStep { node, action },
        ))
    }

    fn compile_object(
        &mut self,
        outline: &ValueOutline,
        depth: usize,
    ) -> Result<(ShapeKind, JsonReadAction)> {
        let described = (JsonKinds::OBJECT, outline.object_subschemas.clone());
        if outline.object_subschemas.is_empty() || self.enclosing.contains(&described) {
            return Ok((
                ShapeKind::Scalar(ScalarType::String),
                JsonReadAction::JsonText,
            ));
        }
        self.enclosing.push(described);
        let (mut fields, mut steps) = (Vec::new(), Vec::new());
        for (name, subschemas) in &outline.properties {
            let is_unrestricted = outline.unrestricted.contains(name);
            let subschemas = if is_unrestricted {
                &[]
            } else {
                &subschemas[..]
            };
            let (shape, step) = self.compile_value(subschemas, depth + 1)?;
            fields.push(ShapeField::new(name, std::iter::empty(), shape));
            self.ids.add_step_bytes(name.len());
            steps.push(((*name).to_owned(), step));
        }
        self.enclosing.pop();
        Ok((ShapeKind::Record(fields), JsonReadAction::Object(steps)))
    }

    fn compile_array(
        &mut self,
        outline: &ValueOutline,
        depth: usize,
    ) -> Result<(ShapeKind, JsonReadAction)> {
        let described = (
            JsonKinds::ARRAY,
            BTreeSet::from_iter(outline.items.iter().copied()),
        );
        if self.enclosing.contains(&described) {
            return Ok((
                ShapeKind::Scalar(ScalarType::String),
                JsonReadAction::JsonText,
            ));
        }
        self.enclosing.push(described);
        let (shape, step) = self.compile_value(&outline.items, depth + 1)?;
        self.enclosing.pop();
        Ok((
            ShapeKind::List(shape.into()),
            JsonReadAction::Array(step.into()),
        ))
    }
}
