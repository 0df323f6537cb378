//! Walks the documents of a schema, compiles each subschema, and then links the references.
//!
//! Invariant: an error refuses the schema if parsing is strict. Otherwise it becomes a rule that refuses values.

use std::collections::HashMap;

use super::TOTAL_BYTES_MAX;
use super::formats::StringFormat;
use super::kinds::JsonKinds;
use super::patterns::SchemaPatterns;
use super::references::{RefScope, RefTargets, node_identity};
use super::rules::{
    ABSENT, ENDLESS_LOOP, JsonSchemaRule, SubschemaGraph, SubschemaId, UncheckedRule,
};
use super::text::comparable_text;
use super::unevaluated;
use crate::definition::{InvalidSchema, ParseStrictness};
use crate::encode_error::truncate_for_error;
use crate::node::JsonNode;

const SUBSCHEMAS_MAX: usize = 100_000;
/// An error names only the last steps of its path.
const PATH_STEPS_MAX: usize = 12;

/// Lives while one schema is parsed.
#[derive(Default)]
pub struct JsonSchemaCompiler<'a> {
    pub patterns: SchemaPatterns,
    subschemas: Vec<Vec<JsonSchemaRule>>,
    /// By the identity of the node.
    ids: HashMap<usize, SubschemaId>,
    targets: RefTargets<'a>,
    pending_refs: Vec<PendingRef<'a>>,
    pub formats: HashMap<SubschemaId, &'static StringFormat>,
    /// For each subschema, the identity of its scope's root.
    resources: Vec<usize>,
    /// The subschemas at which a dynamic reference can end, by their anchor. That of `$recursiveRef` has no name.
    dynamic_anchors: HashMap<&'a str, Vec<SubschemaId>>,
    /// The document's name and the steps to the present node.
    path: Vec<String>,
    first_error: Option<String>,
    /// The first flaw that affects no record.
    first_warning: Option<String>,
    /// How many bytes of the documents the rules hold. References into nested values can copy them many times.
    copied_bytes: usize,
}

/// A subschema whose keywords are being read.
pub struct SubschemaContext<'a> {
    pub id: SubschemaId,
    pub node: &'a JsonNode,
    pub scope: RefScope<'a>,
}

/// A reference that waits until all names are known.
struct PendingRef<'a> {
    from: SubschemaId,
    keyword: &'a str,
    reference: &'a str,
    scope: RefScope<'a>,
}

/// Also returns the first flaw in an annotation.
pub fn compile_subschema_graph(
    document: &JsonNode,
    references: &[(&str, JsonNode)],
    strictness: ParseStrictness,
) -> Result<(SubschemaGraph, Option<String>), InvalidSchema> {
    let mut compiler = JsonSchemaCompiler::default();
    // The first subschema is `ABSENT`, and the second the root.
    compiler.add_subschema(Vec::new());
    let references = references.iter().map(|(name, root)| (*name, root));
    for (name, root) in std::iter::once(("", document)).chain(references) {
        let scope = compiler.targets.add_document(name, root);
        compiler.compile_subschema(format!("{}#", truncate_for_error(name)), root, &scope);
    }
    compiler.resolve_refs();
    compiler.check_size()?;
    let is_dynamic = |rule: &JsonSchemaRule| matches!(rule, JsonSchemaRule::DynamicRef(..));
    if !compiler.subschemas.iter().flatten().any(is_dynamic) {
        compiler.resources = Vec::new();
    }
    let mut resource_numbers = HashMap::new();
    for resource in &compiler.resources {
        let next = resource_numbers.len();
        resource_numbers.entry(*resource).or_insert(next);
    }
    let mut graph = SubschemaGraph {
        resource_numbers,
        subschemas: compiler.subschemas,
        formats: compiler.formats,
        resources: compiler.resources,
        patterns: compiler.patterns,
    };
    unevaluated::rewrite_as_plain_rules(&mut graph);
    match compiler.first_error {
        _ if strictness == ParseStrictness::Lenient => {}
        Some(fault) => return Err(InvalidSchema::Malformed(fault)),
        None if graph.has_endless_loop() => {
            return Err(InvalidSchema::Malformed(ENDLESS_LOOP.to_owned()));
        }
        None => {}
    }
    Ok((graph, compiler.first_warning))
}

impl<'a> JsonSchemaCompiler<'a> {
    /// Compiles the subschema that is one step further.
    pub fn compile_subschema(
        &mut self,
        step: String,
        node: &'a JsonNode,
        scope: &RefScope<'a>,
    ) -> SubschemaId {
        if let Some(id) = self.ids.get(&node_identity(node)) {
            return *id;
        }
        if self.check_size().is_err() {
            return ABSENT;
        }
        let id = self.add_subschema(Vec::new());
        self.ids.insert(node_identity(node), id);
        self.path.push(step);
        match node {
            JsonNode::Bool(true) => {}
            JsonNode::Bool(false) => self.add_rule(id, JsonSchemaRule::Type(JsonKinds::NONE)),
            JsonNode::Object(keywords) => {
                let scope = self.targets.enter_subschema(node, scope);
                self.resources[id] = node_identity(scope.root);
                for name in dynamic_anchor_names(node) {
                    self.dynamic_anchors.entry(name).or_default().push(id);
                }
                self.read_keywords(&SubschemaContext { id, node, scope }, keywords);
            }
            _ => {
                let reason =
                    self.record_error(&format!("a schema is an object, true or false, not {node}"));
                self.add_broken_rule(id, reason, comparable_text(node));
            }
        }
        self.path.pop();
        id
    }

