//! Settings of the services: environment variables that a platform adds, errors that `--check-config` finds, what
//! SIGHUP reloads, and that binaries, images and sample files use the same ports.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::{Output, Stdio};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::process::{ALLOW_VOLATILE_DATA, OwnChild};
use chronik_tests::rest::Rest;
use chronik_tests::tools::run;
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::{program, project_root};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_secs(60);
const SERVICES: [&str; 3] = ["controller", "broker", "gateway"];

/// What Kubernetes sets in every pod for a Service named `chronik-<service>`.
fn kubernetes(service: &str) -> Vec<(String, String)> {
    let prefix = format!("CHRONIK_{}", service.to_uppercase());
    let variable = |(name, value): (&str, &str)| (format!("{prefix}_{name}"), value.to_owned());
    [
        ("SERVICE_HOST", "10.96.0.11"),
        ("SERVICE_PORT", "7101"),
        ("SERVICE_PORT_HTTP", "9645"),
        ("PORT", "tcp://10.96.0.11:7101"),
        ("PORT_7101_TCP", "tcp://10.96.0.11:7101"),
        ("PORT_7101_TCP_PROTO", "tcp"),
        ("PORT_7101_TCP_PORT", "7101"),
        ("PORT_7101_TCP_ADDR", "10.96.0.11"),
    ]
    .map(variable)
    .to_vec()
}

fn check_config(service: &str, config: &str, environment: &[(String, String)]) -> Output {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let file = folder.path().join("config.toml");
    std::fs::write(&file, config).expect("the folder is writable");
    program(&format!("chronik-{service}"))
        .arg("--config")
        .arg(&file)
        .arg("--check-config")
        .envs(environment.iter().cloned())
        .output()
        .expect("the binary runs")
}

fn sample(service: &str) -> String {
    let sample = project_root().join(format!("deploy/config/{service}.toml"));
    std::fs::read_to_string(sample).expect("the sample is there")
}

#[test]
fn a_cluster_runs_beside_kubernetes_services_of_the_same_names() {
    // A string that looks like a number: the level INFO.
    let filter = ("CHRONIK_BROKER_TELEMETRY__LOG_FILTER", "3");
    let filter = (filter.0.to_owned(), filter.1.to_owned());
    let injected = SERVICES.iter().flat_map(|service| kubernetes(service));
    let options = Options {
        environment: injected.chain([filter]).collect(),
        ..Options::smallest()
    };
    let mut cluster = Cluster::start_with("kubernetes", options);
    cluster.assert_sound();
    cluster.stop();
}

#[test]
fn valid_configurations_are_accepted() {
    for service in SERVICES {
        let output = check_config(service, &sample(service), &kubernetes(service));
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert_eq!(
            said,
            format!("chronik-{service}: the configuration is good\n")
        );
    }
}

