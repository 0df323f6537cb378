//! Reads the login from the `client.properties` of a Java client, or from the same file of librdkafka.
//!
//! Invariants: no error repeats a value, because the file has secrets. A line about TLS or SASL is applied, or is
//! named when a connection fails.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chronik_security::secret::Secret;
use chronik_tls::PemSource;
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use crate::{Credentials, SourceSaslMechanism};

/// Only librdkafka has these keys, and its files have no escapes.
const UNESCAPED_KEYS: [&str; 4] = [
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
];

/// The keys that decide how a client connects begin with one of these.
const LOGIN_KEY_PREFIXES: [&str; 4] = ["security.", "sasl.", "ssl.", "enable.ssl."];
/// These lines ask for what Chronik does anyway.
const REDUNDANT_LINES: [(&str, &str); 6] = [
    ("ssl.truststore.type", "PEM"),
    ("ssl.keystore.type", "PEM"),
    ("ssl.endpoint.identification.algorithm", "https"),
    ("enable.ssl.certificate.verification", "true"),
    ("sasl.oauthbearer.method", "oidc"),
    ("ssl.protocol", "TLSv1.3"),
];

/// What a file has besides the settings of `Credentials`.
#[derive(Default)]
pub(crate) struct PropertiesExtras {
    pub password: Option<Secret>,
    pub cas: Option<InlinePem>,
    pub certificate: Option<InlinePem>,
    pub key: Option<InlinePem>,
    /// The keys about TLS or SASL that have no effect here.
    pub unapplied_keys: Vec<String>,
}

/// Certificates or a key that are the value of a property.
pub(crate) struct InlinePem {
    key: &'static str,
    text: Secret,
}

impl InlinePem {
    /// A value that is continued over several lines has lost its line ends, and PEM needs them.
    fn new(key: &'static str, value: &str) -> Self {
        let mut text = String::new();
        for part in value.split("-----") {
            if part.starts_with("BEGIN ") || part.starts_with("END ") {
                text.extend(["-----", part, "-----"]);
            } else {
                text.extend(part.split_whitespace());
            }
            text.push('\n');
        }
        let text = Secret::new(text);
        Self { key, text }
    }

    pub fn source(&self) -> PemSource<'_> {
        PemSource::Text {
            name: self.key,
            text: self.text.expose(),
        }
    }
}

/// Fills in the settings that `text` has. Keys that say nothing about the login are ignored.
pub(crate) fn apply_properties(
    text: &str,
    settings: &mut Credentials,
) -> Result<PropertiesExtras, String> {
    let mut all = parse(text);
    refuse_placeholders(&all)?;
    let jaas = all.remove("sasl.jaas.config").unwrap_or_default();
    // The names of these options have no dots, so they hide no key.
    all.extend(parse_jaas_options(&jaas));
    let password = apply_login(&mut all, settings)?;
    // The table's files come first: Java's are often key stores, which have to be converted.
    let mut applied_keys = Vec::new();
    let mut pem =
        |file: &mut Option<PathBuf>, texts: [&'static str; 2], files: [&'static str; 2]| {
            if file.is_some() {
                return None;
            }
            let mut keys = texts.into_iter().chain(files);
            let (key, value) = keys.find_map(|key| Some((key, all.get(key)?)))?;
            applied_keys.push(key);
            if files.contains(&key) {
                *file = Some(PathBuf::from(value));
                return None;
            }
            Some(InlinePem::new(key, value))
        };
    let (trusted, own) = ("ssl.truststore.location", "ssl.keystore.location");
    let cas = pem(
        &mut settings.ca_file,
        ["ssl.ca.pem", "ssl.truststore.certificates"],
        ["ssl.ca.location", trusted],
    );
    let certificate = pem(
        &mut settings.cert_file,
        ["ssl.certificate.pem", "ssl.keystore.certificate.chain"],
        ["ssl.certificate.location", own],
    );
    let key = pem(
        &mut settings.key_file,
        ["ssl.key.pem", "ssl.keystore.key"],
        ["ssl.key.location", own],
    );
    for key in applied_keys {
        all.remove(key);
    }
    all.retain(|key, value| {
        let is_redundant =
            |line: &(&str, &str)| line.0 == key && line.1.eq_ignore_ascii_case(value);
        is_login_key(key) && !REDUNDANT_LINES.iter().any(is_redundant)
    });
    Ok(PropertiesExtras {
        password,
        cas,
        certificate,
        key,
        unapplied_keys: all.into_keys().collect(),
    })
}

