//! Checks a value against a JSON Schema of draft 4 to 2020-12. `format` is not checked, as those drafts allow.
//!
//! Invariant: a rule that cannot be checked refuses the value. Depth and time are bounded, and no `$ref` is fetched.

use std::cmp::Ordering;
use std::collections::HashSet;

use crate::decimal::Decimal;
use crate::encode_error::{EncodeError, EncodeResult, WorkLimit, cut};
use crate::node::JsonNode;
use crate::patterns::Patterns;
use crate::source::SchemaSource;
use crate::{Result, unusable};

/// A schema with its references, and the patterns that were compiled so far.
pub struct Validator {
    /// By name. The first is the schema itself.
    documents: Vec<(String, JsonNode)>,
    patterns: Patterns,
}

struct Check<'a> {
    documents: &'a [(String, JsonNode)],
    patterns: &'a mut Patterns,
    budget: WorkLimit,
}

/// A part of a schema.
#[derive(Clone, Copy)]
struct Rules<'a> {
    node: &'a JsonNode,
    /// Where its references begin.
    document: &'a JsonNode,
    depth: usize,
}

impl Validator {
    pub fn new(source: SchemaSource) -> Result<Self> {
        let mut documents = Vec::new();
        for (name, text) in std::iter::once((String::new(), source.text)).chain(source.references) {
            documents.push((name, JsonNode::parse(&text).map_err(unusable)?));
        }
        Ok(Self {
            documents,
            patterns: Patterns::default(),
        })
    }

    pub fn check(&mut self, value: &JsonNode, budget: WorkLimit) -> EncodeResult {
        let root = &self.documents[0].1;
        let mut check = Check {
            documents: &self.documents,
            patterns: &mut self.patterns,
            budget,
        };
        check.value(
            Rules {
                node: root,
                document: root,
                depth: 0,
            },
            value,
        )
    }
}

impl<'a> Rules<'a> {
    fn inner(self, node: &'a JsonNode) -> Self {
        Self {
            node,
            depth: self.depth + 1,
            ..self
        }
    }

    fn get(self, keyword: &str) -> Option<Self> {
        self.node.get(keyword).map(|node| self.inner(node))
    }
}

impl<'a> Check<'a> {
    fn value(&mut self, rules: Rules<'a>, value: &JsonNode) -> EncodeResult {
        self.budget.spend(1, rules.depth)?;
        let keywords = match rules.node {
            JsonNode::Bool(true) => return Ok(()),
            JsonNode::Bool(false) => return Err(EncodeError::new("the schema does not allow it")),
            node => node.members().map_err(broken)?,
        };
        self.budget.scan(keywords.len())?;
        if let Some(reference) = rules.node.get("$ref") {
            let target = self.resolve(rules, reference.text().map_err(broken)?)?;
            self.value(target, value)?;
            // Up to draft 7, the keywords beside a reference do not count.
            let draft = rules.document.get("$schema");
            if !matches!(draft, Some(JsonNode::String(url)) if url.contains("/draft/20")) {
                return Ok(());
            }
        }
        for (keyword, argument) in keywords {
            self.budget.spend(1, 0)?;
            if let JsonNode::Number(text) | JsonNode::String(text) = value {
                self.budget.scan(text.len())?;
            }
            self.combination(rules, keyword, argument, value)?;
            match value {
                JsonNode::Number(_) => number(rules.node, keyword, argument, value)?,
                JsonNode::String(text) => self.string(keyword, argument, text)?,
                JsonNode::Array(items) => self.array(rules, keyword, argument, items)?,
                JsonNode::Object(_) => self.object(rules, keyword, argument, value)?,
                JsonNode::Null | JsonNode::Bool(_) => {}
            }
        }
        match value {
            JsonNode::Array(items) => self.items(rules, items),
            JsonNode::Object(members) => self.members(rules, members),
            _ => Ok(()),
        }
    }

    /// Why the value does not fit, where that is no error yet.
    fn attempt(&mut self, rules: Rules<'a>, value: &JsonNode) -> EncodeResult<Option<EncodeError>> {
        match self.value(rules, value) {
            Err(misfit) if misfit.is_final => Err(misfit),
            outcome => Ok(outcome.err()),
        }
    }

