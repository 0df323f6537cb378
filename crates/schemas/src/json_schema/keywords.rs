//! Reads the keywords of one subschema, checks the types of their arguments, and makes rules of them.
//!
//! Invariant: the rules do not depend on the order of the keywords. A keyword of any draft counts in all drafts.

use std::collections::BTreeSet;

use super::compile::{JsonSchemaCompiler, SubschemaContext};
use super::formats;
use super::kinds::JsonKinds;
use super::rules::{ABSENT, JsonSchemaRule, NumericBound, PropertyRules, SizeLimit, SubschemaId};
use super::text::comparable_text;
use crate::decimal::BigDecimal;
use crate::encode_error::truncate_for_error;
use crate::node::JsonNode;

const COUNTS: [(&str, JsonKinds); 6] = [
    ("minLength", JsonKinds::STRING),
    ("maxLength", JsonKinds::STRING),
    ("minItems", JsonKinds::ARRAY),
    ("maxItems", JsonKinds::ARRAY),
    ("minProperties", JsonKinds::OBJECT),
    ("maxProperties", JsonKinds::OBJECT),
];

/// The error says what the keyword's argument must be.
type KeywordResult<T> = Result<T, &'static str>;

/// The keywords that make a rule only together.
#[derive(Default)]
struct KeywordGroups {
    property_rules_mut: Option<PropertyRules>,
    prefix_items: Vec<SubschemaId>,
    /// `items` as a list, which is how drafts before 2020-12 write `prefixItems`.
    listed_items: Option<Vec<SubschemaId>>,
    items: SubschemaId,
    additional_items: SubschemaId,
    contains: SubschemaId,
    contains_min: Option<usize>,
    contains_max: Option<usize>,
    condition: [SubschemaId; 3],
}

impl<'a> JsonSchemaCompiler<'a> {
    pub fn read_keywords(
        &mut self,
        context: &SubschemaContext<'a>,
        keywords: &'a [(String, JsonNode)],
    ) {
        let mut keywords = Vec::from_iter(keywords);
        keywords.sort_unstable_by_key(|one| (one.0 != "type", &one.0));
        // Keywords that do not count are still read, for their errors and definitions. Their rules stay unused.
        let is_only_ref = !context.scope.has_ref_siblings && context.node.get("$ref").is_some();
        let siblings = SubschemaContext {
            id: if is_only_ref {
                self.add_subschema(Vec::new())
            } else {
                context.id
            },
            node: context.node,
            scope: context.scope.clone(),
        };
        let mut groups = KeywordGroups::default();
        for (keyword, argument) in keywords {
            let context = if keyword == "$ref" {
                context
            } else {
                &siblings
            };
            let wrong = |expected| format!("`{keyword}` must be {expected}, not {argument}");
            if let Err(expected) = check_annotation(keyword, argument) {
                self.record_warning(&wrong(expected));
            } else if let Err(expected) = self.read_keyword(context, keyword, argument, &mut groups)
            {
                let reason = self.record_error(&wrong(expected));
                let text = format!("{keyword}:{}", comparable_text(argument));
                self.add_broken_rule(context.id, reason, text);
            }
        }
        for rule in groups.into_rules() {
            self.add_rule(siblings.id, rule);
        }
    }

    fn read_keyword(
        &mut self,
        context: &SubschemaContext<'a>,
        keyword: &'a str,
        argument: &'a JsonNode,
        groups: &mut KeywordGroups,
    ) -> KeywordResult<()> {
        let mut part = || self.compile_subschema(keyword.to_owned(), argument, &context.scope);
        match (keyword, argument) {
            ("$ref" | "$dynamicRef" | "$recursiveRef", _) => {
                self.add_pending_ref(context, keyword, parse_string(argument)?)
            }
            ("$defs" | "definitions", _) => {
                _ = self.compile_named_subschemas(context, keyword, argument)?
            }
            ("properties", _) => {
                let named = self
                    .compile_named_subschemas(context, keyword, argument)?
                    .into_iter();
                groups.property_rules_mut().named =
                    named.map(|(name, id)| (name.to_owned(), id)).collect();
            }
            ("patternProperties", _) => {
                let named = self
                    .compile_named_subschemas(context, keyword, argument)?
                    .into_iter();
                groups.property_rules_mut().patterns = named
                    .map(|(text, id)| (self.patterns.get_or_add(text), id))
                    .collect();
            }
            ("additionalProperties", _) => groups.property_rules_mut().additional = part(),
            ("prefixItems", _) => {
                groups.prefix_items = self.compile_subschema_list(context, keyword, argument)?
            }
            ("items", JsonNode::Array(_)) => {
                groups.listed_items = Some(self.compile_subschema_list(context, keyword, argument)?)
            }
            ("items", _) => groups.items = part(),
            ("additionalItems", _) => groups.additional_items = part(),
            ("contains", _) => groups.contains = part(),
            ("minContains", _) => groups.contains_min = Some(parse_count(argument)?),
            ("maxContains", _) => groups.contains_max = Some(parse_count(argument)?),
            ("format", _) => (self.formats)
                .extend(formats::find_format(parse_string(argument)?).map(|it| (context.id, it))),
            ("if", _) => groups.condition[0] = part(),
            ("then", _) => groups.condition[1] = part(),
            ("else", _) => groups.condition[2] = part(),
            ("dependencies" | "dependentRequired" | "dependentSchemas", _) => {
                self.read_dependencies(context, keyword, argument)?;
            }
            _ => {
                if let Some(rule) = self.read_standalone_rule(context, keyword, argument)? {
                    self.add_rule(context.id, rule);
                }
            }
        }
        Ok(())
    }