fn is_login_key(key: &str) -> bool {
    LOGIN_KEY_PREFIXES
        .iter()
        .any(|prefix| key.starts_with(prefix))
}

/// With `config.providers`, Java replaces `${PROVIDER:...}`. The placeholder itself must not be sent as a password.
fn refuse_placeholders(all: &BTreeMap<String, String>) -> Result<(), String> {
    let providers = all.get("config.providers").map_or("", String::as_str);
    let starts = Vec::from_iter(
        providers
            .split(',')
            .map(|name| format!("${{{}:", name.trim())),
    );
    // Elsewhere, a placeholder is not used, or fails as the name of a file.
    let has_placeholder = |(key, value): &(&String, &String)| {
        let is_sent =
            key.as_str() == "sasl.jaas.config" || key.starts_with("sasl.oauthbearer.client.");
        is_sent && starts.iter().any(|start| value.contains(start))
    };
    match all.iter().find(has_placeholder) {
        Some((key, _)) => Err(format!(
            "{key} has a placeholder of config.providers, which Chronik does not resolve; write the value there, or \
             remove it and use the table's settings, such as password-file"
        )),
        None => Ok(()),
    }
}

/// Takes the protocol and the SASL settings out of `all`, and returns the password.
fn apply_login(
    all: &mut BTreeMap<String, String>,
    settings: &mut Credentials,
) -> Result<Option<Secret>, String> {
    for (name, value) in &*all {
        if let Some(name) = name.strip_prefix("extension_") {
            settings.oauth_extensions.push(format!("{name}={value}"));
        }
    }
    // Kafka's own handlers do what Chronik does. Any other stays, as a line that is not applied.
    let mut has_msk_handler = false;
    all.retain(|key, class| {
        let is_handler = key.ends_with(".callback.handler.class");
        let is_msk = is_handler && class.starts_with("software.amazon.msk.");
        has_msk_handler |= is_msk;
        !(is_msk || is_handler && class.starts_with("org.apache.kafka."))
    });
    let mut get = |names: &[&str]| {
        let values = Vec::from_iter(names.iter().filter_map(|name| all.remove(*name)));
        values.into_iter().next()
    };
    if let Some(name) = get(&["security.protocol"]) {
        settings.protocol =
            Some(parse_variant(&name).ok_or("security.protocol is not a protocol")?);
    }
    if let Some(name) = get(&["sasl.mechanism", "sasl.mechanisms"]) {
        settings.sasl_mechanism = parse_variant(&name).ok_or("sasl.mechanism is not supported")?;
    }
    if has_msk_handler {
        settings.sasl_mechanism = SourceSaslMechanism::AwsMskIam;
    }
    let mut set = |setting: &mut Option<String>, names: &[&str]| {
        *setting = get(names).or(setting.take());
    };
    let users = [
        "username",
        "clientId",
        "sasl.username",
        "sasl.oauthbearer.client.id",
        "sasl.oauthbearer.client.credentials.client.id",
    ];
    set(&mut settings.username, &users);
    let urls = ["sasl.oauthbearer.token.endpoint.url"];
    set(&mut settings.oauth_token_url, &urls);
    let scopes = ["scope", "sasl.oauthbearer.scope"];
    set(&mut settings.oauth_scope, &scopes);
    set(&mut settings.aws_role_arn, &["awsRoleArn"]);
    set(&mut settings.aws_role_external_id, &["awsRoleExternalId"]);
    set(&mut settings.aws_role_session_name, &["awsRoleSessionName"]);
    set(&mut settings.aws_profile, &["awsProfileName"]);
    if let Some(list) = get(&["sasl.oauthbearer.extensions"]) {
        let pairs = list.split(',').map(|pair| pair.trim().to_owned());
        settings.oauth_extensions.extend(pairs);
    }
    let password = get(&[
        "password",
        "clientSecret",
        "sasl.password",
        "sasl.oauthbearer.client.secret",
        "sasl.oauthbearer.client.credentials.client.secret",
    ]);
    Ok(password.map(Secret::new))
}

fn parse_variant<T: for<'a> Deserialize<'a>>(name: &str) -> Option<T> {
    let name = name.to_ascii_uppercase();
    T::deserialize(StrDeserializer::<Error>::new(&name)).ok()
}

