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
pub mod random_schemas_test;

use chronik_types::topic_config::STRICT_PAYLOAD_VALIDATION;

use self::patterns::PatternEngine;
use self::rules::SubschemaGraph;
pub use self::text::compact_text;
use self::validate::{JsonValidationOptions, JsonValidator};
use crate::definition::{
    BatchWorkBudget, InvalidPayload, InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX,
    SchemaDefinition, SchemaIncompatibility,
};
use crate::encode_error::{EncodeResult, WorkBudget, truncate_for_error};
use crate::json::DEPTH_MAX;
use crate::node::JsonNode;
use crate::sample::SampleBudget;
use crate::source::SchemaSource;

/// The largest size of a schema together with its references.
const TOTAL_BYTES_MAX: usize = 8 * SCHEMA_BYTES_MAX;

/// A JSON Schema with its references. It never changes, so threads can share it.
pub struct JsonDefinition {
    document: JsonNode,
    graph: SubschemaGraph,
    /// A flaw in an annotation.
    warning: Option<String>,
}

impl JsonDefinition {
    /// Like `validate_in_batch`, but it also checks `format`, and patterns have only their meaning in ECMAScript.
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
        sample::generate_sample(self.graph.root(), budget)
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

    /// Unless the check is strict, a value also passes by the linear engine's reading of patterns. That is faster.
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
        let mut check_with = |engine| {
            let (mut work, options) = (
                WorkBudget::with_steps(granted),
                JsonValidationOptions { engine, ..options },
            );
            let checked =
                JsonValidator::new(&mut work, options).validate(self.graph.root(), &value);
            batch.spend(granted - work.remaining_steps());
            checked
        };
        let tries_linear = self.graph.has_patterns && !options.checks_formats;
        match tries_linear && check_with(PatternEngine::Linear).is_ok() {
            true => Ok(()),
            false => check_with(options.engine),
        }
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
        let document = parse_document("", &source.text, strictness)?;
        let mut references = Vec::new();
        for (name, text) in &source.references {
            let error_prefix = format!("in the reference {:?}: ", truncate_for_error(name));
            references.push((
                name.as_str(),
                parse_document(&error_prefix, text, ParseStrictness::Lenient)?,
            ));
        }
        let (graph, flaw) = compile::compile_subschema_graph(&document, &references, strictness)?;
        Ok(Self {
            document,
            graph,
            warning: flaw,
        })
    }

    fn canonical_text(&self) -> String {
        text::compact_text(&self.document)
    }

    fn normalized_text(&self) -> String {
        text::sorted_text(&self.document)
    }

    fn incompatibilities(&self, writer: &Self) -> Vec<SchemaIncompatibility> {
        compatibility::find_incompatibilities(self.graph.root(), writer.graph.root())
    }

    fn resolved_text(&self, source: &SchemaSource) -> Option<String> {
        let mut texts = Vec::new();
        for (name, text) in &source.references {
            let document = parse_document("", text, ParseStrictness::Lenient).ok()?;
            texts.push(format!("{name:?}:{}", text::comparable_text(&document)));
        }
        texts.sort_unstable();
        Some(text::comparable_text(&self.document) + &texts.concat())
    }

    fn warnings(&self) -> Vec<String> {
        let formats = self.graph.uses_formats().then(|| {
            format!("`format` is checked only in topics with {STRICT_PAYLOAD_VALIDATION}=true")
        });
        let all = [
            self.graph.unchecked_rule_reason(),
            self.warning.clone(),
            formats,
        ];
        all.into_iter().flatten().collect()
    }

    fn validate_in_batch(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
    ) -> Result<(), InvalidPayload> {
        self.validate_payload(batch, payload, JsonValidationOptions::SPECIFIED)
    }

    fn record_name(&self, _payload: &[u8]) -> Option<String> {
        Some(self.document.get("title")?.text().ok()?.to_owned())
    }
}

/// `error_prefix` begins the error's message.
fn parse_document(
    error_prefix: &str,
    text: &str,
    strictness: ParseStrictness,
) -> Result<JsonNode, InvalidSchema> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(InvalidSchema::TooLarge(SCHEMA_BYTES_MAX, "bytes"));
    }
    let parse = match strictness {
        ParseStrictness::Strict => JsonNode::parse,
        ParseStrictness::Lenient => JsonNode::parse_leniently,
    };
    match parse(text.strip_prefix('\u{feff}').unwrap_or(text)) {
        Ok(document @ (JsonNode::Object(_) | JsonNode::Bool(_))) => Ok(document),
        Ok(other) => Err(InvalidSchema::Malformed(format!(
            "{error_prefix}a JSON Schema is an object, true or false, not {other}"
        ))),
        Err(error) if error.is_fatal => Err(InvalidSchema::TooLarge(DEPTH_MAX, "nested levels")),
        Err(error) => Err(InvalidSchema::Malformed(format!("{error_prefix}{error}"))),
    }
}
