//! Reads the types of an Avro schema and of its references. `rules.rs` checks what only a new schema must fulfil.

use std::collections::HashMap;

use super::document::{self, string_member};
use super::time::AvroTimeType;
use super::types::{
    AvroField, AvroNamedType, AvroSchemaTypes, AvroType, DecimalPrecision, StringHint, full_name,
    split_name,
};
use crate::definition::InvalidSchema::{self, Malformed, TooLarge};
use crate::definition::ParseStrictness;
use crate::encode_error::truncate_for_error;
use crate::node::JsonNode;
use crate::source::SchemaSource;

/// Each name repeats its namespace, so a long one would multiply the schema's size.
const NAME_BYTES_MAX: usize = 512;
const ALL_NAMES_BYTES_MAX: usize = 16 << 20;

type Result<T> = std::result::Result<T, InvalidSchema>;

#[derive(Default)]
struct AvroSchemaParser {
    /// Whether it reads the schema itself, and no longer its references.
    is_main_schema: bool,
    is_strict: bool,
    named: Vec<AvroNamedType>,
    index_by_name: HashMap<String, usize>,
    /// The index of `AvroType::Named` for each full name.
    links: HashMap<String, usize>,
    names_size_bytes: usize,
}

/// The type or field that an error is about.
#[derive(Clone, Copy, Default)]
pub struct AvroErrorContext<'a> {
    /// The full name of the enclosing type. Empty outside of all named types.
    pub name: &'a str,
    pub field: Option<&'a str>,
}

/// For a schema that a registry has accepted.
pub fn parse_stored_schema(source: &SchemaSource) -> Result<AvroSchemaTypes> {
    let (root, _) = document::parse_schema_json(&source.text)?;
    parse_document(&root, &source.references, ParseStrictness::Lenient)
}

pub fn parse_document(
    root: &JsonNode,
    references: &[(String, String)],
    strictness: ParseStrictness,
) -> Result<AvroSchemaTypes> {
    let mut parser = AvroSchemaParser::default();
    for (name, text) in references {
        document::parse_schema_json(text)
            .and_then(|(node, _)| parser.parse_type(&node, AvroErrorContext::default()))
            .map_err(|error| {
                Malformed(format!(
                    "the reference '{}': {error}",
                    truncate_for_error(name)
                ))
            })?;
    }
    parser.is_main_schema = true;
    parser.is_strict = strictness == ParseStrictness::Strict;
    let root = parser.parse_type(root, AvroErrorContext::default())?;
    Ok(AvroSchemaTypes {
        root,
        links: parser.resolve_links()?,
        named: parser.named,
        index_by_name: parser.index_by_name,
    })
}

/// The definition that a full name means. As in Avro's Java library, one without a namespace is visible in all.
pub fn find_definition(index_by_name: &HashMap<String, usize>, name: &str) -> Option<usize> {
    let found = index_by_name
        .get(name)
        .or_else(|| index_by_name.get(split_name(name).1));
    found.copied()
}

impl AvroErrorContext<'_> {
    pub fn error(self, reason: impl AsRef<str>) -> InvalidSchema {
        let (name, reason) = (self.name, reason.as_ref());
        Malformed(match self.field {
            Some(field) => format!("field '{}' of {name}: {reason}", truncate_for_error(field)),
            None if name.is_empty() => reason.to_owned(),
            None => format!("type {name}: {reason}"),
        })
    }

    fn require_member<'a>(self, node: &'a JsonNode, member: &str) -> Result<&'a JsonNode> {
        node.get(member)
            .ok_or_else(|| self.error(format!("\"{member}\" is missing")))
    }

    fn require_string<'a>(self, node: &'a JsonNode, member: &str) -> Result<&'a str> {
        self.require_member(node, member)?;
        string_member(node, member)
            .ok_or_else(|| self.error(format!("\"{member}\" must be a string")))
    }

    fn require_array<'a>(self, node: &'a JsonNode, member: &str) -> Result<&'a [JsonNode]> {
        let items = self.require_member(node, member)?.items();
        items.map_err(|_| self.error(format!("\"{member}\" must be an array")))
    }

    fn require_strings(self, node: &JsonNode, member: &str) -> Result<Vec<String>> {
        let refusal = |_| self.error(format!("\"{member}\" must have only strings"));
        let items = self.require_array(node, member)?.iter();
        items
            .map(|item| item.text().map(str::to_owned).map_err(refusal))
            .collect()
    }
}

impl AvroSchemaParser {
    fn parse_type(&mut self, schema: &JsonNode, context: AvroErrorContext) -> Result<AvroType> {
        let kind = match schema {
            JsonNode::Array(branches) => {
                let branches = branches
                    .iter()
                    .map(|branch| self.parse_type(branch, context));
                return branches.collect::<Result<_>>().map(AvroType::Union);
            }
            JsonNode::String(name) => name.as_str(),
            JsonNode::Object(_) => context.require_string(schema, "type")?,
            other => return Err(context.error(format!("expected a type, not {other}"))),
        };
        let is_object = matches!(schema, JsonNode::Object(_));
        Ok(match kind {
            "null" => AvroType::Null,
            "boolean" => AvroType::Boolean,
            "int" | "long" => AvroType::Integer {
                is_long: kind == "long",
                time: string_member(schema, "logicalType")
                    .and_then(|name| AvroTimeType::from_logical_type(kind, name)),
            },
            "float" => AvroType::Float,
            "double" => AvroType::Double,
            "string" => AvroType::String(StringHint {
                is_uuid: string_member(schema, "logicalType") == Some("uuid"),
            }),
            "bytes" => parse_bytes_type(schema, None),
            "array" if is_object => AvroType::Array(
                self.parse_type(context.require_member(schema, "items")?, context)?
                    .into(),
            ),
            "map" if is_object => AvroType::Map(
                self.parse_type(context.require_member(schema, "values")?, context)?
                    .into(),
            ),
            "record" | "error" | "enum" | "fixed" if is_object => {
                self.parse_named_type(kind, schema, context)?
            }
            name => {
                let name = self.charge_full_name(name, split_name(context.name).0)?;
                self.reference_named_type(name)
            }
        })
    }