/// Lines of `key=value`, `key:value` or `key value`. One that ends in a backslash goes on in the next.
fn parse(text: &str) -> BTreeMap<String, String> {
    let (mut all, mut whole) = (BTreeMap::new(), String::new());
    let lines = text.trim_start_matches('\u{feff}').lines();
    let lines = lines.flat_map(|line| line.split('\r')).chain([""]);
    for line in lines.map(str::trim_start) {
        if whole.is_empty() && line.starts_with(['#', '!']) {
            continue;
        }
        whole += line;
        if (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            whole.pop();
            continue;
        }
        if let Some(end) = whole.find(['=', ':', ' ', '\t']) {
            let (key, rest) = (&whole[..end], whole[end..].trim());
            let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start();
            let decoded = decode_escapes(value).filter(|_| !UNESCAPED_KEYS.contains(&key));
            all.insert(key.to_owned(), decoded.unwrap_or_else(|| value.to_owned()));
        }
        whole.clear();
    }
    all
}

/// Resolves the escapes of a Java property. `None` if Java would refuse them, so that they are plain text.
fn decode_escapes(value: &str) -> Option<String> {
    let (mut units, mut chars) = (Vec::new(), value.chars());
    while let Some(first) = chars.next() {
        let is_escape = first == '\\';
        let next = if is_escape { chars.next()? } else { first };
        let plain = match (is_escape, next) {
            (true, 'u') => {
                let digits = String::from_iter(chars.by_ref().take(4));
                units.push(u16::from_str_radix(&digits, 16).ok()?);
                continue;
            }
            (true, 't') => '\t',
            (true, 'n') => '\n',
            (true, 'r') => '\r',
            (true, 'f') => '\u{c}',
            _ => next,
        };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

/// The options of `Module required name="value" name='value' name=value;`.
fn parse_jaas_options(jaas: &str) -> Vec<(String, String)> {
    let (mut found, mut rest) = (Vec::new(), jaas);
    while let Some((before, after)) = rest.split_once('=') {
        let name = before.split_whitespace().next_back().unwrap_or_default();
        let after = after.trim_start();
        let mut chars = after.chars();
        let value = if after.starts_with(['"', '\'']) {
            let mark = chars.next();
            take_unescaped_until(&mut chars, |c| Some(c) == mark)
        } else {
            take_unescaped_until(&mut chars, |c| c == ';' || c.is_whitespace())
        };
        if !name.contains('.') {
            found.push((name.to_owned(), value));
        }
        rest = chars.as_str();
    }
    found
}

/// Takes text up to and with its end. A backslash keeps the next character as it is.
fn take_unescaped_until(chars: &mut std::str::Chars<'_>, is_end: impl Fn(char) -> bool) -> String {
    let mut text = String::new();
    while let Some(c) = chars.next().filter(|c| !is_end(*c)) {
        text.extend(if c == '\\' { chars.next() } else { Some(c) });
    }
    text
}

#[cfg(test)]
mod tests {
    use chronik_types::listener::SecurityProtocol;

    use super::*;

    fn read(text: &str) -> (Credentials, Option<String>) {
        let mut settings = Credentials::default();
        let password = apply_properties(text, &mut settings).unwrap().password;
        (settings, password.map(|one| one.expose().to_owned()))
    }

    #[test]
    fn java_and_librdkafka_name_the_same_oauth_client() {
        let java = r#"
            # A comment does not go on. \
            security.protocol = SASL_SSL
            sasl.mechanism=OAUTHBEARER
            sasl.oauthbearer.token.endpoint.url=https\://login.test/token
            sasl.jaas.config=org.example.OAuthBearerLoginModule required \
                clientId='mirror' scope=kafka clientSecret="a= b;'c" \
                extension_identityPoolId='pool-1' extension_logicalCluster='lkc-1';
            session.timeout.ms=45000"#;
        let librdkafka = "security.protocol=sasl_ssl\nsasl.mechanisms=OAUTHBEARER\n\
            sasl.oauthbearer.token.endpoint.url=https://login.test/token\n\
            sasl.oauthbearer.client.id=mirror\nsasl.oauthbearer.client.secret=a= b;'c\n\
            sasl.oauthbearer.scope=kafka\n\
            sasl.oauthbearer.extensions=identityPoolId=pool-1,logicalCluster=lkc-1";
        let expected = Credentials {
            protocol: Some(SecurityProtocol::SaslSsl),
            sasl_mechanism: SourceSaslMechanism::OauthBearer,
            username: Some("mirror".into()),
            oauth_token_url: Some("https://login.test/token".into()),
            oauth_scope: Some("kafka".into()),
            oauth_extensions: vec![
                "identityPoolId=pool-1".into(),
                "logicalCluster=lkc-1".into(),
            ],
            ..Credentials::default()
        };
        for text in [java, librdkafka] {
            assert_eq!(read(text), (expected.clone(), Some("a= b;'c".to_owned())));
        }
    }

    #[test]
    fn both_forms_of_aws_iam_are_recognized() {
        for form in [
            "sasl.mechanism=AWS_MSK_IAM",
            "sasl.mechanism=OAUTHBEARER\nsasl.login.callback.handler.class=software.amazon.msk.auth.Handler",
        ] {
            let role = "sasl.jaas.config=Module required awsRoleArn=\"arn:aws:iam::1:role/r\" \
                        awsRoleExternalId=shop-7 awsRoleSessionName='copier';";
            let settings = read(&format!("{form}\n{role}")).0;
            assert_eq!(settings.sasl_mechanism, SourceSaslMechanism::AwsMskIam);
            assert_eq!(settings.aws_role_arn.unwrap(), "arn:aws:iam::1:role/r");
            assert_eq!(settings.aws_role_external_id.unwrap(), "shop-7");
            assert_eq!(settings.aws_role_session_name.unwrap(), "copier");
        }
    }

    #[test]
    fn a_password_is_read_as_its_own_client_reads_it() {
        for (text, password) in [
            (
                r#"sasl.jaas.config=M required\npassword\="gr\u00FCn\uD83D\uDE00";"#,
                "grün😀",
            ),
            (r#"sasl.jaas.config M required password="a\\\\b";"#, r"a\b"),
            (r"sasl.password=a\b\n", r"a\b\n"),
            ("# old\rsasl.password = =a\rother=b", "=a"),
        ] {
            assert_eq!(read(text).1.as_deref(), Some(password), "{text}");
        }
    }

    #[test]
    fn lines_that_cannot_work_are_refused_by_name() {
        let placeholder = "sasl.jaas.config=M required password='${file:/secret:password}';";
        for (text, start) in [
            (
                "sasl.mechanism=GSSAPI".to_owned(),
                "sasl.mechanism is not supported",
            ),
            (
                format!("config.providers=env, file\n{placeholder}"),
                "sasl.jaas.config has a placeholder of config.providers",
            ),
        ] {
            let error = apply_properties(&text, &mut Credentials::default())
                .err()
                .unwrap();
            assert!(
                error.starts_with(start) && !error.contains("/secret"),
                "{error}"
            );
        }
        assert_eq!(read(placeholder).1.unwrap(), "${file:/secret:password}");
        let unused = "config.providers=env\nssl.truststore.password=${env:P}\nsasl.kerberos.service.name=${env:N}";
        assert_eq!(read(unused).1, None);
    }

    #[test]
    fn only_lines_about_the_login_that_have_no_effect_are_listed() {
        let text = "security.protocol=SSL\nssl.truststore.type=pem\nssl.truststore.location=/ca.crt\nacks=all\n\
                    ssl.endpoint.identification.algorithm=\nsasl.login.callback.handler.class=com.example.Handler";
        let extras = apply_properties(text, &mut Credentials::default()).unwrap();
        assert_eq!(
            extras.unapplied_keys,
            [
                "sasl.login.callback.handler.class",
                "ssl.endpoint.identification.algorithm"
            ]
        );
    }

    #[test]
    fn certificates_that_others_override_are_listed() {
        let text = "ssl.ca.pem=text\nssl.ca.location=/ca.crt\nssl.keystore.location=/pair.pem\nssl.key.pem=text";
        let mut settings = Credentials {
            key_file: Some("/own.key".into()),
            ..Credentials::default()
        };
        let extras = apply_properties(text, &mut settings).unwrap();
        assert_eq!(extras.unapplied_keys, ["ssl.ca.location", "ssl.key.pem"]);
        assert!(extras.cas.is_some() && extras.key.is_none());
        assert_eq!(
            [settings.ca_file, settings.cert_file, settings.key_file],
            [None, Some("/pair.pem".into()), Some("/own.key".into())]
        );
    }
}
