//! House rules that a program can check, applied to all files that git lists.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chronik_tests::{program, project_root, tools};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::record_batch::crc32c;

const RUN_DEADLINE: Duration = Duration::from_secs(20);

/// This file contains what it forbids, so it is not checked.
const SELF: &str = "tests/tests/it/tidy.rs";

/// Tracked and new files, except those that .gitignore excludes.
fn files() -> Vec<PathBuf> {
    let output = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(project_root())
        .output()
        .expect("git runs");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let files: Vec<PathBuf> = String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(PathBuf::from)
        .filter(|path| project_root().join(path).is_file())
        .collect();
    assert!(files.len() > 50, "git lists only {} files", files.len());
    files
}

fn with_extension<'a>(files: &'a [PathBuf], extension: &'a str) -> impl Iterator<Item = &'a Path> {
    files
        .iter()
        .filter(move |path| path.extension().is_some_and(|found| found == extension))
        .map(PathBuf::as_path)
}

fn text(path: &Path) -> Option<String> {
    std::fs::read_to_string(project_root().join(path)).ok()
}

/// Whether a file contains nothing but tests and their helpers.
fn is_test(path: &&Path) -> bool {
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    stem.ends_with("_test")
        || stem.starts_with("test_")
        || stem == "tests"
        || path.iter().any(|part| part == "tests" || part == "testing")
}

/// Panics with all findings at once.
fn check(rule: &str, findings: Vec<String>) {
    assert!(findings.is_empty(), "{rule}:\n  {}", findings.join("\n  "));
}

fn lines_with(path: &Path, needles: &[&str]) -> Vec<String> {
    let text = text(path).unwrap_or_default();
    text.lines()
        .enumerate()
        .filter_map(|(index, line)| {
            let needle = needles.iter().find(|needle| line.contains(**needle))?;
            Some(format!("{}:{}: {needle}", path.display(), index + 1))
        })
        .collect()
}

#[test]
fn every_rust_file_opens_with_a_comment() {
    let files = files();
    let findings = with_extension(&files, "rs")
        .filter(|path| !text(path).unwrap_or_default().starts_with("//! "))
        .map(|path| path.display().to_string())
        .collect();
    check("a .rs file opens with `//! `", findings);
}

#[test]
fn nothing_unfinished_or_switched_off_is_left() {
    // In pieces, so that a text search does not find this line.
    let macros = ["todo", "dbg", "unimplemented"].map(|name| format!("{name}!("));
    let attribute = format!("#[{}", "ignore");
    let mut needles = vec![&*attribute, "FIXME", "XXX", "thread::sleep("];
    needles.extend(macros.iter().map(String::as_str));
    let files = files();
    let findings = with_extension(&files, "rs")
        .filter(|path| *path != Path::new(SELF))
        // These may sleep: tests between two checks of a condition, and the storage to limit its share of the time.
        .filter(|path| *path != Path::new("tests/src/wait.rs"))
        .filter(|path| *path != Path::new("crates/storage/src/throttle.rs"))
        .flat_map(|path| lines_with(path, &needles))
        .collect();
    check("unfinished, ignored or sleeping code", findings);
}

#[test]
fn tests_sleep_only_between_two_checks() {
    // In each crate, the one place that waits for a condition, with a deadline.
    let may_sleep = [
        "broker/testing/src/wait.rs",
        "chronik/src/dev/process_test.rs",
        "controller/tests/service/common.rs",
        "crates/coordinator/src/testing/wait.rs",
        "iceberg/catalog-login/src/connection_test.rs",
        "tests/src/wait.rs",
        // Paces simulated brokers.
        "tests/src/bin/chronik-scale/main.rs",
        // Lets simulated time pass.
        "broker/tests/simulation/boot.rs",
        "broker/tests/simulation/network.rs",
        "broker/tests/simulation/session.rs",
        // Simulates a slow link.
        "tests/src/checker/network.rs",
    ];
    // Only files that contain nothing but tests; tests in the same file as their subject are left to reviewers.
    let files = files();
    let tests: Vec<&Path> = with_extension(&files, "rs").filter(is_test).collect();
    assert!(tests.len() > 50, "only {} files are tests", tests.len());
    let findings = tests
        .into_iter()
        .filter(|path| *path != Path::new(SELF) && !may_sleep.iter().any(|p| *path == Path::new(p)))
        .flat_map(|path| lines_with(path, &["sleep("]))
        .chain(
            with_extension(&files, "go")
                .filter(is_test)
                .flat_map(|path| lines_with(path, &["time.Sleep("])),
        )
        .collect();
    check(
        "tests wait for conditions, through the one place that sleeps",
        findings,
    );
}

