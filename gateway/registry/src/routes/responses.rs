//! The bodies of responses and errors.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use chronik_schemas::{ParseStrictness, ProtobufDefinition};
use serde_json::{Value, json};

use super::request::RegistryRequest;
use crate::error::RegistryError;
use crate::parsed::ParsedSchema;
use crate::schema::{SchemaType, StoredSchema};
use crate::state::{RegisteredVersion, RegistryState};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub fn json_response(value: &Value) -> Response {
    text_response(value.to_string())
}

/// For a request that the port's guard refuses. An error without a code of its own has its status as the code.
pub fn refusal_response(status: StatusCode, message: &str) -> Response {
    let body = json!({"error_code": status.as_u16(), "message": message});
    (status, json_response(&body)).into_response()
}

/// For JSON that is written already, and for the bare text of a schema.
pub fn text_response(text: String) -> Response {
    ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
}

/// The schema's text, in the `format` that the request asks for.
pub fn schema_text(
    request: &RegistryRequest,
    state: &RegistryState,
    schema: &StoredSchema,
) -> String {
    let content = &schema.content;
    let is_serialized = request.query_parameter("format") == Some("serialized");
    let needs_parsing = content.schema_type == SchemaType::Protobuf
        && (is_serialized || ProtobufDefinition::has_nonstandard_message_indexes(&content.text));
    // A schema that was imported although it cannot be parsed has only its text.
    match needs_parsing.then(|| ParsedSchema::new(state, content, ParseStrictness::Lenient)) {
        Some(Ok(ParsedSchema::Protobuf(parsed))) if is_serialized => parsed.serialized_descriptor(),
        Some(Ok(parsed)) => parsed.text(false),
        _ => content.text.clone(),
    }
}

pub fn schema_json(
    request: &RegistryRequest,
    state: &RegistryState,
    schema: &StoredSchema,
) -> Value {
    let mut value = json!(schema.content);
    value["schema"] = schema_text(request, state, schema).into();
    value["id"] = schema.id.into();
    value["guid"] = json!(schema.guid);
    value
}

pub fn version_json(
    request: &RegistryRequest,
    state: &RegistryState,
    version: &RegisteredVersion,
) -> Value {
    let mut value = schema_json(request, state, &version.schema);
    value["subject"] = json!(version.subject);
    value["version"] = version.version.into();
    if version.is_deleted {
        value["deleted"] = true.into();
    }
    value
}

impl IntoResponse for RegistryError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status()).expect("each code begins with a status");
        let body = json!({"error_code": self.code(), "message": self.to_string()});
        (status, json_response(&body)).into_response()
    }
}