    /// The keywords for values of all types.
    fn combination(
        &mut self,
        rules: Rules<'a>,
        keyword: &str,
        argument: &'a JsonNode,
        value: &JsonNode,
    ) -> EncodeResult {
        match keyword {
            "type" => {
                if let JsonNode::Array(names) = argument {
                    self.budget.spend(names.len(), 0)?;
                }
                has_type(argument, value)
            }
            "enum" | "const" => {
                let allowed = match keyword {
                    "enum" => argument.items().map_err(broken)?,
                    _ => std::slice::from_ref(argument),
                };
                let wanted = canonical(value);
                self.budget
                    .spend(allowed.len() / 16 + wanted.len() / 16, 0)?;
                for one in allowed.iter().map(canonical) {
                    self.budget.scan(one.len())?;
                    if one == wanted {
                        return Ok(());
                    }
                }
                Err(value.is_not(format!("a value that `{keyword}` allows")))
            }
            "allOf" => {
                let all = argument.items().map_err(broken)?;
                all.iter()
                    .try_for_each(|one| self.value(rules.inner(one), value))
            }
            "anyOf" | "oneOf" => {
                let (all, mut misfits) =
                    (argument.items().map_err(broken)?, Vec::<EncodeError>::new());
                for one in all {
                    match self.attempt(rules.inner(one), value)? {
                        None if keyword == "anyOf" => return Ok(()),
                        misfit => misfits.extend(misfit),
                    }
                }
                match all.len() - misfits.len() {
                    // The alternative that came furthest is most likely the intended one.
                    0 => Err(misfits
                        .into_iter()
                        .max_by_key(EncodeError::depth)
                        .unwrap_or_else(|| breaks(keyword))),
                    count => holds(count == 1, keyword),
                }
            }
            "not" => holds(
                self.attempt(rules.inner(argument), value)?.is_some(),
                keyword,
            ),
            "if" => {
                let fits = self.attempt(rules.inner(argument), value)?.is_none();
                let next = rules.get(if fits { "then" } else { "else" });
                next.map_or(Ok(()), |next| self.value(next, value))
            }
            "unevaluatedProperties" | "unevaluatedItems" | "$dynamicRef" | "$recursiveRef"
                if !matches!(argument, JsonNode::Bool(true)) =>
            {
                Err(broken(format!("`{keyword}` is not supported")))
            }
            _ => Ok(()),
        }
    }

    fn string(&mut self, keyword: &str, argument: &JsonNode, text: &str) -> EncodeResult {
        match keyword {
            "minLength" | "maxLength" => count(keyword, argument, text.chars().count()),
            "pattern" => {
                let pattern = argument.text().map_err(broken)?;
                if self.patterns.is_match(pattern, text)? {
                    return Ok(());
                }
                Err(EncodeError::new(format!(
                    "it does not match the pattern {argument}"
                )))
            }
            _ => Ok(()),
        }
    }

    fn array(
        &mut self,
        rules: Rules<'a>,
        keyword: &str,
        argument: &'a JsonNode,
        items: &[JsonNode],
    ) -> EncodeResult {
        match keyword {
            "minItems" | "maxItems" => count(keyword, argument, items.len()),
            "uniqueItems" if matches!(argument, JsonNode::Bool(true)) => {
                let mut distinct = HashSet::new();
                for item in items.iter().map(canonical) {
                    self.budget.spend(1 + item.len() / 16, 0)?;
                    distinct.insert(item);
                }
                holds(distinct.len() == items.len(), keyword)
            }
            "contains" => {
                let mut found = 0;
                for item in items {
                    found += usize::from(self.attempt(rules.inner(argument), item)?.is_none());
                }
                if let Some(most) = rules.node.get("maxContains") {
                    count("maxContains", most, found)?;
                }
                match rules.node.get("minContains") {
                    Some(least) => count("minContains", least, found),
                    None => holds(found > 0, keyword),
                }
            }
            _ => Ok(()),
        }
    }

    fn items(&mut self, rules: Rules<'a>, items: &[JsonNode]) -> EncodeResult {
        let (first, rest) = match (rules.node.get("prefixItems"), rules.node.get("items")) {
            (_, Some(JsonNode::Array(first))) => {
                (first.as_slice(), rules.node.get("additionalItems"))
            }
            (Some(JsonNode::Array(first)), rest) => (first.as_slice(), rest),
            (_, rest) => (&[][..], rest),
        };
        for (index, item) in items.iter().enumerate() {
            let Some(node) = first.get(index).or(rest) else {
                break;
            };
            self.value(rules.inner(node), item)
                .map_err(|misfit| misfit.in_item(index))?;
        }
        Ok(())
    }