/// `scripts/test.sh` does not run tests in documentation, so every block there is marked as text.
#[test]
fn no_test_is_in_documentation() {
    let fence = |line: &str| {
        let line = line.trim_start();
        let comment = line.strip_prefix("//!").or(line.strip_prefix("///"));
        let block = comment?.trim_start().strip_prefix("```")?;
        Some(block.to_owned())
    };
    let files = files();
    let findings = with_extension(&files, "rs").filter_map(|path| {
        let text = text(path).unwrap_or_default();
        // Every second fence ends a block.
        let mut blocks = text.lines().filter_map(fence).step_by(2);
        let block = blocks.find(|block| block != "text")?;
        Some(format!("{}: ```{block}", path.display()))
    });
    check("a block that is not marked as text", findings.collect());
}

#[test]
fn no_machine_and_no_registry_is_named() {
    let needles = [
        "/work/",
        "/home/",
        "/root/",
        "crates.io",
        "npmjs",
        "pypi.org",
        "maven.org",
        "proxy.golang",
        "goproxy",
        "apache.org/maven",
    ];
    let files = files();
    let findings = files
        .iter()
        .filter(|path| path.as_path() != Path::new(SELF))
        // Cargo writes a crate's registry into these files.
        .filter(|path| !path.ends_with("Cargo.lock"))
        .flat_map(|path| lines_with(path, &needles))
        .collect();
    check("a machine's path or a registry's host", findings);
}

/// Whether a file is neither a test nor in a crate that only tests use.
fn is_product(path: &&Path) -> bool {
    const FOLDERS: [&str; 3] = ["faulty-disk", "fixtures", "fuzz"];
    let mut parts = path.iter().filter_map(|part| part.to_str());
    !is_test(path) && !parts.any(|part| FOLDERS.contains(&part) || part.ends_with("_test"))
}

/// No service works below the floor, so only the readers of old data have a reason to name a lower level.
#[test]
fn only_legacy_modules_name_a_level_below_the_floor() {
    let names = (0..ClusterLevel::FLOOR.0)
        .flat_map(|level| [format!("LEVEL_{level}"), format!("ClusterLevel({level})")]);
    let names = Vec::from_iter(names);
    let is_legacy = |path: &Path| {
        path.iter()
            .any(|part| part.to_string_lossy().starts_with("legacy"))
    };
    let files = files();
    let mut findings = Vec::new();
    for path in with_extension(&files, "rs").filter(|path| is_product(path) && !is_legacy(path)) {
        let text = text(path).unwrap_or_default();
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let found = names.iter().filter(|name| code.contains(name.as_str()));
        findings.extend(found.map(|name| format!("{}: {name}", path.display())));
    }
    check(
        "a level below the floor outside a `legacy` module",
        findings,
    );
}

/// A file that is written or renamed without fsyncs can be empty or missing after a power cut.
#[test]
fn files_are_written_durably() {
    let allowed = [
        // These sync the file before its rename, and the folder after it.
        ("controller/core/src/backup.rs", "fs::rename("),
        ("controller/metadata/src/db/damage.rs", "fs::rename("),
        ("controller/metadata/src/db/end.rs", "fs::rename("),
        ("controller/metadata/src/db/journal.rs", "fs::rename("),
        ("crates/client/src/image_file.rs", "fs::rename("),
        ("crates/commands/src/backup.rs", ".persist"),
        ("crates/commands/src/private_file.rs", ".persist"),
        ("crates/tier/src/bucket/folder.rs", "fs::rename("),
        // The storage's tests cut the power around each call.
        ("crates/storage/src/disk/real.rs", "fs::rename("),
        // Nothing reads these after a power cut: the settings of one run, an old log, and the files of tests.
        ("chronik/src/dev/cluster.rs", "fs::write("),
        ("chronik/src/dev/process.rs", "fs::rename("),
        ("crates/fuzz/src/tokens.rs", "fs::write("),
        ("crates/fuzz/src/tokens.rs", "fs::rename("),
        ("crates/tls/src/testing.rs", "fs::write("),
    ];
    let files = files();
    let mut findings = Vec::new();
    for path in with_extension(&files, "rs").filter(|path| !is_test(path)) {
        let text = text(path).unwrap_or_default();
        let code = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let renames_temporary = code.contains("tempfile").then_some(".persist");
        for call in ["fs::write(", "fs::rename("]
            .into_iter()
            .chain(renames_temporary)
        {
            let name = path.to_string_lossy();
            if code.contains(call) && !allowed.contains(&(&*name, call)) {
                findings.push(format!("{name}: {call}"));
            }
        }
    }
    check("use `chronik_client::replace_file`", findings);
}

