//! Tests of `credentials`, with files in temporary folders.

use chronik_tls::{CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity};
use tokio::net::TcpListener;

use super::*;
use crate::SourceClient;

fn tables(
    protocol: SecurityProtocol,
    change: fn(&mut Credentials),
) -> BTreeMap<String, Credentials> {
    let mut credentials = Credentials {
        protocol: Some(protocol),
        ..Credentials::default()
    };
    change(&mut credentials);
    [("old".to_owned(), credentials)].into()
}

#[test]
fn settings_that_do_not_fit_the_protocol_are_named() {
    use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
    let aws: fn(&mut Credentials) = |c| {
        c.sasl_mechanism = SourceSaslMechanism::AwsMskIam;
        c.sources = vec!["127.0.0.1:1".into()];
    };
    for (tables, cause) in [
        (tables(Ssl, |c| c.protocol = None), "protocol is missing"),
        (
            tables(Ssl, |c| c.cert_file = Some("c.pem".into())),
            "key-file",
        ),
        (
            tables(Ssl, |c| c.ca_file = Some("missing.pem".into())),
            "missing.pem",
        ),
        (
            tables(Plaintext, |c| c.ca_file = Some("ca.pem".into())),
            "no certificates",
        ),
        (
            tables(Plaintext, |c| c.username = Some("reader".into())),
            "no login",
        ),
        (tables(SaslPlaintext, |_| {}), "needs username"),
        (
            tables(SaslSsl, |c| {
                c.sasl_mechanism = SourceSaslMechanism::AwsMskIam
            }),
            "any host could get a token",
        ),
        (tables(SaslPlaintext, aws), "any host could get a token"),
        (tables(SaslSsl, aws), "aws-region is missing"),
        (
            tables(SaslSsl, |c| c.oauth_scope = Some("kafka".into())),
            "sasl-mechanism OAUTHBEARER",
        ),
        (
            tables(SaslSsl, |c| {
                c.sasl_mechanism = SourceSaslMechanism::OauthBearer;
                c.oauth_extensions = vec!["auth=other".into()];
            }),
            "name=value",
        ),
        (
            tables(SaslSsl, |c| c.properties_file = Some("missing".into())),
            "properties-file missing",
        ),
    ] {
        let error = check_credentials(&tables).unwrap_err().to_string();
        assert!(
            error.starts_with("mirror-credentials.old: ") && error.contains(cause),
            "{error}"
        );
    }
}

#[test]
fn a_client_secret_leaves_the_machine_only_with_tls() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let credentials = Credentials {
        properties_file: Some(file.path().to_owned()),
        ..Credentials::default()
    };
    let error = |url: &str| {
        let text = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
             sasl.jaas.config=Module required clientId=a clientSecret=b;\n\
             sasl.oauthbearer.token.endpoint.url={url}"
        );
        std::fs::write(file.path(), text).unwrap();
        credentials.load("old").err()
    };
    assert_eq!(error("https://login.test/token"), None);
    assert!(error("http://login.test/token").unwrap().contains("https"));
    assert!(error("https://a:b@login.test").unwrap().contains("a login"));
}

#[test]
fn credentials_are_only_for_their_sources() {
    let known = tables(SecurityProtocol::Plaintext, |c| {
        c.sources = vec!["127.0.0.1:1".into(), "localhost".into()]
    });
    let error = |address: &str, name| {
        Some(
            SourceClient::new(&[address.into()], Some(name), &known)
                .err()?
                .to_string(),
        )
    };
    check_credentials(&known).unwrap();
    assert_eq!(error("127.0.0.1:1", "old"), None);
    assert_eq!(error("localhost:2", "old"), None);
    assert!(error("127.0.0.1:2", "old").unwrap().contains("old.sources"));
    assert!(
        error("127.0.0.1:1", "new")
            .unwrap()
            .contains("[mirror-credentials.new]")
    );
}

fn with_properties(file: &tempfile::NamedTempFile, text: &str) -> Credentials {
    std::fs::write(file.path(), text).unwrap();
    Credentials {
        properties_file: Some(file.path().to_owned()),
        ..Credentials::default()
    }
}

#[test]
fn only_a_login_needs_sources() {
    let file = tempfile::NamedTempFile::new().unwrap();
    assert!(!with_properties(&file, "security.protocol=SSL").lacks_sources());
    let mut login = with_properties(&file, "security.protocol=SASL_SSL");
    assert!(login.lacks_sources());
    login.sources = vec!["127.0.0.1".into()];
    assert!(!login.lacks_sources());
}

#[test]
fn certificates_and_keys_may_be_values_of_properties() {
    let authority = CertificateAuthority::create("test", CertificateValidity::for_days(1)).unwrap();
    let order = CertificateSpec::new("mirror", CertificateUsage::Server, &["127.0.0.1"]);
    let (issued, file) = (
        authority.issue(&order).unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    let continued = |pem: &str| pem.trim().replace('\n', "\\\n  ");
    let text = format!(
        "security.protocol=SSL\nssl.truststore.certificates={}\nssl.keystore.certificate.chain={}\n\
         ssl.keystore.key={}",
        continued(authority.cert_pem()),
        continued(&issued.cert_pem),
        issued.key_pem.replace('\n', "\\n"),
    );
    let loaded = with_properties(&file, &text).load("old").unwrap();
    assert!(loaded.tls.unwrap().client_auth_cert_resolver.has_certs());
    assert_eq!(loaded.unapplied_keys, [""; 0]);
    let broken = with_properties(
        &file,
        "security.protocol=SSL\nssl.truststore.certificates=none",
    );
    let error = broken.load("old").err().unwrap();
    assert!(error.contains("ssl.truststore.certificates"), "{error}");
    for lines in ["ssl.ca.pem=a", "ssl.certificate.pem=a\nssl.key.pem=b"] {
        let plain = with_properties(&file, &format!("security.protocol=PLAINTEXT\n{lines}"));
        assert_eq!(
            plain.load("old").err().unwrap(),
            "old: PLAINTEXT uses no certificates; set protocol to SSL or SASL_SSL"
        );
    }
}

#[tokio::test]
async fn a_failed_connection_names_the_lines_that_have_no_effect() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { drop(listener.accept().await) });
    let file = tempfile::NamedTempFile::new().unwrap();
    let credentials = with_properties(
        &file,
        "security.protocol=SSL\nssl.endpoint.identification.algorithm=",
    );
    let client =
        SourceClient::with_credentials(&[address], Some(("old".to_owned(), &credentials))).unwrap();
    let error = client.fetch_metadata(None).await.unwrap_err().to_string();
    assert!(
        error.ends_with("properties-file: ssl.endpoint.identification.algorithm"),
        "{error}"
    );
}
