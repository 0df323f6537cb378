//! Compares the rules for the properties of objects.
//!
//! Invariant: an open object may hold any value under a name that it does not list, so a reader may not describe one.

use std::collections::BTreeSet;

use super::case::ValueCase;
use super::{
    ComparisonResult, JsonSchemaComparison, MESSAGES_MAX, add_incompatibilities, prefix_paths,
    single_incompatibility, stricter_reader_incompatibility,
};
use crate::encode_error::{EncodeResult, truncate_for_error};
use crate::json_schema::kinds::JsonKinds;
use crate::json_schema::patterns::SchemaPattern;
use crate::json_schema::rules::{JsonSchemaRule, PropertyRules, Subschema};

const NEWLY_REQUIRED: &str = "{reader} requires this property, but {writer} does not; take it out of `required`, \
    because a default does not fill it in";
const ADDED_TO_OPEN: &str = "{reader} describes this property, but {writer} allows any value under its name; an object \
    can gain properties only if it has `\"additionalProperties\": false` in {writer}";
const REMOVED_FROM_CLOSED: &str = "{writer} allows this property, but {reader} does not; list it there as an optional \
    property, or allow additional properties there";
const CLOSED: &str = "{writer} allows properties that it does not list, but {reader} does not; remove \
    `\"additionalProperties\": false` there, or set the compatibility level NONE for this one change";

impl JsonSchemaComparison {
    pub fn compare_required(
        &mut self,
        case: &ValueCase,
        names: &BTreeSet<String>,
    ) -> ComparisonResult {
        self.budget
            .spend(names.len() * (1 + case.rules.len() / 4), 0)?;
        let is_required = |name: &String| {
            let mut rules = case.rules.iter();
            rules.any(
                |(_, rule)| matches!(rule, JsonSchemaRule::Required(own) if own.contains(name)),
            )
        };
        let added = names
            .iter()
            .filter(|name| !is_required(name))
            .take(MESSAGES_MAX);
        Ok(added
            .flat_map(|name| {
                prefix_paths(&path_segment(name), single_incompatibility(NEWLY_REQUIRED))
            })
            .collect())
    }

    pub fn compare_properties(
        &mut self,
        case: &ValueCase,
        reader: Subschema,
        required: &PropertyRules,
    ) -> ComparisonResult {
        let own = writer_property_rules(case);
        let listed = own.iter().flat_map(|(_, members)| members.named.keys());
        let mut problems = Vec::new();
        for name in BTreeSet::from_iter(listed.chain(required.named.keys())) {
            let writers = self.property_subschemas(case, name)?;
            let is_listed = own
                .iter()
                .any(|(_, members)| members.named.contains_key(name));
            for subschema in self.matching_subschemas(reader, required, name, true)? {
                let found = match self.compare_nested(&writers, subschema, JsonKinds::ALL)? {
                    found if found.is_empty() => continue,
                    _ if subschema.kinds() == JsonKinds::NONE => {
                        single_incompatibility(REMOVED_FROM_CLOSED)
                    }
                    _ if !is_listed && writers.is_empty() => single_incompatibility(ADDED_TO_OPEN),
                    found => found,
                };
                add_incompatibilities(&mut problems, prefix_paths(&path_segment(name), found));
            }
        }
        for (pattern, id) in &required.patterns {
            let found = self.compare_unlisted_properties(
                &own,
                required,
                Some(pattern),
                reader.subschema_by_id(*id),
            )?;
            add_incompatibilities(&mut problems, prefix_paths(".*", found));
        }
        let rest = reader.subschema_by_id(required.additional);
        let found = self.compare_unlisted_properties(&own, required, None, rest)?;
        let is_closed = !found.is_empty() && rest.kinds() == JsonKinds::NONE;
        add_incompatibilities(
            &mut problems,
            if is_closed {
                single_incompatibility(CLOSED)
            } else {
                prefix_paths(".*", found)
            },
        );
        Ok(problems)
    }

    pub fn compare_property_names(
        &mut self,
        case: &ValueCase,
        required: Subschema,
    ) -> ComparisonResult {
        let own = case
            .rules
            .iter()
            .filter_map(|(subschema, rule)| match rule {
                JsonSchemaRule::PropertyNames(id) => Some(subschema.subschema_by_id(*id)),
                _ => None,
            });
        Ok(
            match self
                .compare_nested(&Vec::from_iter(own), required, JsonKinds::STRING)?
                .is_empty()
            {
                true => Vec::new(),
                false => stricter_reader_incompatibility(
                    "allows only the names that fit its `propertyNames`",
                ),
            },
        )
    }