#[test]
fn configurations_that_cannot_work_are_rejected() {
    let replaced = |service: &str, from: &str, to: &str| {
        let config = sample(service);
        assert!(config.contains(from), "{service}.toml has no {from}");
        config.replace(from, to)
    };
    let controllers = r#"["controller-1:7001", "controller-2:7001", "controller-3:7001"]"#;
    let in_one = r#"["controller-1:7001,controller-2:7001"]"#;
    for (service, from, to, part) in [
        (
            "gateway",
            r#"listeners = ["0.0.0.0:9092""#,
            r#"listeners = ["PLAINTEXT://0.0.0.0:9092""#,
            "write '0.0.0.0:9092' without PLAINTEXT://",
        ),
        ("gateway", controllers, in_one, "several addresses"),
        ("broker", controllers, in_one, "several addresses"),
        (
            "gateway",
            "kafka.example.org:9092",
            "0.0.0.0:9092",
            "advertised-listeners",
        ),
        ("broker", "broker-1:7101", "0.0.0.0:7101", "rpc-advertised"),
        (
            "controller",
            "controller-2:7001",
            "0.0.0.0:7001",
            "'0.0.0.0:7001'",
        ),
        ("broker", "info", "warning", "'warning' is not a level"),
        (
            "controller",
            "info,openraft=warn",
            "warning",
            "'warning' is not a level",
        ),
        (
            "gateway",
            "info,openraft=warn",
            "chronik-gateway=debug",
            "'chronik-gateway'",
        ),
        ("broker", "0.0.0.0:9645", "0.0.0.0:7101", "same port"),
        (
            "broker",
            "broker-id = 1",
            "broker-id = \"one\"",
            "broker-id must be a whole number",
        ),
    ] {
        let output = check_config(service, &replaced(service, from, to), &[]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{to}: {output:?}");
        assert!(said.starts_with(&format!("chronik-{service}: ")), "{said}");
        assert!(said.contains(part), "{to}: {said}");
    }
}

#[test]
fn oversized_and_unprintable_settings_get_a_short_error() {
    let key = ["a"; 70].join(".");
    let nested = format!(
        "x = {}1{}",
        format!("{{{key} = ").repeat(70),
        "}".repeat(70)
    );
    let rack = |bytes| format!("rack = \"{}\"", "r".repeat(bytes));
    let mut cases = vec![
        (
            "broker",
            rack(256),
            "rack has 256 bytes; it may have at most 255",
        ),
        ("broker", rack(20 << 20), "larger than 1 MiB"),
        ("broker", rack(100_000) + "\u{1b}", "line 1"),
        (
            "broker",
            r#"rack = "a\n2  active""#.into(),
            r"rack has the control character '\n'",
        ),
        (
            "gateway",
            r#"rack = "a\r""#.into(),
            "rack has the control character",
        ),
        (
            "gateway",
            r#"gateway-id = "\u001b[2J""#.into(),
            "gateway-id has the control character",
        ),
        (
            "broker",
            r#"broker-id = "1""#.into(),
            "not the text '1'; remove the quotes",
        ),
        ("broker", "broker-id = 1.0".into(), "not 1.0"),
        (
            "broker",
            "broker-id =\u{a0}1".into(),
            "invisible character U+00A0",
        ),
        (
            "broker",
            "# id\rbroker-id = 1\r".into(),
            "ends with CR alone",
        ),
    ];
    for service in SERVICES {
        cases.push((
            service,
            nested.clone(),
            "line 1 is nested more than 8 levels",
        ));
        cases.push((service, "data-dir = ''".into(), "data-dir is empty"));
        cases.push((service, "worker-threads = 1000000".into(), "at most 1024"));
    }
    let check = |output: Output, part: &str| {
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.len() < 4_000, "{part}: {} bytes", said.len());
        assert_eq!(output.status.code(), Some(64), "{part}: {said}");
        assert!(
            said.contains(part) && !said.contains('\u{1b}'),
            "{part}: {said}"
        );
    };
    for (service, config, part) in cases {
        check(check_config(service, &config, &[]), part);
    }
    let deep = ("CHRONIK_BROKER_RACK".to_owned(), "[".repeat(100_000));
    check(check_config("broker", "", &[deep]), "256 brackets");
}

