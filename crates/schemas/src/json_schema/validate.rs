//! Checks a value against a subschema of a compiled schema.
//!
//! Invariant: a rule that cannot be checked refuses the value. Depth and time are bounded.

use std::collections::{BTreeSet, HashSet};
use std::fmt::Display;

use super::formats::StringFormat;
use super::kinds::JsonKinds;
use super::rules::{ABSENT, JsonSchemaRule, PropertyRules, SizeLimit, Subschema, SubschemaId};
use super::text::{comparable_text, spend_on_text};
use crate::decimal::BigDecimal;
use crate::encode_error::{EncodeError, EncodeResult, WorkBudget, truncate_for_error};
use crate::node::JsonNode;
use crate::unusable_schema_error;

/// A level of a recursive value commonly passes a property, an alternative and the target of a `$ref`.
const SUBSCHEMAS_PER_LEVEL: usize = 3;
const FORMAT_STEPS: usize = 16;

/// How a value is checked.
#[derive(Clone, Copy)]
pub struct JsonValidationOptions {
    pub checks_formats: bool,
    /// Otherwise errors name fields, and quote only the schema.
    pub quotes_values: bool,
}

/// Made for one value.
pub struct JsonValidator<'a> {
    budget: &'a mut WorkBudget,
    options: JsonValidationOptions,
    depth: usize,
    /// Which items or properties of the present value a rule has evaluated. `None` unless a rule will need that.
    evaluated: Option<Vec<bool>>,
    /// The resources that the check is in, outermost first. `None` if it has not begun at the root.
    dynamic_scope: Option<Vec<usize>>,
}

/// What the check has to undo when it leaves a subschema.
#[derive(Clone, Copy)]
struct SubschemaFrame {
    begins_evaluation: bool,
    adds_resource: bool,
}

impl JsonValidationOptions {
    pub const SPECIFIED: JsonValidationOptions = JsonValidationOptions {
        checks_formats: false,
        quotes_values: false,
    };
}

impl<'a> JsonValidator<'a> {
    pub fn new(budget: &'a mut WorkBudget, options: JsonValidationOptions) -> Self {
        Self {
            budget,
            options,
            depth: 0,
            evaluated: None,
            dynamic_scope: Some(Vec::new()),
        }
    }

    /// For any subschema. The caller's own recursion has used this many levels, and both share one stack.
    pub fn at_depth(budget: &'a mut WorkBudget, levels: usize) -> Self {
        Self {
            depth: levels * SUBSCHEMAS_PER_LEVEL,
            dynamic_scope: None,
            ..Self::new(budget, JsonValidationOptions::SPECIFIED)
        }
    }

    /// This and the functions that it calls for combinations recurse deeply, so they keep few values of their own.
    pub fn validate(&mut self, subschema: Subschema, value: &JsonNode) -> EncodeResult {
        let frame = self.enter_subschema(subschema, value)?;
        let (kind, mut result) = (JsonKinds::of_value(value), Ok(()));
        for rule in subschema.rules() {
            result = match value {
                _ if !rule.applies_to(kind) => continue,
                _ if rule.applies_in_place() || matches!(rule, JsonSchemaRule::DynamicRef(..)) => {
                    self.check_combination(subschema, rule, value)
                }
                _ if matches!(rule, JsonSchemaRule::Type(kinds) if kinds.overlaps(kind)) => {
                    continue;
                }
                JsonNode::Array(items) if !rule.applies_to(JsonKinds::NULL) => {
                    self.check_array_rule(subschema, rule, items)
                }
                JsonNode::Object(members) if !rule.applies_to(JsonKinds::NULL) => {
                    self.check_object_rule(subschema, rule, members)
                }
                _ => self.check_scalar_rule(rule, value),
            };
            if result.is_err() {
                break;
            }
        }
        self.leave_subschema(frame);
        match result {
            Ok(()) => self.check_format(subschema, value),
            error => error,
        }
    }

