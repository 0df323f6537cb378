//! The client against a small HTTPS server: login, references, the cache, and responses that no registry should give.

use std::fs;
use std::sync::Arc;

use chronik_security::secret::Secret;
use chronik_tls::{
    CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity, TlsContext,
    TlsSettings,
};
use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::SchemaRef::{self, Guid, Id};
use crate::{
    CachedRegistry, DecodeError, RegistryClient, SchemaCatalog, SchemaLookupFuture, SchemaSource,
    SubjectVersion,
};

struct Server {
    runtime: Runtime,
    folder: TempDir,
    url: String,
    asked: Arc<Mutex<Vec<String>>>,
}

fn subject() -> Arc<str> {
    "t-value".into()
}

fn response_for(path: &str) -> (u16, String) {
    // The referenced schema also refers to itself.
    let references = json!([{"name": "Size", "subject": "a/b?c", "version": 3}]);
    let path = path.strip_prefix("/api/").unwrap();
    let schema = match path.strip_suffix("?subject=t-value").unwrap_or(path) {
        "schemas/ids/1?subject=in-context" => {
            let (schema, subject) = (r#"["null", "Size"]"#, ":.shop:in-context");
            let found = json!({"schema": schema, "subject": subject, "references": references});
            return (200, found.to_string());
        }
        "subjects/:.shop:a%2Fb%3Fc/versions/3?deleted=true" => {
            r#"{"type":"enum","name":"Size","symbols":["XL"]}"#.to_owned()
        }
        "schemas/ids/1" | "schemas/guids/00000000-0000-0000-0000-000000000001" => {
            r#"["null", "Size"]"#.to_owned()
        }
        "subjects/a%2Fb%3Fc/versions/3?deleted=true" => {
            r#"{"type":"enum","name":"Size","symbols":["S"]}"#.to_owned()
        }
        "schemas/ids/2" => " ".repeat(3 << 20),
        "schemas/ids/3" => return (302, String::new()),
        "schemas/ids/4" => return (200, "<html>".to_owned()),
        _ => return (404, String::new()),
    };
    (
        200,
        json!({"schema": schema, "references": references}).to_string(),
    )
}

async fn serve(listener: TcpListener, tls: TlsContext, asked: Arc<Mutex<Vec<String>>>) {
    while let Ok((socket, _)) = listener.accept().await {
        let Ok(mut stream) = tls.accept(socket).await else {
            continue;
        };
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        let path = head.split(' ').nth(1).unwrap();
        asked.lock().push(path.to_owned());
        // reader:right
        let (status, body) = if head.contains("Basic cmVhZGVyOnJpZ2h0") {
            response_for(path)
        } else {
            (401, String::new())
        };
        let headers = format!(
            "connection: close\r\nlocation: 1\r\ncontent-length: {}",
            body.len()
        );
        let _ = stream
            .write_all(format!("HTTP/1.1 {status} \r\n{headers}\r\n\r\n{body}").as_bytes())
            .await;
        let _ = stream.shutdown().await;
    }
}

impl Server {
    fn start() -> Self {
        let (runtime, folder) = (Runtime::new().unwrap(), TempDir::new().unwrap());
        let write = |name: &str, text: &str| {
            fs::write(folder.path().join(name), text).unwrap();
            folder.path().join(name)
        };
        let [authority, _] = ["ca", "other"].map(|name| {
            let authority =
                CertificateAuthority::create(name, CertificateValidity::for_days(1)).unwrap();
            write(name, authority.cert_pem());
            authority
        });
        let issued = authority
            .issue(&CertificateSpec::new(
                "registry",
                CertificateUsage::Server,
                &["127.0.0.1"],
            ))
            .unwrap();
        let settings = TlsSettings {
            cert_file: write("cert", &issued.cert_pem),
            key_file: write("key", &issued.key_pem),
            ..TlsSettings::default()
        };
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (url, asked) = (
            format!("https://{}/api/", listener.local_addr().unwrap()),
            Arc::default(),
        );
        runtime.spawn(serve(
            listener,
            TlsContext::load(settings).unwrap(),
            Arc::clone(&asked),
        ));
        Self {
            runtime,
            folder,
            url,
            asked,
        }
    }

    fn registry(&self, password: &str, ca: &str) -> CachedRegistry {
        let login = ("reader".to_owned(), Secret::new(password));
        let client =
            RegistryClient::new(&self.url, Some(login), Some(&self.folder.path().join(ca)));
        CachedRegistry::new(client.unwrap(), self.runtime.handle().clone(), 8 << 20)
    }
}

#[test]
fn schemas_and_references_are_fetched_once_and_outlast_the_registry() {
    let server = Server::start();
    let registry = server.registry("right", "ca");
    let decode = |id| {
        registry
            .get_or_fetch_schema(Id(id), &subject())?
            .1
            .decode(&[2, 0])
    };
    for _ in 0..2 {
        assert_eq!(decode(1).unwrap(), r#""S""#);
        assert!(
            decode(9)
                .unwrap_err()
                .to_string()
                .contains("404 Not Found for schemas/ids/9")
        );
    }
    assert_eq!(server.asked.lock().len(), 4);
    drop(server);
    assert!(decode(8).unwrap_err().to_string().contains("unavailable"));
    assert!(decode(1).is_ok());
}

#[test]
fn an_id_means_the_schema_in_the_context_of_its_subject() {
    let server = Server::start();
    let registry = server.registry("right", "ca");
    for _ in 0..2 {
        // The registry refuses the last subject, and is then asked without one.
        for (subject, size) in [("t-value", "S"), ("in-context", "XL"), ("other", "S")] {
            let (_, schema) = registry
                .get_or_fetch_schema(Id(1), &subject.into())
                .unwrap();
            assert_eq!(schema.decode(&[2, 0]).unwrap(), format!("\"{size}\""));
        }
    }
    assert_eq!(server.asked.lock().len(), 7);
}

#[test]
fn a_schema_is_found_by_its_guid() {
    let server = Server::start();
    let found = server
        .registry("right", "ca")
        .get_or_fetch_schema(Guid(uuid::Uuid::from_u128(1)), &subject());
    assert_eq!(found.unwrap().1.decode(&[2, 0]).unwrap(), r#""S""#);
}

/// Gives its errors, from the last to the first, and then one schema.
struct BuiltIn(Mutex<Vec<DecodeError>>);

impl SchemaCatalog for BuiltIn {
    fn source<'a>(
        &'a self,
        _: SchemaRef,
        _: &'a str,
    ) -> SchemaLookupFuture<'a, (u32, SchemaSource)> {
        let source = SchemaSource {
            format: "AVRO".to_owned(),
            text: r#""int""#.to_owned(),
            references: Vec::new(),
        };
        let outcome = self.0.lock().pop().map_or(Ok((7, source)), Err);
        Box::pin(std::future::ready(outcome))
    }

    fn versions<'a>(&'a self, _: &'a str) -> SchemaLookupFuture<'a, Vec<u32>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn version<'a>(
        &'a self,
        _: &'a str,
        _: Option<u32>,
    ) -> SchemaLookupFuture<'a, Option<SubjectVersion>> {
        Box::pin(async { Ok(None) })
    }
}

