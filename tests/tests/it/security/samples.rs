//! The security settings in `deploy/` are accepted, with certificates of `chronik certs`.

use std::fs;
use std::time::Duration;

use chronik_tests::certificates::Authority;
use chronik_tests::tools::run;
use chronik_tests::{program, project_root};

const DEADLINE: Duration = Duration::from_secs(60);

fn sample(name: &str) -> String {
    fs::read_to_string(project_root().join(format!("deploy/{name}.toml"))).expect(name)
}

/// Moves the files that `config` names to a temporary folder. `pair` is the name of the service's certificate.
fn assert_accepted(role: &str, pair: &str, config: &str, flags: &[&str]) {
    let temporary = tempfile::tempdir().expect("the temporary folder is writable");
    let folder = temporary.path();
    let authority = Authority::create(folder);
    let hosts = format!("{role},{role}-1,{role}-2,127.0.0.1");
    authority.issue("service", pair, &["--role", role, "--host", &hosts]);
    authority.listener("clients", "kafka.example.org");
    let mut config = config.to_owned();
    for path in [
        "/data",
        "/secrets",
        "/etc/chronik",
        &format!("/var/lib/chronik/{role}"),
    ] {
        config = config.replace(&format!("\"{path}"), &format!("\"{}", folder.display()));
    }
    for (name, text) in [
        ("admin.password", "one password"),
        ("metrics.password", "another password"),
        ("config.toml", &config),
    ] {
        fs::write(folder.join(name), text).expect("the folder is writable");
    }
    let mut command = program("chronik");
    command
        .current_dir(folder)
        .args([role, "--config", "config.toml", "--check-config"]);
    let checked = run(command.args(flags), "", DEADLINE);
    assert!(
        checked.success && config.contains("\n[service-tls]"),
        "{checked:?}\n{config}"
    );
}

fn uncommented(line: &str) -> &str {
    let is_setting = |rest: &&str| rest.starts_with('[') || rest.contains(" = ");
    line.strip_prefix("# ").filter(is_setting).unwrap_or(line)
}

#[test]
fn the_commented_settings_of_the_samples_are_accepted() {
    for role in ["controller", "broker", "gateway"] {
        let mut text = sample(&format!("config/{role}"));
        for address in [
            "0.0.0.0:909",
            "kafka.example.org:909",
            "kafka.example.org:{",
        ] {
            text = text.replace(address, &format!("clients://{address}"));
        }
        let lines = text
            .lines()
            .filter(|line| !line.contains("bucket") && !line.contains("otlp"));
        let lines: Vec<&str> = lines.map(uncommented).collect();
        assert_accepted(role, &format!("{role}-1"), &lines.join("\n"), &[]);
    }
}

#[test]
fn the_settings_of_the_secured_compose_file_are_accepted() {
    assert_accepted(
        "controller",
        "tls",
        &sample("secure/controller"),
        &["--controller-id", "1"],
    );
    let broker = format!(
        "rpc-advertised = 'broker-1:7101'\n{}",
        sample("secure/broker")
    );
    assert_accepted("broker", "tls", &broker, &["--broker-id", "1"]);
    for name in ["secure/gateway-1", "secure/gateway-2"] {
        assert_accepted("gateway", "tls", &sample(name), &[]);
    }
}
