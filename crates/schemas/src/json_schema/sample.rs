//! Makes a sample value for a JSON Schema. It builds candidates from the rules, and takes the first that passes the
//! strict check. So it can miss the values of a schema, but never returns one that does not fit.

mod scalars;

use std::collections::BTreeSet;

use super::kinds::JsonKinds;
use super::rules::{ABSENT, JsonSchemaRule, Subschema, SubschemaId};
use super::validate::{JsonValidationOptions, JsonValidator};
use crate::node::JsonNode;
use crate::sample::{MAP_KEY, SampleBudget};

/// Those that say most about a schema come first.
const KINDS: [JsonKinds; 6] = [
    JsonKinds::OBJECT,
    JsonKinds::ARRAY,
    JsonKinds::STRING,
    JsonKinds::NUMBER,
    JsonKinds::BOOLEAN,
    JsonKinds::NULL,
];

struct JsonSchemaSampler<'a> {
    root: Subschema<'a>,
    budget: &'a mut SampleBudget,
    /// The subschemas of each value that encloses the current one. A recursion ends where they would occur again.
    enclosing: Vec<Vec<SubschemaId>>,
}

/// What one value must fit, with the alternatives that are chosen so far.
#[derive(Clone, Default)]
struct SampleConstraints<'a> {
    subschemas: BTreeSet<SubschemaId>,
    rules: Vec<&'a JsonSchemaRule>,
    /// The rules before this index have no open choice.
    decided_count: usize,
    /// Values with different variants mostly differ, as `uniqueItems` needs.
    variant: usize,
    depth: usize,
}

pub fn generate_sample(root: Subschema, budget: &mut SampleBudget) -> Option<JsonNode> {
    let open = Vec::new();
    JsonSchemaSampler {
        root,
        budget,
        enclosing: open,
    }
    .sample_value(vec![root.id], 0, 0)
}

impl<'a> JsonSchemaSampler<'a> {
    fn sample_value(
        &mut self,
        subschemas: Vec<SubschemaId>,
        variant: usize,
        depth: usize,
    ) -> Option<JsonNode> {
        self.budget.spend(1 + subschemas.len())?;
        if self.enclosing.contains(&subschemas) {
            return None;
        }
        let constraints = SampleConstraints {
            variant,
            depth,
            ..SampleConstraints::default()
        };
        self.enclosing.push(subschemas.clone());
        let value = self.choose_alternatives(constraints, subschemas);
        self.enclosing.pop();
        value
    }

    /// Adds the subschemas to the constraints, and tries each alternative of the first open choice.
    fn choose_alternatives(
        &mut self,
        mut constraints: SampleConstraints<'a>,
        mut subschemas: Vec<SubschemaId>,
    ) -> Option<JsonNode> {
        self.budget.spend_on_value(constraints.depth)?;
        while let Some(id) = subschemas.pop() {
            self.budget.spend(1)?;
            let is_new = constraints.subschemas.insert(id);
            for rule in self
                .root
                .subschema_by_id(id)
                .rules()
                .iter()
                .filter(|_| is_new)
            {
                match rule {
                    JsonSchemaRule::AllOf(ids) => subschemas.extend(ids),
                    JsonSchemaRule::DynamicRef(target, _) => subschemas.push(*target),
                    _ => constraints.rules.push(rule),
                }
            }
        }
        self.budget.spend(constraints.rules.len())?;
        while let Some(rule) = constraints.rules.get(constraints.decided_count).copied() {
            constraints.decided_count += 1;
            let alternatives = match rule {
                JsonSchemaRule::AnyOf(ids) | JsonSchemaRule::OneOf(ids) => {
                    Vec::from_iter(ids.iter().map(|id| vec![*id]))
                }
                JsonSchemaRule::If([test, then, otherwise]) => {
                    vec![vec![*test, *then], vec![*otherwise]]
                }
                JsonSchemaRule::Dependent(_, id) => vec![Vec::new(), vec![*id]],
                _ => continue,
            };
            self.budget.spend(alternatives.len())?;
            constraints.depth += 1;
            return alternatives.into_iter().find_map(|subschemas| {
                (self.budget).spend(constraints.subschemas.len() + constraints.rules.len())?;
                self.choose_alternatives(constraints.clone(), subschemas)
            });
        }
        self.sample_for_constraints(&constraints)
    }