#[test]
fn a_setting_without_effect_does_not_limit_another() {
    let lease = "CHRONIK_BROKER_REPLICATION__ELECTION_TIMEOUT_MAX_MS".to_owned();
    let output = check_config("broker", &sample("broker"), &[(lease, "1200".to_owned())]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn a_file_in_another_encoding_is_refused_with_what_to_do() {
    let utf16: Vec<u8> = "\u{FEFF}broker-id = 1\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let file = folder.path().join("broker.toml");
    std::fs::write(&file, utf16).expect("the folder is writable");
    let output = program("chronik-broker")
        .arg("--config")
        .arg(&file)
        .output()
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(64), "{output:?}");
    assert!(
        said.contains("broker.toml") && said.contains("save it as UTF-8"),
        "{said}"
    );
}

#[test]
fn only_new_data_on_a_volatile_file_system_is_refused() {
    let memory = tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable");
    let folder = memory.path().join("data");
    let options =
        Options::smallest().with_setting("CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES", 1 << 20);
    let mut cluster = Cluster::start_with("volatile", options);
    for (service, arguments) in [
        ("broker-1", "broker"),
        ("controller-1", "controller"),
        ("controller-1", "controller restore --from -"),
    ] {
        let mut command = program("chronik");
        command
            .args(arguments.split(' '))
            .env_remove(ALLOW_VOLATILE_DATA);
        command
            .arg("--config")
            .arg(&cluster.service(service).config);
        let finished = run(command.arg("--data-dir").arg(&folder), "", DEADLINE);
        let said = format!("{}{}", finished.stdout, finished.stderr);
        assert!(!finished.success && !folder.exists(), "{arguments}: {said}");
        for part in ["is on tmpfs", ALLOW_VOLATILE_DATA] {
            assert!(said.contains(part), "{arguments}: {said}");
        }
    }
    // The first start creates the folder, and the second needs no permission for it.
    let path = folder.to_str().expect("the path is ASCII");
    for is_allowed in ["true", "false"] {
        cluster.stop_service("broker-1");
        let settings = [
            ("CHRONIK_BROKER_DATA_DIR", path),
            (ALLOW_VOLATILE_DATA, is_allowed),
        ];
        cluster.start_service_with("broker-1", &settings);
        cluster.wait_until_ready("broker-1", DEADLINE);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn sighup_reloads_only_the_log_filter() {
    let mut cluster = Cluster::start_with("sighup", Options::smallest());
    let names: Vec<String> = cluster.services().map(|s| s.name.clone()).collect();
    assert_eq!(names.len(), 3, "{names:?}");
    for name in names {
        let service = cluster.service(&name);
        let config = std::fs::read_to_string(&service.config).expect("it was started with it");
        let with_filter = |filter: &str| {
            let table = format!("[telemetry]\nlog-filter = \"{filter}\"\n");
            let changed = config.replace("[telemetry]\n", &table);
            assert_ne!(changed, config, "{name} has no table telemetry");
            std::fs::write(&service.config, changed).expect("the folder is writable");
            service.process.signal(libc::SIGHUP);
        };
        let until_logged = |part: &str| {
            wait_for(&format!("{name} to log {part:?}"), DEADLINE, || {
                holds(service.process.is_alive(), "it has ended")?;
                holds(cluster.log(&name).contains(part), "not yet")
            });
        };
        with_filter("warning");
        until_logged("the configuration was not reloaded");
        assert!(
            !cluster.log(&name).contains("DEBUG"),
            "{name} logs at DEBUG"
        );
        with_filter("debug");
        until_logged("reloaded the log filter");
        until_logged("DEBUG");
    }
    cluster.assert_sound();
    cluster.stop();
}

#[test]
fn a_service_survives_an_unwritable_log() {
    // Bound but not listening: the service can still use the port, other processes do not get it.
    let held = tokio::net::TcpSocket::new_v4().expect("a socket");
    held.set_reuseaddr(true).expect("an option of sockets");
    let any = "127.0.0.1:0".parse().expect("an address");
    held.bind(any).expect("there are free ports");
    let rest = held.local_addr().expect("it is bound").to_string();
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let full = File::options().write(true).open("/dev/full");
    let mut command = program("chronik-controller");
    command
        .args(["--rpc-listen", "127.0.0.1:0", "--rest-listen", &rest])
        .arg("--data-dir")
        .arg(folder.path())
        .stdin(Stdio::null())
        .stderr(full.expect("every Linux has it"));
    let mut controller = OwnChild::spawn(&mut command);
    // By now it has logged that it has started and that it leads.
    Rest::new(vec![rest]).controller_leader(DEADLINE);
    controller.terminate();
    let status = controller.wait("the controller", DEADLINE);
    assert!(status.success(), "{status}");
}

/// The ports that follow `host` in a text.
fn ports(text: &str, host: &str) -> BTreeSet<u16> {
    let after = text.split(host).skip(1);
    let digits = after.map(|rest| {
        let end = rest.find(|c: char| !c.is_ascii_digit());
        &rest[..end.unwrap_or(rest.len())]
    });
    digits.filter_map(|digits| digits.parse().ok()).collect()
}

#[test]
fn programs_images_and_samples_have_the_same_ports() {
    /// The port of the trace collector, which is another program.
    const OTLP: u16 = 4317;
    /// The gateways' REST port has no default, since it is off until set.
    const CONSOLE: u16 = 8090;
    let read = |path: String| std::fs::read_to_string(project_root().join(path));
    let prometheus = read("deploy/prometheus.yml".to_owned()).expect("it is there");
    for service in SERVICES {
        let help = program(&format!("chronik-{service}"))
            .arg("--help")
            .output()
            .expect("the binary runs");
        let mut defaults = ports(&String::from_utf8_lossy(&help.stdout), "127.0.0.1:");
        defaults.remove(&OTLP);
        assert_eq!(defaults.len(), 2, "{service}: {defaults:?}");

        let image = read(format!("deploy/images/chronik-{service}.json")).expect("it is there");
        let image: Value = serde_json::from_str(&image).expect("it is JSON");
        let exposed = image["ExposedPorts"].as_object().expect("a table").keys();
        let exposed: BTreeSet<u16> = exposed
            .filter_map(|port| port.strip_suffix("/tcp")?.parse().ok())
            .collect();
        assert_eq!(exposed, defaults, "the image of {service}");

        let compose = match service {
            "gateway" => "deploy/compose/gateway-1.toml".to_owned(),
            _ => format!("deploy/compose/{service}.toml"),
        };
        for path in [format!("deploy/config/{service}.toml"), compose] {
            let config = read(path.clone()).expect("it is there");
            let listens = config.lines().filter(|line| line.contains("-listen = "));
            let mut listened: BTreeSet<u16> = listens.flat_map(|l| ports(l, "0.0.0.0:")).collect();
            listened.remove(&CONSOLE);
            assert!(!listened.is_empty(), "{path} listens nowhere");
            assert!(listened.is_subset(&defaults), "{path}: {listened:?}");
        }
        let scraped = ports(&prometheus, &format!("{service}-1:"));
        assert!(!scraped.is_empty(), "{service} is not scraped");
        assert!(scraped.is_subset(&defaults), "{service}: {scraped:?}");
    }
}
