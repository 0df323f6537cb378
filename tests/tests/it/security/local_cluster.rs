//! `chronik dev --secure`: its files and printed commands work as they are, and a restart keeps the cluster secured.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options, SMALL_RESERVE};
use chronik_tests::kafka_tools::CONSOLE_CONSUMER;
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{kafka_tool, run, run_ok, words};
use chronik_tests::{bin_dir, program};

const DEADLINE: Duration = Duration::from_secs(120);

fn dev(cluster: &Cluster) -> Command {
    let mut command = program("chronik");
    command.args(["dev", "--data-dir"]).arg(cluster.data_dir());
    command.envs([SMALL_RESERVE]);
    command
}

/// Starts the launcher, and returns it with the lines of its summary.
fn start(cluster: &Cluster, flags: &[&str]) -> (InteractiveProcess, Vec<String>) {
    let launcher = InteractiveProcess::spawn(
        "chronik dev",
        dev(cluster).args(flags),
        &cluster.file("dev.log"),
    );
    let mut lines = Vec::new();
    launcher.wait_for_line("the summary's end", DEADLINE, |line| {
        lines.push(line.to_owned());
        line.contains("Ctrl-C").then_some(())
    });
    (launcher, lines)
}

fn stop(launcher: InteractiveProcess) {
    launcher.child().terminate();
    launcher.finish(DEADLINE);
}

/// Runs the summary's commands in a shell, and returns what they print.
fn try_commands(summary: &[String]) -> String {
    let lines = summary.iter().skip_while(|line| !line.starts_with("  try"));
    let commands: Vec<&str> = lines
        .take(3)
        .map(|line| line.trim_start_matches("  try"))
        .collect();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut shell = Command::new("sh");
    shell.env("PATH", format!("{}:{path}", bin_dir().display()));
    run_ok(shell.args(["-ec", &commands.join("\n")]), "", DEADLINE)
}

fn assert_private(data_dir: &Path) {
    let names = "admin.password metrics.password client.properties kcat.conf certs/ca.key certs/clients.key \
                 certs/broker-1.key controller-1 broker-1 gateway-1 logs";
    for name in words(names) {
        let file = fs::metadata(data_dir.join(name)).expect(name);
        assert_eq!(file.permissions().mode() & 0o077, 0, "{name}");
    }
}

#[test]
fn one_flag_secures_a_folder_for_good_and_its_files_serve_kcat_java_and_the_commands() {
    let mut cluster = Cluster::start_with("it's Z\u{fc}rich #=\\ $x", Options::smallest());
    Kcat::of(&cluster, "hello", DEADLINE).write("", "open\n");
    cluster.stop();

    let (launcher, summary) = start(&cluster, &["--secure"]);
    let (admin, ca) = (cluster.admin(), fs::read(cluster.ca_file()).unwrap());
    assert!(!summary.concat().contains(&admin.password));
    let printed = try_commands(&summary);
    assert!(printed.starts_with("open\nhello\n"), "{printed}");
    assert!(printed.contains("nothing is open"), "{printed}");
    assert_private(&cluster.data_dir());
    stop(launcher);

    // Without the flag.
    cluster.launch();
    assert_eq!(fs::read(cluster.ca_file()).unwrap(), ca);
    assert!(cluster.rest().get("/v1/cluster").is_err());
    cluster.log_in(admin);
    assert!(cluster.rest().get("/v1/cluster").is_ok());
    let refused = cluster.rest().anonymous().get("/v1/cluster").unwrap_err();
    assert!(refused.contains("401"), "{refused}");

    let line = format!(
        "--bootstrap-server {} --topic hello --partition 0 --offset 0 --max-messages 2",
        cluster.bootstrap()
    );
    let mut consumer = kafka_tool(CONSOLE_CONSUMER, &words(&line));
    consumer
        .arg("--command-config")
        .arg(cluster.data_dir().join("client.properties"));
    // In the C locale, Java opens no file with such a name.
    let records = run_ok(consumer.env("LC_ALL", "C.UTF-8"), "", DEADLINE);
    assert!(records.contains("open\nhello\n"), "{records}");
    cluster.assert_sound();
}

#[test]
fn a_lost_password_is_reported_and_deleting_its_file_resets_it() {
    let mut cluster = Cluster::start_with("lost-password", Options::secure());
    let line = "user set admin --password-stdin";
    Operator::of(&cluster)
        .run_with(line, "soon forgotten")
        .output_of_success(line);
    cluster.stop();

    let refused = run(&mut dev(&cluster), "", DEADLINE);
    assert!(
        !refused.success && refused.stderr.contains("delete that file"),
        "{refused:?}"
    );
    fs::remove_file(cluster.data_dir().join("admin.password")).unwrap();
    cluster.launch();
    assert!(Kcat::of(&cluster, "hello", DEADLINE).metadata().is_ok());
}
