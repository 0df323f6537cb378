//! JSON Schema of draft 4 to 2020-12. A text is compiled to a graph of rules, which checks values and is compared with
//! other graphs. Only the strict check reads `format`, as those drafts allow.
//!
//! Invariant: no `$ref` is fetched, and what cannot be checked or compared is refused.

mod compatibility;
mod compile;
mod formats;
mod keywords;
mod kinds;
mod patterns;
mod references;
mod rules;
mod sample;
mod text;
pub mod typed;
mod unevaluated;
mod validate;

#[cfg(test)]
mod bounds_test;
#[cfg(test)]
mod compatibility_test;
#[cfg(test)]
pub mod definition_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod patterns_test;
#[cfg(test)]
pub mod random_schemas_test;

use chronik_types::topic_config::STRICT_PAYLOAD_VALIDATION;

pub use self::patterns::PATTERN_ENGINE_BYTES_MAX;
use self::rules::SubschemaGraph;
pub use self::text::compact_text;
use self::validate::{JsonValidationOptions, JsonValidator};
use crate::definition::{
    BatchWorkBudget, InvalidPayload, InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX,
    SchemaDefinition, SchemaIncompatibility,
};
use crate::encode_error::{EncodeResult, WorkBudget, truncate_for_error};
use crate::heap_size::{HeapSize as _, heap_size_of_fields};
use crate::json::DEPTH_MAX;
use crate::node::JsonNode;
use crate::sample::SampleBudget;
use crate::source::SchemaSource;

/// The largest size of a schema together with its references.
const TOTAL_BYTES_MAX: usize = 8 * SCHEMA_BYTES_MAX;

/// A JSON Schema with its references. Threads can share it.
pub struct JsonDefinition {
    document: JsonNode,
    /// Whatever checks values takes it from `graph_with_patterns`.
    graph: SubschemaGraph,
    /// Flaws that affect no record.
    flaws: Vec<String>,
}

heap_size_of_fields!(JsonDefinition { document, graph, flaws; });

impl JsonDefinition {
    /// Like `validate_in_batch`, but it also checks `format`.
    pub fn validate_strictly(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
    ) -> Result<(), InvalidPayload> {
        let options = JsonValidationOptions {
            checks_formats: true,
            ..JsonValidationOptions::SPECIFIED
        };
        self.validate_payload(batch, payload, options)
    }

    /// For the author of the value: an error quotes the part that does not fit.
    pub(crate) fn validate_quoting_values(&self, text: &str) -> EncodeResult {
        let options = JsonValidationOptions {
            quotes_values: true,
            ..JsonValidationOptions::SPECIFIED
        };
        self.validate_text(&mut BatchWorkBudget::default(), text, options)
    }

    pub(crate) fn sample(&self, budget: &mut SampleBudget) -> Option<JsonNode> {
        sample::generate_sample(self.graph_with_patterns().root(), budget)
    }

    /// Looking a schema up and reading typed values need no patterns, so parsing does not compile them.
    fn graph_with_patterns(&self) -> &SubschemaGraph {
        self.graph.patterns.compile();
        &self.graph
    }

    fn validate_payload(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
        options: JsonValidationOptions,
    ) -> Result<(), InvalidPayload> {
        let (path, reason) =
            match str::from_utf8(payload).map(|it| self.validate_text(batch, it, options)) {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error.into_path_and_cause(),
                Err(_) => (String::new(), "it is not text in UTF-8".to_owned()),
            };
        Err(InvalidPayload { path, reason })
    }

    fn validate_text(
        &self,
        batch: &mut BatchWorkBudget,
        text: &str,
        options: JsonValidationOptions,
    ) -> EncodeResult {
        let value = JsonNode::parse_leniently(text)?;
        let granted = batch.grant_payload_steps(
            text.as_bytes(),
            WorkBudget::for_json(text).remaining_steps(),
        );
        let (mut work, root) = (
            WorkBudget::with_steps(granted),
            self.graph_with_patterns().root(),
        );
        let checked = JsonValidator::new(&mut work, options).validate(root, &value);
        batch.spend(granted - work.remaining_steps());
        checked
    }
}

