//! Runs the steps of `console/test/` in Chromium, against a secured cluster.

use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::process::InteractiveProcess;
use crate::{bin_dir, project_root, tools};

const DEADLINE: Duration = Duration::from_secs(300);

/// Unlike the other tools, the console's packages belong to the clone, so the shared cache does not have them.
pub fn node(script: &str) -> Command {
    let mut install = Command::new(project_root().join("scripts/install-test-tools.sh"));
    tools::run_ok(install.arg("console"), "", DEADLINE);
    let mut command = Command::new("node");
    command.current_dir(project_root().join("console"));
    command.arg(script);
    command
}

/// Runs `console/test/NAME.ts`, and carries out the orders that it prints.
pub fn run_steps(name: &str, command: Command, cluster: &mut Cluster) {
    run_steps_with(name, command, cluster, |order| {
        panic!("unknown order: {order:?}")
    });
}

/// Like `run_steps`. `carry_out` gets the words of the orders that are not for this cluster.
pub fn run_steps_with(
    name: &str,
    mut command: Command,
    cluster: &mut Cluster,
    mut carry_out: impl FnMut(&[&str]),
) {
    let controller = format!("https://{}", cluster.rest_addresses()[0]);
    command
        .args([name, &cluster.console_url(), &controller])
        .args([cluster.data_dir(), bin_dir().join("chronik")])
        .env("NODE_EXTRA_CA_CERTS", cluster.ca_file());
    let mut browser = InteractiveProcess::spawn(name, &mut command, &cluster.file("browser.txt"));
    loop {
        let order = browser.wait_for_line("an order", DEADLINE, |line| Some(line.to_owned()));
        match tools::words(&order)[..] {
            ["kill", service] => cluster.kill_9(service),
            ["start", service] => cluster.start_service(service),
            ["restore", backup] => cluster.restore_controller(&cluster.data_dir().join(backup)),
            ["spread"] => cluster.wait_until_spread(),
            ["finish"] => break,
            ref other => carry_out(other),
        }
        browser.write_input("done\n");
    }
    assert_eq!(browser.finish(DEADLINE), [""; 0]);
}