    fn sample_for_constraints(&mut self, constraints: &SampleConstraints<'a>) -> Option<JsonNode> {
        if let Some(values) = constraints.rules.iter().find_map(|rule| match rule {
            JsonSchemaRule::Values(_, values) => Some(values),
            _ => None,
        }) {
            self.budget.spend(values.len() + constraints.variant)?;
            let turned = values.iter().cycle().skip(constraints.variant);
            return turned.take(values.len()).find_map(|(text, value)| {
                self.budget.spend(text.len())?;
                self.value_fits_constraints(constraints, value)
                    .then(|| value.clone())
            });
        }
        let mut kinds = Vec::from_iter(KINDS.into_iter().filter(|kind| constraints.allows(*kind)));
        // Without `type`, the other rules show what is meant.
        kinds.sort_by_key(|kind| (!constraints.has_rule_for(*kind), *kind != JsonKinds::STRING));
        kinds.into_iter().find_map(|kind| {
            let candidates = match kind {
                JsonKinds::OBJECT => self.object_candidates(constraints)?,
                JsonKinds::ARRAY => self.array_candidates(constraints)?,
                JsonKinds::STRING => {
                    scalars::string_candidates(constraints, self.root, self.budget)?
                }
                JsonKinds::NUMBER => scalars::number_candidates(constraints, self.budget)?,
                JsonKinds::BOOLEAN => {
                    let first = constraints.variant.is_multiple_of(2);
                    vec![JsonNode::Bool(first), JsonNode::Bool(!first)]
                }
                _ => vec![JsonNode::Null],
            };
            candidates
                .into_iter()
                .find(|it| self.value_fits_constraints(constraints, it))
        })
    }

    fn value_fits_constraints(
        &mut self,
        constraints: &SampleConstraints,
        value: &JsonNode,
    ) -> bool {
        let options = JsonValidationOptions {
            checks_formats: true,
            ..JsonValidationOptions::SPECIFIED
        };
        constraints.subschemas.iter().all(|id| {
            let mut check = JsonValidator::new(&mut self.budget.work, options);
            check
                .validate(self.root.subschema_by_id(*id), value)
                .is_ok()
        })
    }

    /// One with all properties, and one with only those that it needs.
    fn object_candidates(&mut self, constraints: &SampleConstraints<'a>) -> Option<Vec<JsonNode>> {
        let (mut named, mut required) = (Vec::new(), BTreeSet::new());
        for rule in &constraints.rules {
            match rule {
                JsonSchemaRule::Properties(members) => {
                    named.extend(members.named.keys().map(String::as_str))
                }
                JsonSchemaRule::Required(names) => {
                    required.extend(names.iter().map(String::as_str))
                }
                _ => {}
            }
        }
        self.budget.spend(named.len() + required.len())?;
        let count_min = constraints.length_min(JsonKinds::OBJECT);
        let (mut members, mut seen) = (Vec::new(), BTreeSet::new());
        for name in named.into_iter().chain(required.iter().copied()) {
            let is_required = required.contains(name);
            let is_wanted = is_required || self.budget.is_full || members.len() < count_min;
            if is_wanted && seen.insert(name) {
                let member = self.sample_property(constraints, name);
                if member.is_none() && is_required {
                    return None;
                }
                members.extend(member);
            }
        }
        let is_map = self.budget.is_full && seen.is_empty();
        for index in members.len()..count_min.max(is_map.into()) {
            let Some(member) = self.sample_additional_property(constraints, index) else {
                break;
            };
            if members.iter().all(|other| other.0 != member.0) {
                members.push(member);
            }
            self.budget.spend(members.len())?;
        }
        let mut spare_count = count_min.saturating_sub(required.len());
        let needed = members.iter().filter(|(name, _)| {
            let is_spare = !required.contains(name.as_str()) && spare_count > 0;
            spare_count -= usize::from(is_spare);
            is_spare || required.contains(name.as_str())
        });
        let needed = JsonNode::Object(needed.cloned().collect());
        Some(vec![JsonNode::Object(members), needed])
    }