    fn object(
        &mut self,
        rules: Rules<'a>,
        keyword: &str,
        argument: &'a JsonNode,
        value: &JsonNode,
    ) -> EncodeResult {
        match keyword {
            "minProperties" | "maxProperties" => count(keyword, argument, value.members()?.len()),
            "required" => self.require(argument, value),
            "propertyNames" => value.members()?.iter().try_for_each(|(name, _)| {
                let checked = self.value(rules.inner(argument), &JsonNode::String(name.clone()));
                checked.map_err(|misfit| misfit.in_field(name))
            }),
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                for (name, needed) in argument.members().map_err(broken)? {
                    self.budget.spend(1 + value.members()?.len() / 16, 0)?;
                    match (value.get(name), needed) {
                        (None, _) => {}
                        (_, JsonNode::Array(_)) => self.require(needed, value)?,
                        _ => self.value(rules.inner(needed), value)?,
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn require(&mut self, names: &JsonNode, value: &JsonNode) -> EncodeResult {
        for name in names.items().map_err(broken)? {
            self.budget.spend(1 + value.members()?.len() / 16, 0)?;
            let name = name.text().map_err(broken)?;
            if value.get(name).is_none() {
                return Err(EncodeError::new("it is required").in_field(name));
            }
        }
        Ok(())
    }

    fn members(&mut self, rules: Rules<'a>, members: &[(String, JsonNode)]) -> EncodeResult {
        let listed = |keyword: &str| -> EncodeResult<&'a [(String, JsonNode)]> {
            match rules.node.get(keyword) {
                Some(node) => node.members().map_err(broken),
                None => Ok(&[]),
            }
        };
        let (named, patterns) = (listed("properties")?, listed("patternProperties")?);
        let additional = rules.node.get("additionalProperties");
        for (name, value) in members {
            self.budget
                .spend(1 + named.len() / 16 + patterns.len(), 0)?;
            self.budget.scan(name.len() * (1 + patterns.len()))?;
            let mut all = Vec::from_iter(named.iter().find(|one| one.0 == *name).map(|one| &one.1));
            for (pattern, node) in patterns {
                if self.patterns.is_match(pattern, name)? {
                    all.push(node);
                }
            }
            if all.is_empty() {
                all.extend(additional);
            }
            for node in all {
                self.value(rules.inner(node), value)
                    .map_err(|misfit| misfit.in_field(name))?;
            }
        }
        Ok(())
    }

    /// A reference has the name or `$id` of a document, a JSON pointer, or both.
    fn resolve(&mut self, from: Rules<'a>, reference: &str) -> EncodeResult<Rules<'a>> {
        let missing = || broken(format!("the reference {:?} is not found", cut(reference)));
        let (wanted, pointer) = reference.split_once('#').unwrap_or((reference, ""));
        let documents = self.documents;
        let named = documents.iter().find(|(name, document)| {
            name == wanted
                || matches!(document.get("$id"), Some(JsonNode::String(id)) if id == wanted)
        });
        let document = match named {
            _ if wanted.is_empty() => from.document,
            Some((_, document)) => document,
            None => return Err(missing()),
        };
        let (mut node, mut steps) = (document, pointer.split('/'));
        if steps.next() != Some("") {
            return Err(missing());
        }
        for step in steps {
            if let JsonNode::Object(members) = node {
                self.budget.scan(members.len() + step.len())?;
            }
            let next = match node {
                JsonNode::Array(items) => step
                    .parse::<usize>()
                    .ok()
                    .and_then(|index| items.get(index)),
                _ => node.get(&step.replace("~1", "/").replace("~0", "~")),
            };
            node = next.ok_or_else(missing)?;
        }
        Ok(Rules {
            document,
            ..from.inner(node)
        })
    }
}

fn has_type(argument: &JsonNode, value: &JsonNode) -> EncodeResult {
    let allowed = match argument {
        JsonNode::Array(all) => all.as_slice(),
        one => std::slice::from_ref(one),
    };
    let names: EncodeResult<Vec<&str>> = allowed.iter().map(JsonNode::text).collect();
    let names = names.map_err(broken)?;
    let fits = names.iter().any(|name| match (*name, value) {
        ("integer", JsonNode::Number(_)) => {
            Decimal::of(value).is_ok_and(|number| number.with_scale(0).is_some())
        }
        ("null", JsonNode::Null)
        | ("boolean", JsonNode::Bool(_))
        | ("number", JsonNode::Number(_))
        | ("string", JsonNode::String(_))
        | ("array", JsonNode::Array(_))
        | ("object", JsonNode::Object(_)) => true,
        _ => false,
    });
    if fits {
        return Ok(());
    }
    Err(value.is_not(format!("the type {}", cut(&names.join(" or ")))))
}

fn number(rules: &JsonNode, keyword: &str, argument: &JsonNode, value: &JsonNode) -> EncodeResult {
    // In draft 4, a flag makes a limit exclusive.
    let is_set = |flag: &str| matches!(rules.get(flag), Some(JsonNode::Bool(true)));
    let (passes, words): (fn(Ordering) -> bool, &str) = match keyword {
        _ if !matches!(argument, JsonNode::Number(_)) => return Ok(()),
        "minimum" if !is_set("exclusiveMinimum") => (Ordering::is_ge, "at least"),
        "maximum" if !is_set("exclusiveMaximum") => (Ordering::is_le, "at most"),
        "minimum" | "exclusiveMinimum" => (Ordering::is_gt, "more than"),
        "maximum" | "exclusiveMaximum" => (Ordering::is_lt, "less than"),
        "multipleOf" => {
            return match common_scale(value, argument).and_then(|(a, b)| a.checked_rem(b)) {
                Some(0) => Ok(()),
                _ => Err(value.is_not(format!("a multiple of {argument}"))),
            };
        }
        _ => return Ok(()),
    };
    let order = match common_scale(value, argument) {
        Some((a, b)) => a.cmp(&b),
        None => value
            .float::<f64>()?
            .total_cmp(&argument.float::<f64>().map_err(broken)?),
    };
    if passes(order) {
        return Ok(());
    }
    Err(value.is_not(format!("{words} {argument}")))
}

/// Both numbers times the same power of ten, if that makes them integers of 128 bits.
fn common_scale(a: &JsonNode, b: &JsonNode) -> Option<(i128, i128)> {
    let (a, b) = (Decimal::of(a).ok()?, Decimal::of(b).ok()?);
    let scale = a.scale.max(b.scale);
    Some((
        a.with_scale(scale)?.unscaled()?,
        b.with_scale(scale)?.unscaled()?,
    ))
}

fn count(keyword: &str, argument: &JsonNode, found: usize) -> EncodeResult {
    let limit = argument.integer::<usize>().map_err(broken)?;
    let is_within = if keyword.starts_with("min") {
        found >= limit
    } else {
        found <= limit
    };
    if is_within {
        return Ok(());
    }
    Err(EncodeError::new(format!(
        "`{keyword}` is {limit}, and it has {found}"
    )))
}

/// A text that is the same for equal values.
fn canonical(value: &JsonNode) -> String {
    match value {
        JsonNode::Null | JsonNode::Bool(_) => value.to_string(),
        JsonNode::Number(text) => {
            Decimal::of(value).map_or_else(|_| text.clone(), Decimal::shortest)
        }
        JsonNode::String(text) => format!("{text:?}"),
        JsonNode::Array(items) => format!(
            "[{}]",
            Vec::from_iter(items.iter().map(canonical)).join(",")
        ),
        JsonNode::Object(members) => {
            let all = members
                .iter()
                .map(|(name, value)| format!("{name:?}:{}", canonical(value)));
            let mut all = Vec::from_iter(all);
            all.sort_unstable();
            format!("{{{}}}", all.join(","))
        }
    }
}

fn holds(condition: bool, keyword: &str) -> EncodeResult {
    if condition {
        Ok(())
    } else {
        Err(breaks(keyword))
    }
}

fn breaks(keyword: &str) -> EncodeError {
    EncodeError::new(format!("it breaks the schema's `{keyword}`"))
}

/// A fault of the schema, and not of the value.
fn broken(cause: impl ToString) -> EncodeError {
    unusable(cause).into()
}
