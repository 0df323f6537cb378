//! Starts the echo program of each client library (`tests/clients/README.md`) with the settings of a login.

use std::process::Command;

use chronik_tests::certificates::CertificateAndKey;
use chronik_tests::cluster::Cluster;
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::login::Login;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{
    Finished, cached, franz_go, kafka_tool, kcat, node, python, run, run_ok,
};
use chronik_tests::wait::{holds, within};

use super::{DEADLINE, OAUTHBEARER};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Library {
    FranzGo,
    Sarama,
    /// With version 0 of SaslHandshake.
    SaramaV0,
    Kcat,
    ConfluentKafka,
    KafkaPython,
    Kafkajs,
    Java,
}

/// How a client proves its name.
pub enum Proof {
    Sasl(Login),
    Certificate(CertificateAndKey),
}

pub struct Client<'a> {
    pub cluster: &'a Cluster,
    pub library: Library,
    pub address: String,
    pub proof: Proof,
}

impl Library {
    pub const ALL: [Self; 8] = [
        Self::FranzGo,
        Self::Sarama,
        Self::SaramaV0,
        Self::Kcat,
        Self::ConfluentKafka,
        Self::KafkaPython,
        Self::Kafkajs,
        Self::Java,
    ];

    /// Also the name of its user and its topic.
    pub fn name(self) -> &'static str {
        match self {
            Self::FranzGo => "franz-go",
            Self::Sarama => "sarama",
            Self::SaramaV0 => "sarama-v0",
            Self::Kcat => "kcat",
            Self::ConfluentKafka => "confluent-kafka",
            Self::KafkaPython => "kafka-python",
            Self::Kafkajs => "kafkajs",
            Self::Java => "java",
        }
    }

    /// Debian's kcat can only make unsigned tokens, and Sarama sends tokens only after a handshake of version 1.
    pub fn has_tokens(self) -> bool {
        !matches!(self, Self::Kcat | Self::SaramaV0)
    }

    /// The others never learn the lifetime of their session.
    pub fn reauthenticates(self) -> bool {
        !matches!(self, Self::Kcat | Self::SaramaV0)
    }

    pub fn wrong_host_error(self) -> &'static str {
        match self {
            Self::FranzGo | Self::Sarama | Self::SaramaV0 => "certificate for 127.0.0.1",
            Self::Kcat | Self::ConfluentKafka | Self::KafkaPython => "certificate verify failed",
            Self::Kafkajs => "does not match certificate's altnames",
            Self::Java => "No subject alternative names matching",
        }
    }
}

impl Client<'_> {
    /// Writes one line as a record. The output is the record that was read back.
    pub fn echo(&self, jvm: &KafkaTools, line: &str) -> Finished {
        match self.library {
            Library::Java => jvm.run_with(
                "Echo",
                &[self.library.name(), &self.properties_file()],
                line,
            ),
            Library::Kcat => {
                run_ok(&mut self.kcat(&["-P"]), line, DEADLINE);
                run(&mut self.command(), "", DEADLINE)
            }
            _ => run(&mut self.command(), line, DEADLINE),
        }
    }

    /// The errors of a client that cannot connect. Some retry for long, so it is ended once they contain `awaited`.
    pub fn error(&self, jvm: &KafkaTools, awaited: &str) -> String {
        if self.library == Library::Java {
            return self.echo(jvm, "").stderr;
        }
        let _program = self.start();
        let errors = || std::fs::read_to_string(self.file("log")).unwrap_or_default();
        let _ = within(DEADLINE, || holds(errors().contains(awaited), ""));
        errors()
    }

    pub fn start(&self) -> InteractiveProcess {
        self.write("log", "");
        InteractiveProcess::spawn(
            self.library.name(),
            &mut self.command(),
            self.file("log").as_ref(),
        )
    }

    fn command(&self) -> Command {
        let (name, address) = (self.library.name(), self.address.as_str());
        let sarama = |handshake| {
            let mut command = Command::new(cached("bin/sarama-client"));
            command.args(["echo", handshake, address, name]);
            command
        };
        let mut command = match self.library {
            Library::FranzGo => franz_go("echo", address, &["-topic", name]),
            Library::Sarama => sarama("v1"),
            Library::SaramaV0 => sarama("v0"),
            Library::Kcat => self.kcat(&["-C", "-o", "-1", "-c", "1"]),
            Library::ConfluentKafka | Library::KafkaPython => {
                python("echo.py", &[name, address, name])
            }
            Library::Kafkajs => node("echo.js", &[address, name]),
            Library::Java => kafka_tool(
                "Echo",
                &["--bootstrap-server", address, name, &self.properties_file()],
            ),
        };
        match &self.proof {
            Proof::Sasl(login) => command.envs(login.environment()),
            Proof::Certificate(pair) => command.envs([
                ("CHRONIK_TEST_CA_FILE", &self.cluster.ca_file()),
                ("CHRONIK_TEST_CERT_FILE", &pair.cert_file),
                ("CHRONIK_TEST_KEY_FILE", &pair.key_file),
            ]),
        };
        command
    }

    fn kcat(&self, mode: &[&str]) -> Command {
        let settings = match &self.proof {
            Proof::Sasl(login) => login.librdkafka(),
            Proof::Certificate(pair) => vec![
                ("security.protocol", "SSL".to_owned()),
                (
                    "ssl.ca.location",
                    self.cluster.ca_file().display().to_string(),
                ),
                (
                    "ssl.certificate.location",
                    pair.cert_file.display().to_string(),
                ),
                ("ssl.key.location", pair.key_file.display().to_string()),
            ],
        };
        let mut command = kcat(mode);
        command.args(["-b", &self.address, "-t", self.library.name(), "-m", "60"]);
        command.arg("-Xssl.endpoint.identification.algorithm=https");
        command.args(
            settings
                .iter()
                .map(|(name, value)| format!("-X{name}={value}")),
        );
        command
    }

    fn properties_file(&self) -> String {
        const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLogin";
        let ca = self.cluster.ca_file().display().to_string();
        let trust = format!("ssl.truststore.type=PEM\nssl.truststore.location={ca}\n");
        let settings = match &self.proof {
            Proof::Sasl(login) if login.mechanism == OAUTHBEARER => format!(
                "{trust}security.protocol=SASL_SSL\nsasl.mechanism={OAUTHBEARER}\n\
                 sasl.jaas.config={OAUTH}Module required;\n\
                 sasl.login.callback.handler.class={OAUTH}CallbackHandler\n\
                 sasl.oauthbearer.token.endpoint.url=file:{}\n",
                self.write("token", &login.password)
            ),
            Proof::Sasl(login) => login.properties(),
            Proof::Certificate(pair) => {
                let read = |file| std::fs::read_to_string(file).expect("the pair was issued");
                let both = self.write("pem", &(read(&pair.key_file) + &read(&pair.cert_file)));
                format!(
                    "{trust}security.protocol=SSL\nssl.keystore.type=PEM\nssl.keystore.location={both}\n"
                )
            }
        };
        self.write(
            "properties",
            &format!("bootstrap.servers={}\n{settings}", self.address),
        )
    }

    /// Returns the file's path.
    fn write(&self, extension: &str, text: &str) -> String {
        let file = self.file(extension);
        std::fs::write(&file, text).expect("the folder is writable");
        file
    }

    fn file(&self, extension: &str) -> String {
        let name = format!("{}.{extension}", self.library.name());
        self.cluster.file(&name).display().to_string()
    }
}