    fn enter_subschema(
        &mut self,
        subschema: Subschema,
        value: &JsonNode,
    ) -> EncodeResult<SubschemaFrame> {
        let rules = subschema.rules();
        self.budget
            .spend(1 + rules.len(), self.depth / SUBSCHEMAS_PER_LEVEL)?;
        if let JsonNode::Number(text) | JsonNode::String(text) = value {
            self.budget.spend_on_scan(text.len() * (1 + rules.len()))?;
        }
        self.depth += 1;
        // A rule for what is unevaluated sees only the rules of its own subschema and below. It then evaluates all the
        // rest.
        let asks = |rule: &JsonSchemaRule| matches!(rule, JsonSchemaRule::Unevaluated(of, _) if *of == JsonKinds::of_value(value));
        let begins_evaluation = rules.iter().rev().take(2).any(asks)
            && self
                .evaluated
                .replace(vec![false; child_count(value)])
                .is_none();
        let adds_resource = match (&mut self.dynamic_scope, subschema.resource()) {
            (Some(scope), Some(resource)) if !scope.contains(&resource) => {
                scope.push(resource);
                true
            }
            _ => false,
        };
        Ok(SubschemaFrame {
            begins_evaluation,
            adds_resource,
        })
    }

    fn leave_subschema(&mut self, frame: SubschemaFrame) {
        self.depth -= 1;
        if frame.begins_evaluation {
            self.evaluated = None;
        }
        if let Some(scope) = self.dynamic_scope.as_mut().filter(|_| frame.adds_resource) {
            scope.pop();
        }
    }

    fn check_format(&mut self, subschema: Subschema, value: &JsonNode) -> EncodeResult {
        let (true, JsonNode::String(text)) = (self.options.checks_formats, value) else {
            return Ok(());
        };
        let Some(StringFormat { name, allows }) = subschema.format() else {
            return Ok(());
        };
        self.budget.spend(FORMAT_STEPS + text.len(), 0)?;
        self.ensure_or_mismatch(allows(text), format_args!("the format {name}"), value)
    }

    /// Checks the item or property at `index` of the present value. One that fits counts as evaluated.
    fn check_child(
        &mut self,
        subschema: Subschema,
        index: usize,
        value: &JsonNode,
    ) -> EncodeResult {
        let result = self.without_evaluation(|check| check.validate(subschema, value));
        if let Some(evaluated) = self.evaluated.as_mut().filter(|_| result.is_ok()) {
            evaluated[index] = true;
        }
        result
    }

    /// Runs a check without marking anything as evaluated.
    fn without_evaluation<T>(&mut self, check: impl FnOnce(&mut Self) -> T) -> T {
        let evaluated = self.evaluated.take();
        let result = check(self);
        self.evaluated = evaluated;
        result
    }

    fn is_child_evaluated(&self, index: usize) -> bool {
        self.evaluated.as_ref().is_some_and(|all| all[index])
    }

    /// Returns why the value does not fit, for callers to which that is not yet an error.
    fn try_validate(
        &mut self,
        subschema: Subschema,
        value: &JsonNode,
    ) -> EncodeResult<Option<EncodeError>> {
        let before = self.evaluated.clone();
        self.budget
            .spend_on_scan(before.as_ref().map_or(0, Vec::len))?;
        let error = propagate_fatal(self.validate(subschema, value))?;
        if error.is_some() {
            self.evaluated = before;
        }
        Ok(error)
    }