    pub fn add_subschema(&mut self, rules: Vec<JsonSchemaRule>) -> SubschemaId {
        self.subschemas.push(rules);
        self.resources.push(0);
        self.subschemas.len() - 1
    }

    pub fn add_rule(&mut self, id: SubschemaId, rule: JsonSchemaRule) {
        self.copied_bytes += match &rule {
            JsonSchemaRule::Values(_, values) => values.keys().map(String::len).sum(),
            JsonSchemaRule::Unchecked(rule) => rule.text.len(),
            _ => 0,
        };
        self.subschemas[id].push(rule);
    }

    pub fn add_broken_rule(&mut self, id: SubschemaId, reason: String, text: String) {
        self.add_rule(
            id,
            JsonSchemaRule::Unchecked(UncheckedRule { reason, text }),
        );
    }

    pub fn add_pending_ref(
        &mut self,
        context: &SubschemaContext<'a>,
        keyword: &'a str,
        reference: &'a str,
    ) {
        let (from, scope) = (context.id, context.scope.clone());
        self.pending_refs.push(PendingRef {
            from,
            keyword,
            reference,
            scope,
        });
    }

    /// Records a flaw in an annotation at the current path.
    pub fn record_warning(&mut self, cause: &str) {
        if self.first_warning.is_none() {
            self.first_warning = Some(self.message_with_path(cause));
        }
    }

    /// Records an error at the current path, and returns its message. Only the first one includes its path.
    pub fn record_error(&mut self, cause: &str) -> String {
        if self.first_error.is_some() {
            return cause.to_owned();
        }
        let sentence = self.message_with_path(cause);
        self.first_error.insert(sentence).clone()
    }

    fn message_with_path(&self, cause: &str) -> String {
        let hidden = self.path.len().saturating_sub(PATH_STEPS_MAX);
        let dots = if hidden > 0 { ".../" } else { "" };
        format!("at {dots}{}: {cause}", self.path[hidden..].join("/"))
    }

    fn check_size(&self) -> Result<(), InvalidSchema> {
        if self.subschemas.len() > SUBSCHEMAS_MAX {
            return Err(InvalidSchema::TooLarge(SUBSCHEMAS_MAX, "subschemas"));
        }
        if self.copied_bytes > TOTAL_BYTES_MAX {
            return Err(InvalidSchema::TooLarge(
                TOTAL_BYTES_MAX,
                "bytes of listed values",
            ));
        }
        Ok(())
    }

    /// A target outside the keywords that hold subschemas is compiled only now, and can add more pending references.
    fn resolve_refs(&mut self) {
        let mut dynamic = Vec::new();
        while let Some(link) = self.pending_refs.pop() {
            let name = truncate_for_error(link.reference);
            let Some((node, scope)) = self.targets.resolve(link.reference, &link.scope) else {
                let mut reason = format!("the reference {name:?} is not found");
                if !name.starts_with('#') {
                    reason.push_str(
                        "; schemas are never fetched, so list it under this name in `references`",
                    );
                }
                self.first_error.get_or_insert_with(|| reason.clone());
                self.add_broken_rule(link.from, reason, link.reference.to_owned());
                continue;
            };
            let target = self.compile_subschema(name, node, &scope);
            let anchor = match (link.keyword, link.reference.split_once('#')) {
                ("$dynamicRef", Some((_, name))) if !name.is_empty() => Some(name),
                ("$recursiveRef", _) => Some(""),
                _ => None,
            };
            // A reference is dynamic only if its target has that anchor.
            match anchor.filter(|name| dynamic_anchor_names(node).any(|own| own == *name)) {
                Some(name) => dynamic.push((link.from, target, name)),
                None => self.add_rule(link.from, JsonSchemaRule::AllOf(vec![target])),
            }
        }
        let mut lists = HashMap::new();
        for (name, parts) in std::mem::take(&mut self.dynamic_anchors) {
            if parts.len() > 1 {
                lists.insert(name, self.add_subschema(vec![JsonSchemaRule::AnyOf(parts)]));
            }
        }
        for (from, target, name) in dynamic {
            let dynamic = lists
                .get(name)
                .map(|list| JsonSchemaRule::DynamicRef(target, *list));
            self.add_rule(from, dynamic.unwrap_or(JsonSchemaRule::AllOf(vec![target])));
        }
    }
}

/// The names of the dynamic anchors that a subschema has itself.
fn dynamic_anchor_names(node: &JsonNode) -> impl Iterator<Item = &str> {
    let is_recursive = matches!(node.get("$recursiveAnchor"), Some(JsonNode::Bool(true)));
    let named = node.get("$dynamicAnchor").and_then(|name| name.text().ok());
    named.into_iter().chain(is_recursive.then_some(""))
}