    fn parse_named_type(
        &mut self,
        kind: &str,
        schema: &JsonNode,
        enclosing: AvroErrorContext,
    ) -> Result<AvroType> {
        let namespace = string_member(schema, "namespace").unwrap_or(split_name(enclosing.name).0);
        let name = self.charge_full_name(enclosing.require_string(schema, "name")?, namespace)?;
        let context = AvroErrorContext {
            name: &name,
            field: None,
        };
        let of = match kind {
            "fixed" => parse_fixed_type(schema, context)?,
            "enum" => AvroType::Enum {
                symbols: context.require_strings(schema, "symbols")?,
                default: string_member(schema, "default").map(str::to_owned),
            },
            _ => {
                let fields = context.require_array(schema, "fields")?.iter();
                AvroType::Record(
                    fields
                        .map(|field| self.parse_field(field, context))
                        .collect::<Result<_>>()?,
                )
            }
        };
        let mut aliases = self.parse_aliases(schema, context)?;
        for alias in &mut aliases {
            *alias = self.charge_full_name(alias, split_name(&name).0)?;
        }
        let named = AvroNamedType {
            name: name.clone(),
            aliases,
            ty: of,
            is_in_main_schema: self.is_main_schema,
        };
        match self.index_by_name.get(&name) {
            Some(&at)
                if self.named[at].ty == named.ty && self.named[at].aliases == named.aliases => {}
            Some(_) if self.is_strict => {
                return Err(context.error("it has two different definitions; rename one of them"));
            }
            Some(&at) => self.named[at] = named,
            None => {
                self.index_by_name.insert(name.clone(), self.named.len());
                self.named.push(named);
            }
        }
        Ok(self.reference_named_type(name))
    }

    fn parse_field(&mut self, field: &JsonNode, record: AvroErrorContext) -> Result<AvroField> {
        let name = string_member(field, "name");
        let name =
            name.ok_or_else(|| record.error("each field must be an object with a \"name\""))?;
        let context = AvroErrorContext {
            field: Some(name),
            ..record
        };
        if self.is_strict && field.get("order").is_some() {
            let order = context.require_string(field, "order")?.to_ascii_lowercase();
            if !matches!(order.as_str(), "ascending" | "descending" | "ignore") {
                return Err(context.error("\"order\" must be ascending, descending or ignore"));
            }
        }
        Ok(AvroField {
            name: name.to_owned(),
            aliases: self.parse_aliases(field, context)?,
            ty: self.parse_type(context.require_member(field, "type")?, context)?,
            default: field.get("default").cloned(),
        })
    }

    fn parse_aliases(&self, node: &JsonNode, context: AvroErrorContext) -> Result<Vec<String>> {
        match node
            .get("aliases")
            .map(|_| context.require_strings(node, "aliases"))
        {
            Some(aliases) if self.is_strict || aliases.is_ok() => aliases,
            _ => Ok(Vec::new()),
        }
    }

    fn charge_full_name(&mut self, name: &str, namespace: &str) -> Result<String> {
        let name = full_name(name, namespace);
        self.names_size_bytes += name.len();
        if name.len() > NAME_BYTES_MAX {
            Err(TooLarge(NAME_BYTES_MAX, "bytes in the name of a type"))
        } else if self.names_size_bytes > ALL_NAMES_BYTES_MAX {
            Err(TooLarge(
                ALL_NAMES_BYTES_MAX,
                "bytes of names with their namespaces",
            ))
        } else {
            Ok(name)
        }
    }

    fn reference_named_type(&mut self, name: String) -> AvroType {
        let next = self.links.len();
        AvroType::Named(*self.links.entry(name).or_insert(next))
    }

    fn resolve_links(&self) -> Result<Vec<usize>> {
        let mut names = Vec::from_iter(&self.links);
        names.sort_unstable_by_key(|(_, link)| **link);
        let lacks = |name| {
            Malformed(format!(
                "the type {name} is not defined; correct its name, define it, or add a reference to its schema"
            ))
        };
        let names = names.into_iter().map(|(name, _)| name);
        names
            .map(|name| find_definition(&self.index_by_name, name).ok_or_else(|| lacks(name)))
            .collect()
    }
}

fn parse_fixed_type(schema: &JsonNode, context: AvroErrorContext) -> Result<AvroType> {
    match unsigned_member(schema, "size") {
        Some(16) if string_member(schema, "logicalType") == Some("uuid") => Ok(AvroType::Uuid),
        Some(size) if i32::try_from(size).is_ok() => Ok(parse_bytes_type(schema, Some(size))),
        _ => Err(context.error(format!("\"size\" must be a number from 0 to {}", i32::MAX))),
    }
}

fn parse_bytes_type(schema: &JsonNode, size: Option<usize>) -> AvroType {
    let scale = u8::try_from(unsigned_member(schema, "scale").unwrap_or(0)).ok();
    let precision = unsigned_member(schema, "precision").unwrap_or(usize::MAX);
    let scale = scale.filter(|_| string_member(schema, "logicalType") == Some("decimal"));
    AvroType::Bytes {
        size,
        digits: scale.map(|scale| DecimalPrecision { precision, scale }),
    }
}

fn unsigned_member(schema: &JsonNode, member: &str) -> Option<usize> {
    match schema.get(member)? {
        JsonNode::Number(digits) => digits.parse().ok(),
        _ => None,
    }
}