/// The first thing in a line of code that macOS lacks, or that means something else there.
fn what_is_not_portable(line: &str) -> Option<String> {
    const MARKS: &str = r#""/proc "/sys/ "/dev/shm target_os os::linux rustix:: socket2::"#;
    const LIBC: &str = "EINVAL EIO ENOSPC SIGHUP SIGINT SIGKILL SIGTERM kill pid_t poll pollfd STDIN_FILENO \
                        STDOUT_FILENO termios tcgetattr tcsetattr TCSANOW ECHO ICANON VMIN VQUIT VSUSP VTIME \
                        _POSIX_VDISABLE";
    let words_after = |start: &'static str| {
        line.split(start).skip(1).map(|rest| {
            let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
            words.next().unwrap_or_default()
        })
    };
    let mark = MARKS.split(' ').find(|mark| line.contains(*mark));
    let call = words_after("libc::").find(|name| !LIBC.split(' ').any(|known| known == *name));
    let host = words_after("127.0.0.").find(|host| !["0", "1"].contains(host));
    mark.map(str::to_owned)
        .or(call.map(|name| format!("libc::{name}")))
        .or(host.map(|host| format!("127.0.0.{host}")))
}

#[test]
fn only_the_os_crate_uses_what_only_linux_has() {
    for line in [
        "libc::prctl(1)",
        "use libc::{kill};",
        "read(\"/proc/stat\")",
        "127.0.0.2:80",
    ] {
        assert!(what_is_not_portable(line).is_some(), "{line}");
    }
    assert_eq!(what_is_not_portable("libc::kill(127.0.0.1)"), None);
    let files = files();
    let mut findings = Vec::new();
    for path in with_extension(&files, "rs").filter(|path| !is_test(path)) {
        if path.starts_with("crates/os") {
            continue;
        }
        let text = text(path).unwrap_or_default();
        let code = text.split("#[cfg(test)]\nmod tests {").next();
        for (index, line) in code.unwrap_or_default().lines().enumerate() {
            if !line.trim_start().starts_with("//")
                && let Some(found) = what_is_not_portable(line)
            {
                findings.push(format!("{}:{}: {found}", path.display(), index + 1));
            }
        }
    }
    check("give it a portable form in crates/os", findings);
}

/// The signatures of the `pub` functions in `code` that have a `Result` whose error is a `String`.
fn functions_with_string_errors(code: &str) -> Vec<String> {
    let starts = ["pub fn ", "pub async fn "].into_iter();
    starts
        .flat_map(|start| code.split(start).skip(1))
        .filter_map(|rest| rest.split(" {\n").next())
        .map(|signature| Vec::from_iter(signature.split_whitespace()).join(" "))
        .filter(|signature| signature.split("Result<").skip(1).any(has_string_error))
        .collect()
}

/// `arguments` is the text after `Result<`.
fn has_string_error(arguments: &str) -> bool {
    let mut depth = 0;
    for (at, character) in arguments.char_indices() {
        match character {
            '<' => depth += 1,
            '>' if depth == 0 => return arguments[..at].ends_with(", String"),
            '>' => depth -= 1,
            _ => {}
        }
    }
    false
}

