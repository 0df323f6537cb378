//! Builds the images from scratch, starts Chronik from each compose file, and uses it from the host.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use chronik_tests::figures::report;
use chronik_tests::ledger::{RunningProducer, verify, verify_as};
use chronik_tests::login::Login;
use chronik_tests::permit::ClusterPermit;
use chronik_tests::process::OwnChild;
use chronik_tests::rest::Rest;
use chronik_tests::tools::{kafka_topics, kcat, run, run_ok, words};
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::{program, project_root};

const DEADLINE: Duration = Duration::from_secs(180);
const BUILD_DEADLINE: Duration = Duration::from_secs(1800);
const SERVICES: [&str; 8] = [
    "controller-1",
    "controller-2",
    "controller-3",
    "broker-1",
    "broker-2",
    "broker-3",
    "gateway-1",
    "gateway-2",
];
/// As published by deploy/compose.yaml.
const BOOTSTRAP: &str = "127.0.0.1:9092,127.0.0.1:9095";
const REST: &str = "127.0.0.1:8080";

/// A separate Docker engine, with its data and its socket in one temporary folder.
struct Engine {
    daemon: OwnChild,
    folder: tempfile::TempDir,
    compose_file: PathBuf,
}

impl Engine {
    fn start(compose_file: PathBuf) -> Self {
        // The services refuse volumes on a tmpfs, which /tmp often is.
        let folder = tempfile::tempdir_in("/var/tmp").expect("/var/tmp is writable");
        let path = |name: &str| folder.path().join(name);
        let log = std::fs::File::create(path("dockerd.log")).expect("the folder is writable");
        let errors = log.try_clone().expect("a file can be shared");
        let mut command = Command::new("dockerd");
        command
            .arg("--data-root")
            .arg(path("data"))
            .arg("--exec-root")
            .arg(path("exec"))
            .arg("--pidfile")
            .arg(path("dockerd.pid"))
            .arg("-H")
            .arg(format!("unix://{}", path("socket").display()))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors);
        let engine = Self {
            daemon: OwnChild::spawn(&mut command),
            folder,
            compose_file,
        };
        wait_for("dockerd to answer", DEADLINE, || {
            let finished = run(engine.docker(&["info"]).stdin(Stdio::null()), "", DEADLINE);
            holds(finished.success, engine.log_end())
        });
        engine
    }

    fn log_end(&self) -> String {
        let text = std::fs::read_to_string(self.folder.path().join("dockerd.log"));
        let text = text.unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }

    fn with_engine(&self, command: &mut Command) {
        command
            .env(
                "DOCKER_HOST",
                format!("unix://{}", self.folder.path().join("socket").display()),
            )
            .env("CHRONIK_TAG", "test");
    }

    fn docker(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker");
        self.with_engine(command.args(arguments));
        command
    }

    fn compose(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("docker-compose");
        command
            .arg("-f")
            .arg(&self.compose_file)
            .args(["-p", "chronik-test"])
            .args(arguments);
        self.with_engine(&mut command);
        command
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = run(&mut self.compose(&["logs", "--tail", "15"]), "", DEADLINE);
            eprintln!("{}{}", logs.stdout, logs.stderr);
        }
        let _ = self.compose(&["down", "-v", "--timeout", "5"]).output();
        // dockerd also ends the containerd that it started.
        self.daemon.terminate();
        self.daemon.wait("dockerd", DEADLINE);
    }
}

fn build_images(engine: &Engine) {
    let mut command = Command::new(project_root().join("deploy/build-images.sh"));
    command.arg("test").current_dir(project_root());
    engine.with_engine(&mut command);
    run_ok(&mut command, "", BUILD_DEADLINE);
    // Each role by its own image, and all of them by the one that the others are made of.
    for (image, role) in [
        ("chronik", "controller"),
        ("chronik", "broker"),
        ("chronik", "gateway"),
        ("chronik-controller", ""),
        ("chronik-broker", ""),
        ("chronik-gateway", ""),
        ("chronik-iceberg", ""),
    ] {
        let image = format!("{image}:test");
        let inspect = |format: &str| {
            let mut command = engine.docker(&["image", "inspect", "--format", format, &image]);
            run_ok(&mut command, "", DEADLINE).trim().to_owned()
        };
        let user = inspect("{{.Config.User}}");
        assert!(
            !user.is_empty() && user != "root" && !user.starts_with("0"),
            "{image}: user {user:?}"
        );
        let mut ask = engine.docker(&["run", "--rm", "--read-only", "--network", "none", &image]);
        if !role.is_empty() {
            ask.arg(role);
        }
        let said = run_ok(ask.arg("--version"), "", DEADLINE);
        assert!(said.starts_with("chronik-"), "{image} {role}: {said}");
    }
}

fn wait_until_complete(rest: &Rest) {
    wait_for("all brokers and gateways to register", DEADLINE, || {
        let cluster = rest.get("/v1/cluster")?;
        let complete = cluster["broker_count"] == 3
            && cluster["fenced_broker_count"] == 0
            && cluster["gateway_count"] == 2;
        holds(complete, &cluster)
    });
}

