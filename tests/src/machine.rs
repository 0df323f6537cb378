//! A container that acts as a separate machine, for tests of packages. It has the files of this machine, under an
//! overlay that is thrown away, and its own systemd, processes and loopback network.
//!
//! Invariant: what is installed, started or deleted in the container has no effect outside of it. Needs root and
//! `scripts/install-test-tools.sh containers`.

use std::process::{Command, Stdio};
use std::time::Duration;

use crate::process::OwnChild;
use crate::tools::{Finished, run, run_ok};
use crate::wait::{holds, wait_for};

const BOOT_DEADLINE: Duration = Duration::from_secs(60);
const RUN_DEADLINE: Duration = Duration::from_secs(120);

/// Starts the container. It boots to a target without any services, so those installed on this machine do not start in
/// it. Without policy-rc.d, which many images of machines contain, packages may start their services.
const BOOT: &str = r#"
mount -t tmpfs none "$1"
mkdir "$1/upper" "$1/work" "$1/system"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$1/system"
printf '[Unit]\nDescription=Nothing\n' >"$1/system/etc/systemd/system/nothing.target"
settings="$1/system/etc/systemd/system.conf.d"
mkdir -p "$settings"
printf '[Manager]\nDefaultEnvironment=CHRONIK_ALLOW_VOLATILE_DATA=true\n' >"$settings/overlay.conf"
rm -f "$1/system/usr/sbin/policy-rc.d"
exec systemd-nspawn --quiet --directory="$1/system" --boot --private-network --register=no --keep-unit \
    --console=pipe --link-journal=no --timezone=off --resolv-conf=off --machine=chronik-test \
    -- --unit=nothing.target
"#;

pub struct Machine {
    container: OwnChild,
    /// Pid of the container's systemd, as seen from outside.
    init: String,
    _mount_point: tempfile::TempDir,
}

impl Machine {
    pub fn boot() -> Self {
        let mount_point = tempfile::tempdir().expect("the temporary folder is writable");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "--propagation", "private"])
            // All processes in the container end with this one.
            .args(["--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["--", "bash", "-e", "-c", BOOT, "boot"])
            .arg(mount_point.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        let container = OwnChild::spawn(&mut command);
        let mut machine = Self {
            init: String::new(),
            container,
            _mount_point: mount_point,
        };
        wait_for("the machine to boot", BOOT_DEADLINE, || {
            machine.init = machine.find_init()?;
            let state = machine.run("systemctl is-system-running", "");
            holds(state.success, state.stdout + &state.stderr)
        });
        machine
    }

    /// Finds the container's systemd, a child of systemd-nspawn. During the boot, that has other children too.
    fn find_init(&self) -> Result<String, String> {
        let children = |parent: &str, name: &str| {
            let mut command = Command::new("pgrep");
            command.args(["--parent", parent, "--exact", name]);
            let found = run(&mut command, "", RUN_DEADLINE).stdout;
            let pid = found.lines().next().map(str::to_owned);
            pid.ok_or_else(|| format!("no {name} runs"))
        };
        let container = children(&self.container.0.id().to_string(), "systemd-nspawn")?;
        children(&container, "systemd")
    }

    /// Runs a shell script in the container, as root.
    pub fn run(&self, script: &str, input: &str) -> Finished {
        run(&mut self.command(script), input, RUN_DEADLINE)
    }

    /// Like `run`, for a script that must succeed. Returns its standard output.
    pub fn run_ok(&self, script: &str, input: &str) -> String {
        run_ok(&mut self.command(script), input, RUN_DEADLINE)
    }

    /// Repeats the script until it succeeds.
    pub fn wait_until(&self, script: &str) {
        wait_for(script, RUN_DEADLINE, || {
            let finished = self.run(script, "");
            holds(finished.success, finished.stdout + &finished.stderr)
        });
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--all", "--target", &self.init])
            .args(["bash", "-e", "-c", script])
            .env_clear()
            .env(
                "PATH",
                "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            )
            .env("DEBIAN_FRONTEND", "noninteractive");
        command
    }
}