    /// The rules for all types, and those for numbers and strings.
    fn check_scalar_rule(&mut self, rule: &JsonSchemaRule, value: &JsonNode) -> EncodeResult {
        match (rule, value) {
            (JsonSchemaRule::Type(kinds), _) => Err(self.wrong_type_error(*kinds, value)),
            (JsonSchemaRule::Values(keyword, allowed), _) => {
                spend_on_text(self.budget, value)?;
                self.ensure_or_mismatch(
                    allowed.contains_key(&comparable_text(value)),
                    format_args!("a value that `{keyword}` allows"),
                    value,
                )
            }
            (JsonSchemaRule::Bound(bound), _) => {
                self.ensure_or_mismatch(bound.allows(&parse_number(value)?), bound, value)
            }
            (JsonSchemaRule::MultipleOf(divisor, text), _) => self.ensure_or_mismatch(
                parse_number(value)?.is_multiple_of(divisor),
                format_args!("a multiple of {text}"),
                value,
            ),
            (JsonSchemaRule::Size(count), JsonNode::String(text)) => {
                check_size_limit(count, text.chars().count())
            }
            (JsonSchemaRule::Pattern(pattern), JsonNode::String(text))
                if !pattern.is_match(text, self.budget)? =>
            {
                Err(EncodeError::new(format!(
                    "it does not match the pattern {:?}",
                    truncate_for_error(&pattern.text)
                )))
            }
            (JsonSchemaRule::Unchecked(rule), _) => Err(unusable_schema_error(&rule.reason).into()),
            _ => Ok(()),
        }
    }

    fn check_combination(
        &mut self,
        subschema: Subschema,
        rule: &JsonSchemaRule,
        value: &JsonNode,
    ) -> EncodeResult {
        match rule {
            JsonSchemaRule::AnyOf(ids) => self.check_alternatives("anyOf", subschema, ids, value),
            JsonSchemaRule::OneOf(ids) => self.check_alternatives("oneOf", subschema, ids, value),
            JsonSchemaRule::AllOf(ids) => self.check_all_of(subschema, ids, value),
            _ => self.check_conditional(subschema, rule, value),
        }
    }

    fn check_all_of(
        &mut self,
        subschema: Subschema,
        ids: &[SubschemaId],
        value: &JsonNode,
    ) -> EncodeResult {
        for id in ids {
            self.validate(subschema.subschema_by_id(*id), value)?;
        }
        Ok(())
    }

    /// The combinations that choose a subschema by the value, or by the way to it.
    fn check_conditional(
        &mut self,
        subschema: Subschema,
        rule: &JsonSchemaRule,
        value: &JsonNode,
    ) -> EncodeResult {
        match rule {
            JsonSchemaRule::Not(id) => {
                let error = self.without_evaluation(|check| {
                    check.try_validate(subschema.subschema_by_id(*id), value)
                })?;
                check_keyword(error.is_some(), "not")
            }
            JsonSchemaRule::DynamicRef(target, anchors) => {
                let found = self.outermost_anchor(subschema.subschema_by_id(*anchors))?;
                self.validate(subschema.subschema_by_id(found.unwrap_or(*target)), value)
            }
            JsonSchemaRule::If([condition, then, otherwise]) => {
                let fits = self
                    .try_validate(subschema.subschema_by_id(*condition), value)?
                    .is_none();
                self.validate(
                    subschema.subschema_by_id(if fits { *then } else { *otherwise }),
                    value,
                )
            }
            JsonSchemaRule::Dependent(name, id) => {
                self.budget.spend(value.members()?.len() / 16, 0)?;
                value.get(name).map_or(Ok(()), |_| {
                    self.validate(subschema.subschema_by_id(*id), value)
                })
            }
            _ => Ok(()),
        }
    }

    /// The one of the anchors whose resource the check has entered first.
    fn outermost_anchor(&mut self, anchors: Subschema) -> EncodeResult<Option<SubschemaId>> {
        let (Some(scope), [JsonSchemaRule::AnyOf(ids)]) = (&self.dynamic_scope, anchors.rules())
        else {
            return Err(
                unusable_schema_error("a dynamic reference depends on the way to it").into(),
            );
        };
        self.budget.spend(ids.len() * scope.len() / 16, 0)?;
        let anchor_in = |resource| {
            ids.iter()
                .find(|id| anchors.subschema_by_id(**id).resource() == Some(resource))
        };
        Ok(scope.iter().copied().find_map(anchor_in).copied())
    }

