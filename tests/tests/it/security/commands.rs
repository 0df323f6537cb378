//! The commands against a secured cluster: profiles, logins, users, ACLs, and the way back in after a lock-out.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use chronik_fuzz::tokens::{AUDIENCE, ISSUER, Signer, publish};
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::process::OwnChild;
use chronik_tests::program;
use chronik_tests::tools::{Finished, run};
use chronik_tls::{CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity};
use reqwest::Method;

const DEADLINE: Duration = Duration::from_secs(120);
const PASSWORD: &str = "s3cret pässword";

/// Runs commands in this folder, which is also their home. `PASSWORD` is their standard input.
struct Shell(PathBuf);

impl Shell {
    /// As in a shell, the line may start with variables.
    fn run(&self, line: &str) -> Finished {
        let variables = Vec::from_iter(line.split(' ').map_while(|word| word.split_once('=')));
        let mut command = program("chronik");
        command
            .args(line.split(' ').skip(variables.len()))
            .current_dir(&self.0);
        command.env_clear().env("HOME", &self.0).envs(variables);
        let finished = run(&mut command, &format!("{PASSWORD}\r\n"), DEADLINE);
        assert!(
            !format!("{finished:?}").contains("s3cret"),
            "{line}: {finished:?}"
        );
        finished
    }

    fn assert_prints(&self, line: &str, text: &str) {
        let output = self.run(line).output_of_success(line);
        let words = Vec::from_iter(output.split_whitespace());
        assert!(
            words.join(" ").contains(text),
            "{line} must print '{text}': {output}"
        );
    }

    fn assert_fails(&self, line: &str, text: &str) {
        let finished = self.run(line);
        assert!(
            !finished.success && finished.stderr.contains(text),
            "{line} must fail with '{text}': {finished:?}"
        );
    }
}

fn mode(file: &Path) -> u32 {
    file.metadata()
        .expect("the file exists")
        .permissions()
        .mode()
        & 0o777
}

#[test]
fn an_administrator_manages_access_and_gets_back_in_after_a_lock_out() {
    let mut cluster = Cluster::start_with("commands", Options::secure());
    let shell = Shell(cluster.data_dir());
    let address = cluster.rest_addresses()[0].clone();
    shell.assert_prints(
        "user create reader --role read --password-stdin --profile profile.toml",
        "reader read SCRAM",
    );
    log_in_without_a_profile(&shell, &address);
    keep_profiles(&shell, &address);
    shell.assert_prints("profile use profile.toml", &address);
    manage_acls(&shell);
    shell.assert_prints("cluster backup --to metadata.backup", "revision");
    assert_eq!(mode(&shell.0.join("metadata.backup")), 0o600);

    shell.assert_fails("user create billing", "--password-file");
    shell.assert_prints(
        "user set reader --role operate --no-password",
        "reader operate -",
    );
    let create = "user create reader --role read --no-password --if-missing";
    shell.assert_prints(create, "reader operate -");
    shell.assert_prints("user delete reader --yes", "deleted");
    shell.assert_prints(create, "reader read -");
    shell.assert_prints(
        "user set reader --logs-in-with token",
        "reader read - token",
    );
    shell.assert_prints("user set-group-role ops administer", "ops administer");
    shell.assert_prints("user group-roles", "ops administer");
    shell.assert_prints(
        "acl explain --user reader --member-of ops --operation read --topic any",
        "group: ops (role administer)",
    );
    shell.assert_prints("user set-group-role ops none", "has no role");
    shell.assert_prints("user delete reader --yes", "deleted");
    shell.assert_fails("user delete reader --yes", "there is no user 'reader'");
    for line in [
        "user delete admin --yes",
        "user set admin --role read",
        "user set admin --no-password",
    ] {
        shell.assert_fails(line, "last administrator");
    }
    shell.assert_prints("user set admin --password-stdin", "admin administer");
    shell.assert_fails("user list", "wrong user name or password");
    cluster.restart_with_config("controller-1", |text| {
        text.replace("[security]", "[security]\nreset-admin = true")
    });
    shell.assert_prints("user list", "admin administer");
    assert!(!cluster.log("controller-1").contains("s3cret"));
    log_in_with_a_token(&mut cluster, &shell);
}