    /// A property that the schema does not name.
    fn sample_additional_property(
        &mut self,
        constraints: &SampleConstraints,
        index: usize,
    ) -> Option<(String, JsonNode)> {
        let mut names = vec![scalars::numbered_text(MAP_KEY, index)];
        for rule in &constraints.rules {
            self.budget.spend(1)?;
            let name = match rule {
                JsonSchemaRule::PropertyNames(id) => {
                    (self.sample_value(vec![*id], index, constraints.depth + 1))
                        .and_then(|name| name.text().ok().map(str::to_owned))
                }
                JsonSchemaRule::Properties(members) => (members.patterns.first())
                    .and_then(|(pattern, _)| pattern.example_text(index, self.budget)),
                _ => None,
            };
            names.extend(name);
        }
        (names.iter().rev()).find_map(|name| self.sample_property(constraints, name))
    }

    fn sample_property(
        &mut self,
        constraints: &SampleConstraints,
        name: &str,
    ) -> Option<(String, JsonNode)> {
        self.budget.spend(constraints.rules.len())?;
        let (name, mut subschemas) = (self.budget.charge_and_copy_name(name)?, Vec::new());
        for rule in &constraints.rules {
            let JsonSchemaRule::Properties(members) = rule else {
                continue;
            };
            let mut own = Vec::from_iter(members.named.get(&name).copied());
            for (pattern, id) in &members.patterns {
                self.budget.spend(1)?;
                let found = pattern.is_match(&name, &mut self.budget.work);
                own.extend(found.ok()?.then_some(*id));
            }
            subschemas.extend(own.is_empty().then_some(members.additional));
            subschemas.extend(own);
        }
        let value = self.sample_value(subschemas, constraints.variant, constraints.depth + 1)?;
        Some((name, value))
    }

    /// One that shows each kind of item, and one of the least length.
    fn array_candidates(&mut self, constraints: &SampleConstraints<'a>) -> Option<Vec<JsonNode>> {
        let (mut count_min, mut count) = (constraints.length_min(JsonKinds::ARRAY), 1);
        for rule in &constraints.rules {
            match rule {
                JsonSchemaRule::Contains(_, least, _) => count_min = count_min.max(*least),
                JsonSchemaRule::Items(first, _) => count = count.max(first.len()),
                _ => {}
            }
        }
        let mut items = Vec::new();
        for index in 0..count_min.max(if self.budget.is_full { count } else { 0 }) {
            self.budget.spend(constraints.rules.len())?;
            let subschemas = constraints.rules.iter().map(|rule| match rule {
                JsonSchemaRule::Items(first, rest) => *first.get(index).unwrap_or(rest),
                JsonSchemaRule::Contains(id, least, _) if index < *least => *id,
                _ => ABSENT,
            });
            let subschemas = subschemas.filter(|id| *id != ABSENT).collect();
            let Some(item) = self.sample_value(
                subschemas,
                constraints.variant + index,
                constraints.depth + 1,
            ) else {
                break;
            };
            items.push(item);
        }
        let least = JsonNode::Array(items.get(..count_min)?.to_vec());
        Some(vec![JsonNode::Array(items), least])
    }
}

impl SampleConstraints<'_> {
    fn allows(&self, kind: JsonKinds) -> bool {
        (self.rules.iter())
            .all(|rule| !matches!(rule, JsonSchemaRule::Type(kinds) if !kinds.overlaps(kind)))
    }

    fn has_rule_for(&self, kind: JsonKinds) -> bool {
        (self.rules.iter()).any(|rule| rule.applies_to(kind) && !rule.applies_to(JsonKinds::NULL))
    }

    /// The least length of a string, an array or an object.
    fn length_min(&self, kind: JsonKinds) -> usize {
        let limits = self.rules.iter().filter_map(|rule| match rule {
            JsonSchemaRule::Size(count) if count.kind == kind && !count.is_upper => {
                Some(count.limit)
            }
            _ => None,
        });
        limits.max().unwrap_or(0)
    }
}
