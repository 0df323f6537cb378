//! Reads from an Avro schema what decoding and encoding need. The registry has validated it, so names go unchecked.

use std::collections::HashMap;

use serde_json::Value;

use super::time::Time;
use crate::node::JsonNode;
use crate::source::SchemaSource;
use crate::{Result, unusable};

/// Each name repeats its namespace, so a long one would multiply the schema's size.
const NAME_BYTES_MAX: usize = 512;

#[derive(Debug)]
pub struct Types {
    pub root: Type,
    /// Records, enums and fixed types, by full name.
    named: HashMap<String, Type>,
}

#[derive(Debug)]
pub enum Type {
    Null,
    Boolean,
    Integer {
        is_long: bool,
        time: Option<Time>,
    },
    Float,
    Double,
    String,
    /// With a `size`, it is Avro's `fixed`. With `digits`, it holds a decimal.
    Bytes {
        size: Option<usize>,
        digits: Option<Digits>,
    },
    /// In a `fixed` of 16 bytes.
    Uuid,
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<Field>),
    Named(String),
}

#[derive(Debug, Clone, Copy)]
pub struct Digits {
    pub precision: usize,
    pub scale: u8,
}

#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub of: Type,
    pub default: Option<JsonNode>,
}

#[derive(Default)]
struct Parser {
    named: HashMap<String, Type>,
}

impl Types {
    pub fn parse(source: &SchemaSource) -> Result<Self> {
        let mut parser = Parser::default();
        // serde_json limits the depth.
        let mut parse = |text| parser.parse(&serde_json::from_str(text).map_err(unusable)?, "");
        for (_, text) in &source.references {
            parse(text)?;
        }
        Ok(Self {
            root: parse(&source.text)?,
            named: parser.named,
        })
    }

    /// The definition of a named type. As in Avro's Java library, one without a namespace is visible in all.
    pub fn resolve(&self, name: &str) -> Result<&Type> {
        let found = self
            .named
            .get(name)
            .or_else(|| self.named.get(name.rsplit_once('.')?.1));
        found.ok_or_else(|| unusable(format!("the type {name} is not defined")))
    }

    /// The name of a union's branch.
    pub fn name_of<'a>(&self, branch: &'a Type) -> &'a str {
        match branch {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Integer { is_long: false, .. } => "int",
            Type::Integer { is_long: true, .. } => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes { .. } => "bytes",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Named(name) if self.named.contains_key(name) => name,
            Type::Named(name) => name.rsplit('.').next().unwrap_or(name),
            // A valid union has these only by their names.
            Type::Uuid | Type::Enum(_) | Type::Record(_) | Type::Union(_) => "",
        }
    }
}

/// Whether the JSON of a union's value needs the name of its branch.
pub fn names_branches(branches: &[Type]) -> bool {
    !matches!(branches, [_] | [Type::Null, _] | [_, Type::Null])
}

impl Parser {
    fn parse(&mut self, schema: &Value, namespace: &str) -> Result<Type> {
        if let Value::Array(branches) = schema {
            let branches = branches.iter().map(|branch| self.parse(branch, namespace));
            return branches.collect::<Result<_>>().map(Type::Union);
        }
        let kind = schema.as_str().map_or_else(|| text(schema, "type"), Ok)?;
        Ok(match kind {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" | "long" => Type::Integer {
                is_long: kind == "long",
                time: schema["logicalType"]
                    .as_str()
                    .and_then(|name| Time::of(kind, name)),
            },
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => bytes(schema, None),
            name if schema.is_string() => Type::Named(full_name(name, namespace)?),
            "array" => Type::Array(self.parse(&schema["items"], namespace)?.into()),
            "map" => Type::Map(self.parse(&schema["values"], namespace)?.into()),
            "record" | "error" | "enum" | "fixed" => self.define(kind, schema, namespace)?,
            name => Type::Named(full_name(name, namespace)?),
        })
    }

    fn define(&mut self, kind: &str, schema: &Value, enclosing: &str) -> Result<Type> {
        let name = full_name(
            text(schema, "name")?,
            schema["namespace"].as_str().unwrap_or(enclosing),
        )?;
        let namespace = name.rsplit_once('.').unwrap_or_default().0;
        let lacks = |what: &str| unusable(format!("{name} has no {what}"));
        let list = |what| schema[what].as_array().ok_or_else(|| lacks(what));
        let defined = match kind {
            "fixed" if schema["logicalType"] == "uuid" && schema["size"] == 16 => Type::Uuid,
            "fixed" => bytes(
                schema,
                Some(schema["size"].as_u64().ok_or_else(|| lacks("size"))? as usize),
            ),
            "enum" => {
                let symbols = list("symbols")?
                    .iter()
                    .map(|symbol| symbol.as_str().map(str::to_owned));
                Type::Enum(
                    symbols
                        .collect::<Option<_>>()
                        .ok_or_else(|| lacks("valid symbols"))?,
                )
            }
            _ => {
                let mut fields = Vec::new();
                for field in list("fields")? {
                    let default = field.get("default").map(Value::to_string);
                    fields.push(Field {
                        name: text(field, "name")?.to_owned(),
                        of: self.parse(&field["type"], namespace)?,
                        default: default.and_then(|text| JsonNode::parse(&text).ok()),
                    });
                }
                Type::Record(fields)
            }
        };
        self.named.insert(name.clone(), defined);
        Ok(Type::Named(name))
    }
}

fn text<'a>(schema: &'a Value, field: &str) -> Result<&'a str> {
    schema[field]
        .as_str()
        .ok_or_else(|| unusable(format!("{field:?} is missing in {schema}")))
}

fn bytes(schema: &Value, size: Option<usize>) -> Type {
    let scale = u8::try_from(schema["scale"].as_u64().unwrap_or(0)).ok();
    let precision = schema["precision"].as_u64().unwrap_or(u64::MAX) as usize;
    let scale = scale.filter(|_| schema["logicalType"] == "decimal");
    Type::Bytes {
        size,
        digits: scale.map(|scale| Digits { precision, scale }),
    }
}

fn full_name(name: &str, namespace: &str) -> Result<String> {
    if name.len() + namespace.len() > NAME_BYTES_MAX {
        Err(unusable(format!(
            "a name has more than {NAME_BYTES_MAX} bytes"
        )))
    } else if name.contains('.') || namespace.is_empty() {
        Ok(name.to_owned())
    } else {
        Ok(format!("{namespace}.{name}"))
    }
}