/// At the controller, and through the gateway, which forwards the token.
fn log_in_with_a_token(cluster: &mut Cluster, shell: &Shell) {
    let (signer, keys) = (Signer::new("one", 1), shell.0.join("keys.json"));
    publish(&keys, &[&signer]);
    let table = format!(
        "[oauth]\njwks-file = '{}'\nissuer = '{ISSUER}'\naudience = '{AUDIENCE}'\ngroups-claim = 'groups'\n",
        keys.display()
    );
    cluster.edit_config("gateway-1", |text| {
        text.replace("[security]\n", "[security]\nrest-tokens = true\n")
    });
    for name in ["controller-1", "gateway-1"] {
        cluster.restart_with_config(name, |text| format!("{text}\n{table}"));
    }
    shell.assert_prints("user set-group-role staff read", "staff");
    let token = signer.token(serde_json::json!({"groups": ["staff"]}));
    std::fs::write(shell.0.join("token"), &token).expect("the folder is writable");
    let connection_flags = format!(
        "--rest-url {} --ca-file certs/ca.crt",
        cluster.console_url()
    );
    shell.assert_prints(
        &format!("profile create tokens {connection_flags} --token-file token"),
        "created",
    );
    for line in [
        "user whoami --login-token-file token".to_owned(),
        "user whoami --profile tokens".to_owned(),
        format!("CHRONIK_TOKEN_FILE=token user whoami {connection_flags}"),
        format!("CHRONIK_TOKEN={token} user whoami {connection_flags}"),
    ] {
        shell.assert_prints(&line, "role read");
    }
    shell.assert_fails(
        "topic create orders --profile tokens",
        "user 'billing' has read",
    );
    let expired = signer.token(serde_json::json!({"exp": 1000}));
    shell.assert_fails(
        &format!("CHRONIK_TOKEN={expired} topic list {connection_flags}"),
        "the token has expired",
    );
}

fn log_in_without_a_profile(shell: &Shell, address: &str) {
    shell.assert_fails(&format!("topic list --rest-url {address}"), "https://");
    shell.assert_fails(
        &format!("topic list --rest-url https://{address}"),
        "unknown CA",
    );
    let whoami = format!("user whoami --rest-url {address} --ca-file certs/ca.crt");
    shell.assert_fails(&whoami, "--profile");
    shell.assert_fails(&format!("{whoami} --login reader"), "no terminal");
    shell.assert_fails(&format!("{whoami} --login reader:s3cret"), "only the name");
    shell.assert_prints(
        &format!("{whoami} --login reader --login-password-file -"),
        "user reader role read",
    );
    let password =
        std::fs::read_to_string(shell.0.join("admin.password")).expect("a secured cluster");
    for variable in [
        "CHRONIK_PASSWORD_FILE=admin.password",
        &format!("CHRONIK_PASSWORD={password}"),
    ] {
        shell.assert_prints(
            &format!("CHRONIK_USER=admin {variable} {whoami}"),
            "role administer",
        );
    }
}

fn keep_profiles(shell: &Shell, address: &str) {
    let create = format!(
        "profile create test --rest-url {address} --ca-file certs/ca.crt --user reader --password-stdin"
    );
    shell.assert_prints(&create, "created");
    shell.assert_fails(&create, "exists");
    let folder = shell.0.join(".config/chronik/profiles");
    assert_eq!(
        ["", "test.toml", "test.password"].map(|name| mode(&folder.join(name))),
        [0o700, 0o600, 0o600]
    );
    shell.assert_prints("CHRONIK_PROFILE=test user whoami", "user reader");
    shell.assert_prints("profile use test", address);
    shell.assert_prints("CHRONIK_PROFILE=release user whoami", "user reader");
    shell.assert_prints("profile list", "test * reader https://");
    shell.assert_fails(
        "topic create orders",
        "needs the role operate, but user 'reader' has read",
    );
    // The profile's password is not sent for another user, or to another address.
    shell.assert_fails("user whoami --login admin", "no terminal");
    shell.assert_fails(
        &format!("user whoami --profile test --rest-url http://{address}"),
        "--trust-address",
    );
    let other = address.replace("127.0.0.1", "localhost");
    shell.assert_fails(
        &format!("user whoami --rest-url {other} --ca-file certs/ca.crt"),
        "password are required",
    );
    shell.assert_prints("profile delete test --yes", "deleted");
    assert_eq!(folder.read_dir().expect("the folder stays").count(), 0);
    shell.assert_fails("user whoami --profile test", "there is no profile 'test'");
}