    /// The keywords that make at most one rule, by themselves.
    fn read_standalone_rule(
        &mut self,
        context: &SubschemaContext<'a>,
        keyword: &'a str,
        argument: &'a JsonNode,
    ) -> KeywordResult<Option<JsonSchemaRule>> {
        let mut part = || self.compile_subschema(keyword.to_owned(), argument, &context.scope);
        Ok(Some(match (keyword, argument) {
            ("type", _) => JsonSchemaRule::Type(parse_types(argument)?),
            ("enum", _) => values_rule("enum", argument.items().or(Err("an array"))?),
            ("const", _) => values_rule("const", std::slice::from_ref(argument)),
            // In draft 4, a flag makes a limit exclusive.
            ("exclusiveMinimum" | "exclusiveMaximum", JsonNode::Bool(_)) => return Ok(None),
            ("minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum", _) => {
                parse_bound(context.node, keyword, argument)?
            }
            ("multipleOf", _) => {
                JsonSchemaRule::MultipleOf(parse_divisor(argument)?, argument.to_string())
            }
            ("pattern", _) => {
                JsonSchemaRule::Pattern(self.patterns.get_or_add(parse_string(argument)?))
            }
            ("uniqueItems", _) => {
                return Ok(parse_boolean(argument)?.then_some(JsonSchemaRule::UniqueItems));
            }
            ("required", _) => JsonSchemaRule::Required(parse_names(argument)?),
            ("propertyNames", _) => JsonSchemaRule::PropertyNames(part()),
            ("not", _) => JsonSchemaRule::Not(part()),
            ("allOf", _) => {
                JsonSchemaRule::AllOf(self.compile_subschema_list(context, keyword, argument)?)
            }
            ("anyOf", _) => {
                JsonSchemaRule::AnyOf(self.compile_subschema_list(context, keyword, argument)?)
            }
            ("oneOf", _) => {
                JsonSchemaRule::OneOf(self.compile_subschema_list(context, keyword, argument)?)
            }
            ("unevaluatedProperties", _) => JsonSchemaRule::Unevaluated(JsonKinds::OBJECT, part()),
            ("unevaluatedItems", _) => JsonSchemaRule::Unevaluated(JsonKinds::ARRAY, part()),
            _ => match COUNTS.iter().find(|one| one.0 == keyword) {
                Some(&(keyword, kind)) => {
                    let (is_upper, limit) = (keyword.starts_with("max"), parse_count(argument)?);
                    JsonSchemaRule::Size(SizeLimit {
                        keyword,
                        kind,
                        is_upper,
                        limit,
                    })
                }
                // An annotation, or a keyword of no draft.
                None => return Ok(None),
            },
        }))
    }

    fn read_dependencies(
        &mut self,
        context: &SubschemaContext<'a>,
        keyword: &str,
        argument: &'a JsonNode,
    ) -> KeywordResult<()> {
        for (name, needed) in sorted_members(argument)? {
            let id = match (keyword, needed) {
                ("dependentRequired", _) | ("dependencies", JsonNode::Array(_)) => {
                    let names = parse_names(needed).or(Err("an object with arrays of names"))?;
                    self.add_subschema(vec![JsonSchemaRule::Required(names)])
                }
                _ => self.compile_subschema(
                    format!("{keyword}/{}", truncate_for_error(name)),
                    needed,
                    &context.scope,
                ),
            };
            self.add_rule(context.id, JsonSchemaRule::Dependent(name.clone(), id));
        }
        Ok(())
    }

    fn compile_subschema_list(
        &mut self,
        context: &SubschemaContext<'a>,
        keyword: &str,
        argument: &'a JsonNode,
    ) -> KeywordResult<Vec<SubschemaId>> {
        let nodes = argument
            .items()
            .or(Err("an array of schemas"))?
            .iter()
            .enumerate();
        Ok(nodes
            .map(|(index, node)| {
                self.compile_subschema(format!("{keyword}/{index}"), node, &context.scope)
            })
            .collect())
    }