    fn check_alternatives(
        &mut self,
        keyword: &str,
        subschema: Subschema,
        ids: &[SubschemaId],
        value: &JsonNode,
    ) -> EncodeResult {
        self.budget.spend(ids.len() / 16, 0)?;
        let (kind, mut kinds, mut count) = (JsonKinds::of_value(value), JsonKinds::NONE, 0);
        let mut best = None::<EncodeError>;
        for one in ids.iter().map(|id| subschema.subschema_by_id(*id)) {
            kinds = kinds.union(one.kinds());
            if !one.kinds().overlaps(kind) {
                continue;
            }
            match self.try_validate(one, value)? {
                // Each further alternative that fits can evaluate more.
                None if keyword == "anyOf" && self.evaluated.is_none() => return Ok(()),
                None => count += 1,
                // The alternative that came furthest is most likely the intended one.
                Some(error)
                    if best
                        .as_ref()
                        .is_none_or(|best| best.depth() <= error.depth()) =>
                {
                    best = Some(error)
                }
                Some(_) => {}
            }
        }
        match count {
            0 => Err(best.unwrap_or_else(|| self.wrong_type_error(kinds, value))),
            _ => check_keyword(count == 1 || keyword == "anyOf", keyword),
        }
    }

    fn check_array_rule(
        &mut self,
        subschema: Subschema,
        rule: &JsonSchemaRule,
        items: &[JsonNode],
    ) -> EncodeResult {
        match rule {
            JsonSchemaRule::Size(count) => check_size_limit(count, items.len()),
            JsonSchemaRule::UniqueItems => self.check_unique_items(items),
            JsonSchemaRule::Items(first, rest) => {
                let rest = std::iter::repeat(rest).take_while(|id| **id != ABSENT);
                let ids = first.iter().chain(rest);
                for (index, (item, id)) in items.iter().zip(ids).enumerate() {
                    self.check_child(subschema.subschema_by_id(*id), index, item)
                        .map_err(|error| error.in_item(index))?;
                }
                Ok(())
            }
            JsonSchemaRule::Contains(id, least, most) => {
                let mut found = 0;
                for (index, item) in items.iter().enumerate() {
                    let error = propagate_fatal(self.check_child(
                        subschema.subschema_by_id(*id),
                        index,
                        item,
                    ))?;
                    found += usize::from(error.is_none());
                }
                check_keyword(
                    found >= *least,
                    if found == 0 {
                        "contains"
                    } else {
                        "minContains"
                    },
                )?;
                check_keyword(found <= *most, "maxContains")
            }
            JsonSchemaRule::Unevaluated(_, id) => {
                self.budget.spend_on_scan(items.len())?;
                for (index, item) in items.iter().enumerate() {
                    if !self.is_child_evaluated(index) {
                        let checked = self.check_child(subschema.subschema_by_id(*id), index, item);
                        checked.map_err(|error| error.in_item(index))?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_unique_items(&mut self, items: &[JsonNode]) -> EncodeResult {
        let mut distinct = HashSet::new();
        self.budget.spend(items.len(), 0)?;
        for item in items {
            spend_on_text(self.budget, item)?;
            distinct.insert(comparable_text(item));
        }
        check_keyword(distinct.len() == items.len(), "uniqueItems")
    }

    fn check_object_rule(
        &mut self,
        subschema: Subschema,
        rule: &JsonSchemaRule,
        members: &[(String, JsonNode)],
    ) -> EncodeResult {
        match rule {
            JsonSchemaRule::Size(count) => check_size_limit(count, members.len()),
            JsonSchemaRule::Required(names) => self.check_required(names, members),
            JsonSchemaRule::Properties(rule) => {
                for (index, member) in members.iter().enumerate() {
                    self.check_property(subschema, rule, index, member)
                        .map_err(|error| error.in_field(&member.0))?;
                }
                Ok(())
            }
            JsonSchemaRule::PropertyNames(id) => members.iter().try_for_each(|(name, _)| {
                let text = JsonNode::String(name.clone());
                let checked = self.without_evaluation(|check| {
                    check.validate(subschema.subschema_by_id(*id), &text)
                });
                checked.map_err(|error| error.in_field(name))
            }),
            JsonSchemaRule::Unevaluated(_, id) => {
                self.budget.spend_on_scan(members.len())?;
                for (index, (name, value)) in members.iter().enumerate() {
                    if !self.is_child_evaluated(index) {
                        let checked =
                            self.check_child(subschema.subschema_by_id(*id), index, value);
                        checked.map_err(|error| error.in_field(name))?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_required(
        &mut self,
        names: &BTreeSet<String>,
        members: &[(String, JsonNode)],
    ) -> EncodeResult {
        for name in names {
            self.budget.spend(1 + members.len() / 16, 0)?;
            if !members.iter().any(|one| one.0 == *name) {
                return Err(EncodeError::new("it is required").in_field(name));
            }
        }
        Ok(())
    }

    fn check_property(
        &mut self,
        subschema: Subschema,
        rule: &PropertyRules,
        index: usize,
        (name, value): &(String, JsonNode),
    ) -> EncodeResult {
        self.budget.spend(1 + rule.patterns.len(), 0)?;
        self.budget
            .spend_on_scan(name.len() * (1 + rule.patterns.len()))?;
        let mut rest = Some(&rule.additional).filter(|id| **id != ABSENT);
        for (pattern, id) in &rule.patterns {
            if pattern.is_match(name, self.budget)? {
                rest = None;
                self.check_child(subschema.subschema_by_id(*id), index, value)?;
            }
        }
        let id = rule.named.get(name).or(rest);
        id.map_or(Ok(()), |id| {
            self.check_child(subschema.subschema_by_id(*id), index, value)
        })
    }

    fn ensure_or_mismatch(
        &self,
        condition: bool,
        expected: impl Display,
        value: &JsonNode,
    ) -> EncodeResult {
        match condition {
            true => Ok(()),
            false if self.options.quotes_values => Err(value.mismatch_error(expected)),
            false => Err(EncodeError::new(format!("expected {expected}"))),
        }
    }

    fn wrong_type_error(&self, kinds: JsonKinds, value: &JsonNode) -> EncodeError {
        match kinds {
            JsonKinds::NONE => EncodeError::new("the schema does not allow it"),
            _ if self.options.quotes_values => {
                value.mismatch_error(format_args!("the type {kinds}"))
            }
            _ => EncodeError::new(format!(
                "expected the type {kinds}, not {}",
                JsonKinds::of_value(value)
            )),
        }
    }
}

/// Why a value does not fit, unless a limit or the schema is at fault.
fn propagate_fatal(result: EncodeResult) -> EncodeResult<Option<EncodeError>> {
    match result {
        Err(error) if error.is_fatal => Err(error),
        result => Ok(result.err()),
    }
}

fn child_count(value: &JsonNode) -> usize {
    match value {
        JsonNode::Array(items) => items.len(),
        JsonNode::Object(members) => members.len(),
        _ => 0,
    }
}

fn parse_number(value: &JsonNode) -> EncodeResult<BigDecimal> {
    BigDecimal::from_json(value).map_err(|_| {
        let mut error = EncodeError::new("the number has too many digits to be checked");
        error.is_fatal = true;
        error
    })
}

fn check_size_limit(count: &SizeLimit, found: usize) -> EncodeResult {
    let SizeLimit { keyword, limit, .. } = count;
    match count.allows(found) {
        true => Ok(()),
        false => Err(EncodeError::new(format!(
            "`{keyword}` is {limit}, and it has {found}"
        ))),
    }
}

fn check_keyword(condition: bool, keyword: &str) -> EncodeResult {
    match condition {
        true => Ok(()),
        false => Err(EncodeError::new(format!(
            "it breaks the schema's `{keyword}`"
        ))),
    }
}