fn manage_acls(shell: &Shell) {
    let explain = "acl explain --user reader --operation read --topic orders";
    let deny = "--user * --deny --operation all --topic orders";
    shell.assert_prints(explain, "denied: no ACL allows it");
    shell.assert_prints(
        "acl add --user reader --consumer --topic ord --group g --prefix",
        "added 2 ACLs",
    );
    shell.assert_prints(&format!("acl add {deny}"), "added 1 ACL");
    shell.assert_prints(explain, "denied: DENY User:*");
    shell.assert_prints(
        "acl list --user reader --group g1",
        "NAME ALLOW User:reader * READ GROUP PREFIXED g",
    );
    shell.assert_prints(&format!("acl remove {deny} --yes"), "removed 1 ACL");
    shell.assert_fails(&format!("acl remove {deny} --yes"), "no such ACL");
    shell.assert_prints(explain, "allowed: ALLOW User:reader");
    let network = format!("{deny} --host 10.1.0.0/16");
    shell.assert_prints(&format!("acl add {network}"), "added 1 ACL");
    shell.assert_prints(&format!("{explain} --host 10.1.2.3"), "denied: DENY User:*");
    shell.assert_prints(&format!("{explain} --host 10.2.2.3"), "allowed: ALLOW");
    shell.assert_prints(&format!("acl remove {network} --yes"), "removed 1 ACL");
}

#[test]
fn an_open_cluster_says_that_it_is_open_and_can_guard_its_metrics() {
    let mut cluster = Cluster::start_with("open-commands", Options::smallest());
    let shell = Shell(cluster.data_dir());
    let address = &cluster.rest_addresses()[0];
    shell.assert_prints(
        &format!("user whoami --rest-url {address}"),
        "asks for no login",
    );
    shell.assert_prints(
        &format!("acl explain --user u --operation alter --cluster --rest-url {address}"),
        "note: gateway",
    );
    shell.assert_fails(
        &format!("user whoami --rest-url https://{address}"),
        "http://",
    );

    let file = cluster.file("metrics.password");
    std::fs::write(&file, PASSWORD).expect("the folder is writable");
    for (name, role) in [("gateway-1", "GATEWAY"), ("broker-1", "BROKER")] {
        cluster.stop_service(name);
        let variable = format!("CHRONIK_{role}_TELEMETRY__METRICS_PASSWORD_FILE");
        cluster.start_service_with(name, &[(&variable, &file.display().to_string())]);
        cluster.wait_until_ready(name, DEADLINE);
        let response = cluster.http(name).ask(Method::GET, "/metrics", None);
        assert_eq!(response.expect("the service answers").status, 401);
    }
}

/// The server is openssl's, because a controller does not start with an expired certificate.
#[test]
fn a_command_names_what_is_wrong_with_a_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let shell = Shell(folder.path().to_owned());
    let authority = CertificateAuthority::create("test", CertificateValidity::for_days(1)).unwrap();
    std::fs::write(shell.0.join("ca.crt"), authority.cert_pem()).unwrap();
    for (host, days, text) in [
        ("127.0.0.1", -1, "expired on"),
        ("other.test", 1, "is not for the host 127.0.0.1"),
    ] {
        let order = CertificateSpec {
            validity: CertificateValidity::for_days(days),
            ..CertificateSpec::new("server", CertificateUsage::Server, &[host])
        };
        let issued = authority.issue(&order).unwrap();
        std::fs::write(
            shell.0.join("server.pem"),
            issued.cert_pem + &issued.key_pem,
        )
        .unwrap();
        let mut command = Command::new("openssl");
        command.args([
            "s_server",
            "-www",
            "-cert",
            "server.pem",
            "-accept",
            "127.0.0.1:0",
        ]);
        let mut server = OwnChild::spawn(
            command
                .current_dir(&shell.0)
                .stdout(Stdio::piped())
                .stderr(Stdio::null()),
        );
        let mut lines = BufReader::new(server.0.stdout.take().unwrap()).lines();
        let address = lines
            .find_map(|line| Some(line.unwrap().strip_prefix("ACCEPT ")?.to_owned()))
            .unwrap();
        shell.assert_fails(
            &format!("topic list --rest-url {address} --ca-file ca.crt"),
            text,
        );
    }
}