    fn compile_named_subschemas(
        &mut self,
        context: &SubschemaContext<'a>,
        keyword: &str,
        argument: &'a JsonNode,
    ) -> KeywordResult<Vec<(&'a str, SubschemaId)>> {
        let mut parts = Vec::new();
        for (name, node) in sorted_members(argument)? {
            let id = self.compile_subschema(
                format!("{keyword}/{}", truncate_for_error(name)),
                node,
                &context.scope,
            );
            parts.push((name.as_str(), id));
        }
        Ok(parts)
    }
}

impl KeywordGroups {
    fn property_rules_mut(&mut self) -> &mut PropertyRules {
        self.property_rules_mut.get_or_insert_default()
    }

    fn into_rules(self) -> impl Iterator<Item = JsonSchemaRule> {
        let (first, rest) = match self.listed_items {
            Some(first) => (first, self.additional_items),
            None => (self.prefix_items, self.items),
        };
        let (least, most) = (
            self.contains_min.unwrap_or(1),
            self.contains_max.unwrap_or(usize::MAX),
        );
        let rules = [
            self.property_rules_mut.map(JsonSchemaRule::Properties),
            (!first.is_empty() || rest != ABSENT).then_some(JsonSchemaRule::Items(first, rest)),
            (self.contains != ABSENT).then_some(JsonSchemaRule::Contains(
                self.contains,
                least,
                most,
            )),
            (self.condition[0] != ABSENT).then_some(JsonSchemaRule::If(self.condition)),
        ];
        rules.into_iter().flatten()
    }
}

/// Passes all other keywords.
fn check_annotation(keyword: &str, argument: &JsonNode) -> KeywordResult<()> {
    match keyword {
        "$schema" | "$id" | "$anchor" | "$dynamicAnchor" | "$comment" | "title" | "description"
        | "format" | "contentEncoding" | "contentMediaType" => parse_string(argument).map(drop),
        "deprecated" | "readOnly" | "writeOnly" | "$recursiveAnchor" => {
            parse_boolean(argument).map(drop)
        }
        "examples" => argument.items().map(drop).or(Err("an array")),
        _ => Ok(()),
    }
}

fn parse_types(argument: &JsonNode) -> KeywordResult<JsonKinds> {
    let names = argument.items().unwrap_or(std::slice::from_ref(argument));
    let kinds = names.iter().try_fold(JsonKinds::NONE, |kinds, name| {
        Some(kinds.union(JsonKinds::from_type_name(name.text().ok()?)?))
    });
    kinds
        .filter(|kinds| *kinds != JsonKinds::NONE)
        .ok_or("one or more of object, array, string, number, integer, boolean and null")
}

fn values_rule(keyword: &'static str, all: &[JsonNode]) -> JsonSchemaRule {
    JsonSchemaRule::Values(
        keyword,
        all.iter()
            .map(|one| (comparable_text(one), one.clone()))
            .collect(),
    )
}

fn parse_bound(
    node: &JsonNode,
    keyword: &str,
    argument: &JsonNode,
) -> KeywordResult<JsonSchemaRule> {
    let is_upper = keyword.ends_with("aximum");
    let exclusive = if is_upper {
        "exclusiveMaximum"
    } else {
        "exclusiveMinimum"
    };
    Ok(JsonSchemaRule::Bound(NumericBound {
        is_upper,
        is_exclusive: keyword == exclusive
            || matches!(node.get(exclusive), Some(JsonNode::Bool(true))),
        limit: BigDecimal::from_json(argument).or(Err("a number"))?,
        text: argument.to_string(),
    }))
}

fn parse_divisor(argument: &JsonNode) -> KeywordResult<BigDecimal> {
    let number = BigDecimal::from_json(argument).ok();
    let is_usable = |number: &BigDecimal| {
        number.is_multiple_of(number) && !argument.to_string().starts_with('-')
    };
    number
        .filter(is_usable)
        .ok_or("a number above 0 with up to 36 digits")
}

fn parse_count(argument: &JsonNode) -> KeywordResult<usize> {
    let number = BigDecimal::from_json(argument)
        .ok()
        .and_then(|number| number.with_scale(0)?.unscaled());
    let number = number
        .filter(|number| *number >= 0)
        .ok_or("an integer of at least 0")?;
    Ok(usize::try_from(number).unwrap_or(usize::MAX))
}

fn parse_names(argument: &JsonNode) -> KeywordResult<BTreeSet<String>> {
    let names = argument.items().and_then(|all| {
        all.iter()
            .map(|name| name.text().map(str::to_owned))
            .collect()
    });
    names.or(Err("an array of names"))
}

fn sorted_members(argument: &JsonNode) -> KeywordResult<Vec<&(String, JsonNode)>> {
    let mut members = Vec::from_iter(argument.members().or(Err("an object"))?);
    members.sort_unstable_by_key(|one| &one.0);
    Ok(members)
}

fn parse_string(argument: &JsonNode) -> KeywordResult<&str> {
    argument.text().or(Err("a string"))
}

fn parse_boolean(argument: &JsonNode) -> KeywordResult<bool> {
    argument.boolean().or(Err("true or false"))
}