#[test]
fn the_compose_file_serves_clients_on_the_host_while_a_broker_is_stopped() {
    let _permit = ClusterPermit::alone();
    let engine = Engine::start(project_root().join("deploy/compose.yaml"));
    build_images(&engine);
    let mut up = vec!["up", "-d"];
    up.extend(SERVICES);
    run_ok(&mut engine.compose(&up), "", DEADLINE);
    let rest = Rest::new(vec![REST.to_owned()]);
    wait_until_complete(&rest);

    run_ok(
        &mut engine.compose(&["kill", "-s", "SIGHUP", "gateway-1"]),
        "",
        DEADLINE,
    );
    wait_for("gateway 1 to reload its log filter", DEADLINE, || {
        let log = run_ok(&mut engine.compose(&["logs", "gateway-1"]), "", DEADLINE);
        holds(log.contains("reloaded the log filter"), "not yet")
    });

    // From the host: through gateway 1, then through gateway 2.
    run_ok(
        &mut kcat(&["-P", "-b", "127.0.0.1:9092", "-t", "hello"]),
        "hello\n",
        DEADLINE,
    );
    let mut read = kcat(&["-C", "-q", "-e", "-b", "127.0.0.1:9095", "-t", "hello"]);
    assert_eq!(run_ok(&mut read, "", DEADLINE), "hello\n");
    let listed = run_ok(&mut kcat(&["-L", "-b", "127.0.0.1:9095"]), "", DEADLINE);
    assert!(listed.contains("broker 3 at 127.0.0.1:9097"), "{listed}");

    let create = [
        "--create",
        "--topic",
        "load",
        "--partitions",
        "6",
        "--replication-factor",
        "3",
    ];
    run_ok(&mut kafka_topics(BOOTSTRAP, &create), "", DEADLINE);
    rest.wait_until_healthy("load", DEADLINE);
    let folder: PathBuf = engine.folder.path().to_owned();
    let arguments = [
        "-partitions",
        "6",
        "-records",
        "300000",
        "-rate",
        "15000",
        "-timeout",
        "170s",
    ];
    let producer = RunningProducer::start_at(BOOTSTRAP, &folder, "load", &arguments);
    producer.wait_until_acked(50_000, DEADLINE);
    run_ok(&mut engine.compose(&["stop", "broker-2"]), "", DEADLINE);
    producer.wait_until_acked(150_000, DEADLINE);
    run_ok(&mut engine.compose(&["start", "broker-2"]), "", DEADLINE);
    producer.wait_until_acked(200_000, DEADLINE);
    run_ok(
        &mut engine.compose(&["kill", "-s", "SIGKILL", "broker-3"]),
        "",
        DEADLINE,
    );
    run_ok(&mut engine.compose(&["start", "broker-3"]), "", DEADLINE);
    let produced = producer.finish(DEADLINE);
    produced.assert_all_acked(300_000);
    let verdict = verify(BOOTSTRAP, "load", &produced.ledger);
    report(&format!(
        "containers, one broker stopped, one killed: {verdict}"
    ));
    rest.wait_until_healthy("load", DEADLINE);
    run_ok(
        &mut engine.compose(&["stop", "--timeout", "30"]),
        "",
        DEADLINE,
    );
}

#[test]
fn the_secured_compose_file_serves_clients_through_a_renewal_and_a_broker_restart() {
    let _permit = ClusterPermit::alone();
    // A copy, so that no secret is written into the tree.
    let folder = tempfile::tempdir().unwrap();
    for entry in std::fs::read_dir(project_root().join("deploy/secure"))
        .unwrap()
        .flatten()
    {
        if entry.path().is_file() {
            std::fs::copy(entry.path(), folder.path().join(entry.file_name())).unwrap();
        }
    }
    let engine = Engine::start(folder.path().join("compose.yaml"));
    build_images(&engine);
    let mut make_secrets = Command::new(folder.path().join("make-secrets.sh"));
    engine.with_engine(&mut make_secrets);
    run_ok(&mut make_secrets, "", DEADLINE);
    run_ok(engine.compose(&["up", "-d"]).args(SERVICES), "", DEADLINE);

    let secrets = folder.path().join("secrets");
    let password = std::fs::read_to_string(secrets.join("admin.password")).unwrap();
    let admin = Login::new("admin", &secrets.join("ca.crt")).with_password(password.trim());
    let rest = Rest::new(vec![REST.to_owned()]).as_user(&admin);
    wait_until_complete(&rest);
    let tool = |mut command: Command, line: &str| {
        run_ok(
            command.args(words(line)).current_dir(&secrets),
            "",
            DEADLINE,
        )
    };
    tool(
        kafka_topics(BOOTSTRAP, &[]),
        "--command-config client.properties --create --topic load --partitions 6",
    );
    rest.wait_until_healthy("load", DEADLINE);
    assert!(tool(kcat(&[]), "-F kcat.conf -L").contains("3 brokers"));
    let status = tool(
        program("chronik"),
        "cluster security --profile profile.toml",
    );
    assert!(status.contains("nothing is open"), "{status}");

    let arguments = words("-rate 2000 -until-told -timeout 10m");
    let producer =
        RunningProducer::start_as(Some(&admin), BOOTSTRAP, folder.path(), "load", &arguments);
    run_ok(&mut make_secrets, "", DEADLINE);
    wait_for("gateway 2 to reload its certificate", DEADLINE, || {
        let log = run_ok(&mut engine.compose(&["logs", "gateway-2"]), "", DEADLINE);
        holds(log.contains("reloaded the TLS files"), "not yet")
    });
    run_ok(&mut engine.compose(&["restart", "broker-2"]), "", DEADLINE);
    producer.wait_until_acked_more(10_000, DEADLINE);
    let produced = producer.finish(DEADLINE);
    produced.assert_at_least_acked(10_000);
    verify_as(Some(&admin), BOOTSTRAP, "load", &produced.ledger);
    rest.wait_until_healthy("load", DEADLINE);
}