#[test]
fn no_failure_of_the_built_in_registry_is_remembered() {
    let (status, path) = ("404".to_owned(), String::new());
    let mut errors = vec![DecodeError::Refused { status, path }; 20];
    errors.push(DecodeError::Unavailable("no leader".to_owned()));
    let (runtime, catalog) = (Runtime::new().unwrap(), BuiltIn(Mutex::new(errors.clone())));
    let registry = CachedRegistry::built_in(Arc::new(catalog), runtime.handle().clone(), 8 << 20);
    while let Some(error) = errors.pop() {
        assert_eq!(
            registry.get_or_fetch_schema(Id(7), &subject()).err(),
            Some(error)
        );
    }
    let (id, schema) = registry.get_or_fetch_schema(Id(7), &subject()).unwrap();
    assert_eq!((id, schema.decode(&[6]).unwrap()), (7, "3".to_owned()));
}

#[test]
fn failures_name_their_cause() {
    let server = Server::start();
    for (password, ca, id, cause) in [
        ("wrong", "ca", 1, "401 Unauthorized"),
        ("right", "other", 1, "certificate"),
        ("right", "ca", 2, "more than 2097152 bytes"),
        ("right", "ca", 3, "302 Found"),
        ("right", "ca", 4, "not that of a registry"),
    ] {
        let error = server
            .registry(password, ca)
            .get_or_fetch_schema(Id(id), &subject())
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(cause) && !error.contains(password),
            "{error}"
        );
    }
}

#[test]
fn a_bad_url_is_not_repeated() {
    for url in [
        "http://reader:hidden@localhost",
        "localhost:8081/hidden",
        "hidden",
    ] {
        let error = RegistryClient::new(url, None, None)
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.starts_with("url ") && !error.contains("hidden"),
            "{error}"
        );
    }
}