    pub fn compare_dependent<'a>(
        &mut self,
        case: &ValueCase<'a>,
        name: &str,
        required: Subschema<'a>,
    ) -> ComparisonResult {
        let subschemas = self.property_subschemas(case, name)?;
        if self.are_subschemas_unsatisfiable(&subschemas, 0)? {
            return Ok(Vec::new());
        }
        let own = case
            .rules
            .iter()
            .filter_map(|(subschema, rule)| match rule {
                JsonSchemaRule::Dependent(own, id) if own == name => {
                    Some(subschema.subschema_by_id(*id))
                }
                _ => None,
            });
        let found = self.compare_narrowed_case(case, &Vec::from_iter(own), required)?;
        Ok(found
            .into_iter()
            .map(|mut one| {
                one.reason.insert_str(
                    0,
                    &format!(
                        "where the property '{}' is present, ",
                        truncate_for_error(name)
                    ),
                );
                one
            })
            .collect())
    }

    /// Whether the case and the subschema list different values for a property, which need not be required.
    pub fn has_different_tag<'a>(
        &mut self,
        case: &ValueCase<'a>,
        subschema: Subschema<'a>,
    ) -> EncodeResult<bool> {
        for (owner, members) in writer_property_rules(case) {
            self.budget.spend(members.named.len(), 0)?;
            for (name, id) in &members.named {
                let is_listed = |rule: &JsonSchemaRule| matches!(rule, JsonSchemaRule::Values(..));
                if !owner.subschema_by_id(*id).rules().iter().any(is_listed) {
                    continue;
                }
                for other in self.split_into_cases(ValueCase::for_kind(case.kind), &[subschema])? {
                    let mut subschemas = self.property_subschemas(&other, name)?;
                    subschemas.push(owner.subschema_by_id(*id));
                    if self.are_subschemas_unsatisfiable(&subschemas, 0)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// The subschemas with rules that a property of this name fits, in every value of the case.
    pub fn property_subschemas<'a>(
        &mut self,
        case: &ValueCase<'a>,
        name: &str,
    ) -> EncodeResult<Vec<Subschema<'a>>> {
        self.budget.spend(1 + case.rules.len() / 4, 0)?;
        let mut subschemas = Vec::new();
        for (subschema, members) in writer_property_rules(case) {
            subschemas.extend(self.matching_subschemas(subschema, members, name, false)?);
        }
        Ok(subschemas)
    }

    /// The subschemas with rules for a property. Where a pattern cannot be checked, the reader gets all that may apply,
    /// and the writer only those that surely do.
    fn matching_subschemas<'a>(
        &mut self,
        subschema: Subschema<'a>,
        members: &PropertyRules,
        name: &str,
        is_reader: bool,
    ) -> EncodeResult<Vec<Subschema<'a>>> {
        self.budget
            .spend((1 + members.patterns.len()) * (1 + name.len() / 64), 0)?;
        let mut ids = Vec::from_iter(members.named.get(name));
        let mut is_additional = ids.is_empty();
        for (pattern, id) in &members.patterns {
            let is_match = pattern.is_match(name, &mut self.budget).ok();
            ids.extend(is_match.unwrap_or(is_reader).then_some(id));
            is_additional &= !is_match.unwrap_or(!is_reader);
        }
        ids.extend(is_additional.then_some(&members.additional));
        Ok(ids
            .into_iter()
            .map(|id| subschema.subschema_by_id(*id))
            .filter(|subschema| !subschema.rules().is_empty())
            .collect())
    }

    /// Compares the properties that neither schema lists: those that match the reader's `pattern`, or else those that
    /// match none of its patterns. It is enough that one of the writer's rules keeps them within `reader`.
    fn compare_unlisted_properties(
        &mut self,
        own: &[(Subschema, &PropertyRules)],
        required: &PropertyRules,
        pattern: Option<&SchemaPattern>,
        reader: Subschema,
    ) -> ComparisonResult {
        let mut problems = self.compare_nested(&[], reader, JsonKinds::ALL)?;
        for (subschema, members) in own {
            if problems.is_empty() {
                break;
            }
            self.budget
                .spend(members.patterns.len() * (1 + required.patterns.len()), 0)?;
            let is_reader_pattern =
                |own: &SchemaPattern| required.patterns.iter().any(|one| one.0.text == own.text);
            let same = members
                .patterns
                .iter()
                .find(|one| pattern.is_some_and(|pattern| pattern.text == one.0.text));
            let others = members
                .patterns
                .iter()
                .filter(|one| pattern.is_some() || !is_reader_pattern(&one.0));
            let possible = match same {
                Some((_, id)) => vec![*id],
                None => others
                    .map(|one| one.1)
                    .chain([members.additional])
                    .collect(),
            };
            problems.clear();
            for id in possible {
                add_incompatibilities(
                    &mut problems,
                    self.compare_nested(&[subschema.subschema_by_id(id)], reader, JsonKinds::ALL)?,
                );
            }
        }
        Ok(problems)
    }
}

fn writer_property_rules<'a>(case: &ValueCase<'a>) -> Vec<(Subschema<'a>, &'a PropertyRules)> {
    let all = case
        .rules
        .iter()
        .filter_map(|(subschema, rule)| match rule {
            JsonSchemaRule::Properties(members) => Some((*subschema, members)),
            _ => None,
        });
    all.collect()
}

fn path_segment(name: &str) -> String {
    format!(".{}", truncate_for_error(name))
}