impl SchemaDefinition for JsonDefinition {
    fn parse(source: &SchemaSource, strictness: ParseStrictness) -> Result<Self, InvalidSchema> {
        if source.size_bytes() > TOTAL_BYTES_MAX.max(source.text.len()) {
            return Err(InvalidSchema::TooLarge(
                TOTAL_BYTES_MAX,
                "bytes with its references",
            ));
        }
        let (document, repetition) = parse_document("", &source.text, strictness)?;
        let mut references = Vec::new();
        for (name, text) in &source.references {
            let error_prefix = format!("in the reference {:?}: ", truncate_for_error(name));
            references.push((
                name.as_str(),
                parse_document(&error_prefix, text, ParseStrictness::Lenient)?.0,
            ));
        }
        let (graph, flaw) = compile::compile_subschema_graph(&document, &references, strictness)?;
        Ok(Self {
            document,
            graph,
            flaws: repetition.into_iter().chain(flaw).collect(),
        })
    }

    fn canonical_text(&self) -> String {
        text::compact_text(&self.document)
    }

    fn normalized_text(&self) -> String {
        text::sorted_text(&self.document)
    }

    fn incompatibilities(&self, writer: &Self) -> Vec<SchemaIncompatibility> {
        compatibility::find_incompatibilities(
            self.graph_with_patterns().root(),
            writer.graph_with_patterns().root(),
        )
    }

    fn resolved_text(&self, source: &SchemaSource) -> Option<String> {
        let mut texts = Vec::new();
        for (name, text) in &source.references {
            let (document, _) = parse_document("", text, ParseStrictness::Lenient).ok()?;
            texts.push(format!("{name:?}:{}", text::comparable_text(&document)));
        }
        texts.sort_unstable();
        Some(text::comparable_text(&self.document) + &texts.concat())
    }

    fn warnings(&self) -> Vec<String> {
        let formats = self.graph.uses_formats().then(|| {
            format!("`format` is checked only in topics with {STRICT_PAYLOAD_VALIDATION}=true")
        });
        let unchecked = self.graph_with_patterns().unchecked_rule_reason();
        let all = unchecked.into_iter().chain(self.flaws.iter().cloned());
        let limits = patterns::length_limit_warnings(self.graph.used_patterns());
        all.chain(limits).chain(formats).collect()
    }

    fn validate_in_batch(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
    ) -> Result<(), InvalidPayload> {
        self.validate_payload(batch, payload, JsonValidationOptions::SPECIFIED)
    }

    fn memory_bytes(&self) -> usize {
        self.graph.patterns.compile();
        size_of::<Self>() + self.heap_bytes()
    }

    fn record_name(&self, _payload: &[u8]) -> Option<String> {
        Some(self.document.get("title")?.text().ok()?.to_owned())
    }
}

/// Also returns a warning if a name is given twice. `error_prefix` begins the error's message.
fn parse_document(
    error_prefix: &str,
    text: &str,
    strictness: ParseStrictness,
) -> Result<(JsonNode, Option<String>), InvalidSchema> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(InvalidSchema::TooLarge(SCHEMA_BYTES_MAX, "bytes"));
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let parsed = match strictness {
        ParseStrictness::Strict => JsonNode::parse_schema(text),
        ParseStrictness::Lenient => JsonNode::parse_leniently(text).map(|node| (node, None)),
    };
    match parsed {
        Ok(parsed @ (JsonNode::Object(_) | JsonNode::Bool(_), _)) => Ok(parsed),
        Ok((other, _)) => Err(InvalidSchema::Malformed(format!(
            "{error_prefix}a JSON Schema is an object, true or false, not {other}"
        ))),
        Err(error) if error.is_fatal => Err(InvalidSchema::TooLarge(DEPTH_MAX, "nested levels")),
        Err(error) => Err(InvalidSchema::Malformed(format!("{error_prefix}{error}"))),
    }
}
