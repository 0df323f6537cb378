//! An identity provider on loopback for unit tests, whose responses a test sets.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Status, content type and body.
type Response = (StatusCode, String, String);

/// It serves until the test's runtime ends.
pub(super) struct TestProvider {
    pub issuer: String,
    /// By path.
    responses: Arc<Mutex<HashMap<String, Response>>>,
}

impl TestProvider {
    /// It starts with a valid discovery document and key set.
    pub async fn start() -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let provider = Self {
            issuer: format!("http://{}", socket.local_addr().unwrap()),
            responses: Arc::default(),
        };
        let responses = provider.responses.clone();
        let routes = Router::new().fallback(move |uri: Uri| {
            let (status, content_type, body) = responses.lock()[uri.path()].clone();
            async move { (status, [(CONTENT_TYPE, content_type)], body) }
        });
        tokio::spawn(async move { axum::serve(socket, routes).await });
        provider.serve_document(&json!({}));
        let keys = json!({"keys": []});
        provider.serve("/keys", 200, "application/jwk-set+json", &keys);
        provider
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.issuer)
    }

    pub fn serve(&self, path: &str, status: u16, content_type: &str, body: &Value) {
        let status = StatusCode::from_u16(status).unwrap();
        let response = (status, content_type.to_owned(), body.to_string());
        self.responses.lock().insert(path.to_owned(), response);
    }

    /// Serves a valid discovery document with changes. A change to `null` removes the field.
    pub fn serve_document(&self, changes: &Value) {
        let mut document = json!({
            "issuer": self.issuer,
            "authorization_endpoint": self.url("/login"),
            "token_endpoint": self.url("/token"),
            "jwks_uri": self.url("/keys"),
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["EdDSA", "future"],
        });
        let fields = document.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        let path = "/.well-known/openid-configuration";
        self.serve(path, 200, "application/json", &document);
    }
}
