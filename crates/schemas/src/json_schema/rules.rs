//! A compiled JSON Schema: a graph of subschemas. A value fits a subschema if it satisfies all its rules.
//!
//! Invariant: the rules are the same for all drafts and hold no annotations. Every `SubschemaId` is an index of its
//! graph.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use super::formats::StringFormat;
use super::kinds::JsonKinds;
use super::patterns::{SchemaPattern, SchemaPatterns};
use crate::decimal::BigDecimal;
use crate::heap_size::{HeapSize, block_bytes, heap_size_of_fields};
use crate::node::JsonNode;

pub type SubschemaId = usize;
/// Stands for a subschema that is left out, and allows any value.
pub const ABSENT: SubschemaId = 0;
const ROOT: SubschemaId = 1;
pub const ENDLESS_LOOP: &str =
    "a `$ref` leads back to itself without passing a property or an item";

/// The rules of each subschema of a schema and its references.
pub struct SubschemaGraph {
    pub subschemas: Vec<Vec<JsonSchemaRule>>,
    /// Only the strict check reads these, so they are no rules.
    pub formats: HashMap<SubschemaId, &'static StringFormat>,
    /// For each subschema, the document or the subschema with an `$id` that it is in. Empty without
    /// `JsonSchemaRule::DynamicRef`.
    pub resources: Vec<usize>,
    /// The resources in the order of their first subschemas. Unlike the above, these can be compared between graphs.
    pub resource_numbers: HashMap<usize, usize>,
    pub patterns: SchemaPatterns,
}

/// A subschema in its graph.
#[derive(Clone, Copy)]
pub struct Subschema<'a> {
    graph: &'a SubschemaGraph,
    pub id: SubschemaId,
}

pub enum JsonSchemaRule {
    /// The schema `false` allows no type.
    Type(JsonKinds),
    /// `enum` or `const`, with the values by their comparable text.
    Values(&'static str, BTreeMap<String, JsonNode>),
    Bound(NumericBound),
    /// The divisor, and its text.
    MultipleOf(BigDecimal, String),
    Size(SizeLimit),
    Pattern(Arc<SchemaPattern>),
    UniqueItems,
    /// The subschemas for the first items, and the one for the rest.
    Items(Vec<SubschemaId>, SubschemaId),
    /// With the least and the most items that fit.
    Contains(SubschemaId, usize, usize),
    Required(BTreeSet<String>),
    Properties(PropertyRules),
    PropertyNames(SubschemaId),
    /// An object with this property must fit the subschema.
    Dependent(String, SubschemaId),
    /// Also a `$ref`.
    AllOf(Vec<SubschemaId>),
    AnyOf(Vec<SubschemaId>),
    OneOf(Vec<SubschemaId>),
    Not(SubschemaId),
    /// `if`, `then` and `else`.
    If([SubschemaId; 3]),
    /// The subschema for the items or properties that no other rule has evaluated. It is the last rule of its own
    /// subschema.
    Unevaluated(JsonKinds, SubschemaId),
    /// The target of a `$dynamicRef` or `$recursiveRef`, and an `AnyOf` with the subschemas that can take its place.
    DynamicRef(SubschemaId, SubschemaId),
    Unchecked(UncheckedRule),
}

/// The least or the greatest number.
pub struct NumericBound {
    pub is_upper: bool,
    pub is_exclusive: bool,
    pub limit: BigDecimal,
    pub text: String,
}

/// The least or the greatest size of a string, an array or an object.
#[derive(PartialEq)]
pub struct SizeLimit {
    pub keyword: &'static str,
    pub kind: JsonKinds,
    pub is_upper: bool,
    pub limit: usize,
}

/// `properties`, `patternProperties` and `additionalProperties`.
#[derive(Default)]
pub struct PropertyRules {
    pub named: BTreeMap<String, SubschemaId>,
    pub patterns: Vec<(Arc<SchemaPattern>, SubschemaId)>,
    pub additional: SubschemaId,
}

/// A keyword that is broken, in a schema which was accepted elsewhere.
pub struct UncheckedRule {
    pub reason: String,
    /// Two unchecked rules are the same if this text is equal.
    pub text: String,
}

impl SubschemaGraph {
    pub fn root(&self) -> Subschema<'_> {
        Subschema {
            graph: self,
            id: ROOT,
        }
    }