#[test]
fn public_functions_of_libraries_have_typed_errors() {
    let sample = "pub fn a(\n) -> Result<Vec<u8>, String> {\n}\n\
                  pub fn b() -> Result<Map<u8, String>, E> {\n}\n\
                  pub(crate) fn c() -> Result<(), String> {\n}";
    let found = functions_with_string_errors(sample);
    assert_eq!(found, ["a( ) -> Result<Vec<u8>, String>"]);
    let files = files();
    let mut findings = Vec::new();
    for path in
        with_extension(&files, "rs").filter(|path| path.starts_with("crates") && !is_test(path))
    {
        let found = functions_with_string_errors(&text(path).unwrap_or_default());
        findings.extend(found.iter().map(|one| format!("{}: {one}", path.display())));
    }
    check("give it a typed error, or make it `pub(crate)`", findings);
}

#[test]
fn only_the_controllers_db_module_holds_sql() {
    let files = files();
    let findings = with_extension(&files, "rs")
        .filter(|path| !path.starts_with("controller/metadata/src/db") && *path != Path::new(SELF))
        .flat_map(|path| {
            lines_with(
                path,
                &["SELECT ", "INSERT INTO", "DELETE FROM", "sqlx::query"],
            )
        })
        .collect();
    check("SQL outside controller/metadata/src/db", findings);
}

#[test]
fn migrations_are_numbered_without_gaps_and_never_edited() {
    let files = files();
    let mut names: Vec<String> = files
        .iter()
        .filter(|path| path.starts_with("migrations"))
        .filter(|path| path.extension().is_some_and(|extension| extension == "sql"))
        .filter_map(|path| path.file_name())
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    names.sort();
    assert!(!names.is_empty(), "there are no migrations");
    for (number, name) in (1..).zip(&names) {
        assert!(
            name.starts_with(&format!("{number:04}_")),
            "{name} should be number {number:04}"
        );
    }
    // Migrations in the origin's main branch may already have run on users' controllers.
    for name in &names {
        let merged = Command::new("git")
            .args(["show", &format!("origin/main:migrations/{name}")])
            .current_dir(project_root())
            .output()
            .expect("git runs");
        if merged.status.success() {
            let now = text(&Path::new("migrations").join(name)).unwrap_or_default();
            assert!(
                now.as_bytes() == merged.stdout,
                "{name} was edited after it was merged"
            );
        }
    }
}

#[test]
fn the_formats_of_released_levels_are_never_edited() {
    // The CRC-32C of each file, from level 1 on. A release adds that of its level.
    let released = [
        0x2230_ab15,
        0x2fad_cd79,
        0x8364_4149,
        0xf9bf_392a,
        0x5473_861f,
    ];
    for (level, checksum) in (1..).zip(released) {
        let file = format!("tests/formats/level-{level}.txt");
        let found = crc32c(text(Path::new(&file)).unwrap().as_bytes());
        assert!(
            found == checksum,
            "{file} was edited after its release: it has {found:#x}"
        );
    }
    assert!(
        ClusterLevel::TOP.0 as usize <= released.len() + 1,
        "a released level has no checksum"
    );
}

#[test]
fn sample_configurations_are_accepted() {
    let samples = project_root().join("deploy/config");
    for service in ["controller", "broker", "gateway"] {
        let sample = samples.join(format!("{service}.toml"));
        assert!(sample.is_file(), "{} is missing", sample.display());
        let mut command = program(&format!("chronik-{service}"));
        command.arg("--config").arg(&sample).arg("--check-config");
        tools::run_ok(&mut command, "", RUN_DEADLINE);
    }
}

#[test]
fn bad_configuration_is_refused_with_exit_code_64() {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let file = folder.path().join("bad.toml");
    std::fs::write(&file, "no-such-setting = 1\n").expect("the folder is writable");
    for service in ["controller", "broker", "gateway"] {
        let output = program(&format!("chronik-{service}"))
            .arg("--config")
            .arg(&file)
            .output()
            .expect("the binary runs");
        assert_eq!(
            output.status.code(),
            Some(64),
            "chronik-{service}: {output:?}"
        );
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains("no-such-setting"),
            "chronik-{service} does not name the setting: {said}"
        );
    }
}

#[test]
fn every_program_has_a_useful_help() {
    for service in [
        "chronik-controller",
        "chronik-broker",
        "chronik-gateway",
        "chronik",
    ] {
        let help = tools::run_ok(program(service).arg("--help"), "", RUN_DEADLINE);
        assert!(
            help.lines().count() > 5,
            "{service} --help says little: {help}"
        );
    }
}
