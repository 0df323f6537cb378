//! Real client libraries log in with each mechanism that they have. All share one cluster. Each has a user and a topic
//! of its own name and rights on nothing else, so a record that comes back shows that the principal was right.

mod programs;

use std::time::Duration;

use chronik_tests::certificates::CertificateAndKey;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::login::Login;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{node, run_ok};
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::{Value, json};

use programs::{Client, Library, Proof};

const DEADLINE: Duration = Duration::from_secs(120);
const GATEWAY: &str = "gateway-1";
const ISSUER: &str = "https://issuer.invalid";
const AUDIENCE: &str = "chronik";
const WITH_PASSWORD: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
const OAUTHBEARER: &str = "OAUTHBEARER";
const SESSION_MS: u32 = 5000;

struct Setup {
    jvm: KafkaTools,
    cluster: Cluster,
    /// The output of `tokens.js`.
    tokens: Value,
    /// Addresses of the listeners.
    sasl: String,
    mutual: String,
    misnamed: String,
    /// This listener advertises a host name.
    named: String,
}

#[test]
fn client_libraries_log_in_with_each_mechanism_that_they_have() {
    let mut setup = Setup::start();
    for library in Library::ALL {
        setup.writes_and_reads(library);
        setup.reports_why_it_fails(library);
    }
    setup.kafkajs_bootstraps_with_an_advertised_address();
    setup.cluster.restart_with_config(GATEWAY, |text| {
        let table = "[security]\n";
        text.replace(
            table,
            &format!("{table}connections-max-reauth-ms = {SESSION_MS}\n"),
        )
    });
    setup.all_reauthenticate("SCRAM-SHA-256");
    setup.all_reauthenticate(OAUTHBEARER);
    setup.cluster.assert_sound();
    setup.cluster.stop();
}

impl Setup {
    fn start() -> Self {
        // Two brokers, so that clients log in at more than one broker's address.
        let options = Options {
            brokers: 2,
            ..Options::secure()
        };
        let mut cluster = Cluster::start_with("libraries", options);
        let names = Library::ALL.map(Library::name);
        for name in names {
            if name == Library::Kafkajs.name() {
                let topic = json!({"name": name, "assignments": [[1], [2]]});
                cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
            } else {
                cluster.rest().create_topic(name, 1, 1, json!({}));
            }
            cluster.create_user(name, None);
            cluster.add_acl(&format!(
                "--user {name} --producer --consumer --topic {name} --group *"
            ));
        }
        let tokens = run_ok(
            node("tokens.js", &[ISSUER, AUDIENCE]).args(names),
            "",
            DEADLINE,
        );
        let tokens: Value = serde_json::from_str(&tokens).expect("the script prints JSON");
        let jwks = cluster.file("jwks.json");
        std::fs::write(&jwks, tokens["jwks"].to_string()).expect("the folder is writable");

        let ca = cluster.ca_file().display().to_string();
        let authority = cluster.authority();
        // The pair of `chronik dev` names both 127.0.0.1 and localhost.
        let local = CertificateAndKey {
            cert_file: authority.folder.join("clients.crt"),
            key_file: authority.folder.join("clients.key"),
        };
        let foreign = authority.listener("misnamed", "other.invalid");
        let mut listen = |name: &str, pair: &CertificateAndKey, settings: &str| {
            cluster.add_listener(GATEWAY, name, &(pair.toml() + settings))
        };
        let mechanisms = [&WITH_PASSWORD[..], &[OAUTHBEARER]].concat();
        let with_sasl = format!("protocol = 'SASL_SSL'\nsasl-mechanisms = {mechanisms:?}");
        let with_certificates = format!(
            "protocol = 'SSL'\nclient-auth = 'required'\nclient-ca-file = '{ca}'\n\
             principal-rules = 'RULE:^CN=(.*)$/$1/'"
        );
        let sasl = listen("sasl", &local, &with_sasl);
        let mutual = listen("mutual", &local, &with_certificates);
        let misnamed = listen("misnamed", &foreign, &with_sasl);
        let named = listen("named", &local, &with_sasl).replace("127.0.0.1", "localhost");
        cluster.edit_config(GATEWAY, |text| {
            let list = text.lines().find(|line| line.starts_with("listeners = "));
            let list = list.expect("the gateway has listeners");
            let list = list.replace("\"named://127.0.0.1", "\"named://localhost");
            let text = text.replace("\"named://127.0.0.1:{", "\"named://localhost:{");
            format!("advertised-{list}\n{text}")
        });
        cluster.restart_with_config(GATEWAY, |text| {
            let jwks = jwks.display();
            format!("{text}\n[oauth]\njwks-file = '{jwks}'\nissuer = '{ISSUER}'\naudience = '{AUDIENCE}'\n")
        });
        Self {
            jvm: KafkaTools::start(&cluster),
            cluster,
            tokens,
            sasl,
            mutual,
            misnamed,
            named,
        }
    }