    /// Definitions that are not used do not count.
    pub fn unchecked_rule_reason(&self) -> Option<String> {
        let used = self.used_subschemas();
        let mut rules = used.iter().flat_map(|id| &self.subschemas[*id]);
        let fault = rules.find_map(|rule| match rule {
            JsonSchemaRule::Unchecked(rule) => Some(&rule.reason),
            JsonSchemaRule::Pattern(pattern) => pattern.error(),
            JsonSchemaRule::Properties(members) => {
                members.patterns.iter().find_map(|one| one.0.error())
            }
            _ => None,
        });
        fault
            .cloned()
            .or_else(|| self.has_endless_loop().then(|| ENDLESS_LOOP.to_owned()))
    }

    /// The patterns of all definitions that are used, with repetitions.
    pub fn used_patterns(&self) -> Vec<&SchemaPattern> {
        let (used, mut patterns) = (self.used_subschemas(), Vec::<&SchemaPattern>::new());
        for rule in used.iter().flat_map(|id| &self.subschemas[*id]) {
            match rule {
                JsonSchemaRule::Pattern(pattern) => patterns.push(pattern),
                JsonSchemaRule::Properties(members) => {
                    patterns.extend(members.patterns.iter().map(|one| &*one.0));
                }
                _ => {}
            }
        }
        patterns
    }

    pub fn uses_formats(&self) -> bool {
        (self.used_subschemas().iter()).any(|id| self.formats.contains_key(id))
    }

    /// Whether checking a value can come back to the same subschema with the same value.
    pub fn has_endless_loop(&self) -> bool {
        let next = |id: SubschemaId| {
            self.subschemas[id]
                .iter()
                .filter(|rule| rule.applies_in_place())
                .flat_map(JsonSchemaRule::subschema_ids)
        };
        let mut left = self.used_subschemas();
        let mut incoming = vec![0_usize; self.subschemas.len()];
        left.iter()
            .flat_map(|id| next(*id))
            .for_each(|id| incoming[id] += 1);
        left.retain(|id| incoming[*id] == 0);
        while let Some(id) = left.pop() {
            for id in next(id) {
                incoming[id] -= 1;
                left.extend((incoming[id] == 0).then_some(id));
            }
        }
        incoming.iter().any(|count| *count > 0)
    }

    fn used_subschemas(&self) -> Vec<SubschemaId> {
        let (mut is_used, mut left) = (vec![false; self.subschemas.len()], vec![ROOT]);
        while let Some(id) = left.pop() {
            if !std::mem::replace(&mut is_used[id], true) {
                left.extend(
                    self.subschemas[id]
                        .iter()
                        .flat_map(JsonSchemaRule::subschema_ids),
                );
            }
        }
        (0..self.subschemas.len())
            .filter(|id| is_used[*id])
            .collect()
    }
}

impl<'a> Subschema<'a> {
    pub fn rules(self) -> &'a [JsonSchemaRule] {
        &self.graph.subschemas[self.id]
    }

    pub fn format(self) -> Option<&'static StringFormat> {
        self.graph.formats.get(&self.id).copied()
    }

    pub fn resource(self) -> Option<usize> {
        self.graph.resources.get(self.id).copied()
    }

    pub fn resource_number(self) -> Option<usize> {
        self.graph.resource_numbers.get(&self.resource()?).copied()
    }

    /// Another subschema of the same graph.
    pub fn subschema_by_id(self, id: SubschemaId) -> Self {
        Self { id, ..self }
    }

    /// Differs between all subschemas of all graphs.
    pub fn key(self) -> usize {
        std::ptr::from_ref(&self.graph.subschemas[self.id]).addr()
    }

    /// What its own `type` allows, which is always the first rule.
    pub fn kinds(self) -> JsonKinds {
        match self.rules().first() {
            Some(JsonSchemaRule::Type(kinds)) => *kinds,
            _ => JsonKinds::ALL,
        }
    }
}