    fn writes_and_reads(&self, library: Library) {
        let mechanisms = WITH_PASSWORD
            .into_iter()
            .chain(library.has_tokens().then_some(OAUTHBEARER));
        let logins =
            mechanisms.map(|name| (name, &self.sasl, Proof::Sasl(self.login(library, name))));
        let certificate = Proof::Certificate(self.cluster.authority().client(library.name()));
        for (name, address, proof) in logins.chain([("a certificate", &self.mutual, certificate)]) {
            let line = format!("{library:?} with {name}\n");
            let finished = self.client(library, address, proof).echo(&self.jvm, &line);
            assert_eq!(finished.output_of_success(&line), line);
        }
    }

    /// It bootstraps at a name, at an IP address, and at the address of one of the brokers.
    fn kafkajs_bootstraps_with_an_advertised_address(&self) {
        let library = Library::Kafkajs;
        let kafka = self.cluster.kafka();
        for address in [&self.named, &kafka[0], &kafka[1]] {
            let client = self.client(library, address, Proof::Sasl(self.login(library, "PLAIN")));
            // It writes to the partitions in turn, so each broker gets one record.
            let lines = format!("first through {address}\nsecond through {address}\n");
            let finished = client.echo(&self.jvm, &lines);
            assert_eq!(finished.output_of_success(address), lines);
        }
    }

    fn reports_why_it_fails(&self, library: Library) {
        let fails = |address: &str, login: Login, expected: &str| {
            let what = format!("{library:?} with {}", login.mechanism);
            let error = self
                .client(library, address, Proof::Sasl(login))
                .error(&self.jvm, expected);
            assert!(
                error.contains(expected),
                "{what}: no {expected:?} in {error}"
            );
        };
        for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
            // After a handshake of version 0, the protocol has no way to send an error.
            let expected = if library == Library::SaramaV0 {
                "EOF"
            } else {
                "Invalid username or password"
            };
            fails(
                &self.sasl,
                self.login(library, mechanism).with_password("wrong"),
                expected,
            );
        }
        fails(
            &self.misnamed,
            self.login(library, "PLAIN"),
            library.wrong_host_error(),
        );
    }

    /// The clients write and read until each has logged in again on an open connection, and then once more.
    fn all_reauthenticate(&self, mechanism: &str) {
        let libraries = Library::ALL.into_iter().filter(|one| one.reauthenticates());
        let start = |library| {
            let proof = Proof::Sasl(self.login(library, mechanism));
            self.client(library, &self.sasl, proof).start()
        };
        let mut programs: Vec<InteractiveProcess> = libraries.clone().map(start).collect();
        let reason = format!("{mechanism}: re-authentication");
        let mut round = 0;
        wait_quietly_for(&reason, DEADLINE, || {
            let audited = self.cluster.audit_log(GATEWAY);
            round += 1;
            let value = format!("{mechanism} {round}");
            for program in &mut programs {
                program.write_input(&format!("{value}\n"));
            }
            for program in &programs {
                program.wait_for_line(&value, DEADLINE, |line| (line == value).then_some(()));
            }
            libraries.clone().try_for_each(|library| {
                let principal = format!("User:{}", library.name());
                let is_renewal =
                    |line: &Value| line["principal"] == principal && line["reason"] == reason;
                holds(
                    audited.iter().any(is_renewal),
                    format!("none of {library:?}"),
                )
            })
        });
    }

    fn login(&self, library: Library, mechanism: &str) -> Login {
        let login = Login::new(library.name(), &self.cluster.ca_file()).with_mechanism(mechanism);
        if mechanism != OAUTHBEARER {
            return login;
        }
        let algorithm = if library == Library::FranzGo {
            "ES256"
        } else {
            "RS256"
        };
        let token = self.tokens[algorithm][library.name()].as_str();
        login.with_password(token.expect("each user has a token"))
    }

    fn client(&self, library: Library, address: &str, proof: Proof) -> Client<'_> {
        Client {
            cluster: &self.cluster,
            library,
            address: address.to_owned(),
            proof,
        }
    }
}