impl JsonSchemaRule {
    /// Values of other kinds always satisfy the rule.
    pub fn applies_to(&self, kind: JsonKinds) -> bool {
        kind.overlaps(match self {
            Self::Bound(_) | Self::MultipleOf(..) => JsonKinds::NUMBER,
            Self::Size(count) => count.kind,
            Self::Pattern(_) => JsonKinds::STRING,
            Self::UniqueItems | Self::Items(..) | Self::Contains(..) => JsonKinds::ARRAY,
            Self::Required(_)
            | Self::Properties(_)
            | Self::PropertyNames(_)
            | Self::Dependent(..) => JsonKinds::OBJECT,
            Self::Unevaluated(kind, _) => *kind,
            _ => JsonKinds::ALL,
        })
    }

    pub fn subschema_ids(&self) -> Vec<SubschemaId> {
        match self {
            Self::Items(first, rest) => first.iter().chain([rest]).copied().collect(),
            Self::Properties(members) => {
                let patterns = members.patterns.iter().map(|one| &one.1);
                members
                    .named
                    .values()
                    .chain(patterns)
                    .chain([&members.additional])
                    .copied()
                    .collect()
            }
            Self::Contains(id, ..)
            | Self::PropertyNames(id)
            | Self::Dependent(_, id)
            | Self::Unevaluated(_, id)
            | Self::Not(id) => vec![*id],
            Self::AllOf(ids) | Self::AnyOf(ids) | Self::OneOf(ids) => ids.clone(),
            Self::If(ids) => ids.to_vec(),
            Self::DynamicRef(target, anchors) => vec![*target, *anchors],
            Self::Type(_)
            | Self::Values(..)
            | Self::Bound(_)
            | Self::MultipleOf(..)
            | Self::Size(_)
            | Self::Pattern(_)
            | Self::UniqueItems
            | Self::Required(_)
            | Self::Unchecked(_) => Vec::new(),
        }
    }

    /// Whether its subschemas apply to the value itself, and not to something in it.
    pub fn applies_in_place(&self) -> bool {
        matches!(
            self,
            Self::AllOf(_)
                | Self::AnyOf(_)
                | Self::OneOf(_)
                | Self::Not(_)
                | Self::If(_)
                | Self::Dependent(..)
        )
    }
}

impl NumericBound {
    pub fn allows(&self, number: &BigDecimal) -> bool {
        match number.compare(&self.limit) {
            Ordering::Equal => !self.is_exclusive,
            order => order.is_lt() == self.is_upper,
        }
    }
}

/// Such as `at most 5`.
impl fmt::Display for NumericBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = match (self.is_upper, self.is_exclusive) {
            (false, false) => "at least",
            (false, true) => "more than",
            (true, false) => "at most",
            (true, true) => "less than",
        };
        write!(f, "{words} {}", self.text)
    }
}

impl SizeLimit {
    pub fn allows(&self, count: usize) -> bool {
        count == self.limit || (count < self.limit) == self.is_upper
    }
}

heap_size_of_fields!(SubschemaGraph { subschemas, formats, resources, resource_numbers, patterns; });

impl HeapSize for &'static StringFormat {
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// The patterns belong to the graph.
impl HeapSize for JsonSchemaRule {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Values(_, values) => values.heap_bytes(),
            Self::Bound(bound) => bound.limit.heap_bytes() + bound.text.heap_bytes(),
            Self::MultipleOf(divisor, text) => divisor.heap_bytes() + text.heap_bytes(),
            Self::Items(ids, _) | Self::AllOf(ids) | Self::AnyOf(ids) | Self::OneOf(ids) => {
                ids.heap_bytes()
            }
            Self::Required(names) => names.heap_bytes(),
            Self::Properties(PropertyRules {
                named, patterns, ..
            }) => named.heap_bytes() + block_bytes::<[usize; 2]>(patterns.capacity()),
            Self::Dependent(name, _) => name.heap_bytes(),
            Self::Unchecked(rule) => rule.reason.heap_bytes() + rule.text.heap_bytes(),
            Self::Type(_)
            | Self::Size(_)
            | Self::Pattern(_)
            | Self::UniqueItems
            | Self::Contains(..)
            | Self::PropertyNames(_)
            | Self::Not(_)
            | Self::If(_)
            | Self::Unevaluated(..)
            | Self::DynamicRef(..) => 0,
        }
    }
}
