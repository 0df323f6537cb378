//! Runs the commands of a page of the manual as they are printed: its code blocks that are marked `sh`.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::tools::{cache_dir, run, run_ok};
use crate::wait::{holds, quietly_within, wait_for};
use crate::{bin_dir, project_root};

const DEADLINE: Duration = Duration::from_secs(300);
/// How long the result of an example may take to appear.
const RESULT_DEADLINE: Duration = Duration::from_secs(60);
/// The program under test, Python with its Kafka clients, and the scripts of Kafka's distribution.
const PROGRAMS: &str = r#"
PATH=$PROGRAM_DIR:$PATH
python() { "$TOOLS/python/bin/python" "$@"; }
java=(java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp)
kafka-acls.sh() { "${java[@]}" "$TOOLS/kafka/libs/*" org.apache.kafka.tools.AclCommand "$@"; }
connect-mirror-maker.sh() {
    exec "${java[@]}" "$TOOLS/applications/libs/*" org.apache.kafka.connect.mirror.MirrorMaker "$@"
}
"#;

/// A reader's shell. Its files and profiles are in the folder of a cluster.
pub struct Guide {
    page: String,
    folder: PathBuf,
    variables: Vec<(String, String)>,
}

impl Guide {
    /// Commands without a profile go to this cluster.
    pub fn open(page: &str, cluster: &Cluster) -> Self {
        let guide = Self {
            page: read_page(page),
            folder: cluster.file(""),
            variables: Vec::new(),
        };
        if cluster.login().is_some() {
            return guide.with("CHRONIK_PROFILE", "data/profile.toml");
        }
        guide
            .with_profile("own", cluster)
            .with("CHRONIK_PROFILE", "own")
    }

    #[must_use]
    pub fn with(mut self, variable: &str, value: &str) -> Self {
        self.variables.push((variable.to_owned(), value.to_owned()));
        self
    }

    #[must_use]
    pub fn with_profile(self, name: &str, open: &Cluster) -> Self {
        self.run_script(&format!(
            "chronik profile create {name} --rest-url http://{}",
            open.rest_addresses().join(",http://")
        ));
        self
    }

    /// Continues with another page in the same shell. `addresses` pairs each printed address with that of the test.
    pub fn turn_to(&mut self, page: &str, addresses: &[(&str, String)]) {
        self.page = read_page(page);
        for (printed, actual) in addresses {
            self.page = self.page.replace(printed, actual);
        }
    }

    /// The language and the text of each code block between this heading and the next.
    fn all_blocks(&self, heading: &str) -> Vec<(&str, &str)> {
        let mut sections = self
            .page
            .split("\n##")
            .map(|section| section.trim_start_matches(['#', ' ']));
        let section = sections
            .find(|section| section.lines().next() == Some(heading))
            .unwrap_or_default();
        let code = section.split("```").skip(1).step_by(2);
        code.filter_map(|block| block.split_once('\n')).collect()
    }

    /// The code blocks of one language between this heading and the next. There is at least one.
    pub fn blocks(&self, heading: &str, language: &str) -> Vec<&str> {
        let all = self.all_blocks(heading).into_iter();
        let blocks =
            Vec::from_iter(all.filter_map(|(found, text)| (found == language).then_some(text)));
        assert!(
            !blocks.is_empty(),
            "the page has no {language} under '{heading}'"
        );
        blocks
    }

    /// Runs all commands under a heading, which must succeed, and returns their output.
    pub fn run(&self, heading: &str) -> String {
        self.run_script(&self.blocks(heading, "sh").concat())
    }

    /// Follows the example under a heading. It runs the `sh` blocks, and saves a `python` or `toml` block as `file`. A
    /// `text` block is what the commands before it print. Unmarked blocks are skipped. A block that only starts a
    /// service of the cluster stands for another terminal, so the cluster runs that service.
    ///
    /// The example must end with commands and their output. These are repeated until the output appears, so they must
    /// change nothing. A dry run within the example is repeated too.
    pub fn follow(&self, heading: &str, file: Option<&str>, cluster: &mut Cluster) {
        let blocks = self.all_blocks(heading);
        assert!(
            matches!(blocks[..], [.., ("sh", _), ("text", _)]),
            "the example under '{heading}' does not end with commands and their output"
        );
        let mut rest = &blocks[..];
        while let [(language, text), after @ ..] = rest {
            rest = after;
            match *language {
                "" => {}
                "sh" if let [("text", shown), later @ ..] = after => {
                    rest = later;
                    if later.is_empty() || text.contains("--dry-run") {
                        self.repeat_until_shown(text, shown);
                    } else {
                        let output = self.run_step(text, cluster);
                        assert!(
                            is_as_shown(&output, shown),
                            "the page shows:\n{shown}\nprinted:\n{output}"
                        );
                    }
                }
                "sh" if let Some(name) = self.service_started_by(text, cluster) => {
                    let earlier = &cluster.service(&name).process;
                    wait_for(&format!("{name} to end"), RESULT_DEADLINE, || {
                        holds(!earlier.is_alive(), "it still runs")
                    });
                    cluster.start_service(&name);
                }
                "sh" => {
                    self.run_step(text, cluster);
                }
                "python" | "toml" => {
                    let file = file.expect("the test names the example's file");
                    std::fs::write(self.folder.join(file), text)
                        .expect("the test's folder is writable");
                }
                other => panic!("an example cannot have a block of {other} here"),
            }
        }
    }

    fn run_step(&self, script: &str, cluster: &Cluster) -> String {
        let output = self.run_script(script);
        // A reader is slower than a change on its way to the gateways. But do not wait for a service that is ending.
        if !script.contains("pkill") {
            cluster.wait_until_spread();
        }
        output
    }

    fn repeat_until_shown(&self, script: &str, shown: &str) {
        let outcome = quietly_within(RESULT_DEADLINE, || {
            let done = run(&mut self.shell(script), "", DEADLINE);
            let is_shown = done.success && is_as_shown(&done.stdout, shown);
            holds(is_shown, done.stdout + &done.stderr)
        });
        if let Err(output) = outcome {
            panic!("the page shows:\n{shown}\nprinted:\n{output}");
        }
    }

    /// The name of the service whose command line this script is. The page writes the shell's folder as `$(pwd -P)`.
    fn service_started_by(&self, script: &str, cluster: &Cluster) -> Option<String> {
        let folder = self.folder.canonicalize().expect("the folder exists");
        let folder = folder.display().to_string();
        let mut services = cluster.services();
        let service = services.find(|service| {
            let arguments = service.arguments.join(" ").replace(&folder, "\"$(pwd -P)");
            script.trim_end() == format!("chronik {arguments}\"")
        })?;
        Some(service.name.clone())
    }

    pub fn run_script(&self, script: &str) -> String {
        let output = run_ok(&mut self.shell(script), "", DEADLINE);
        eprintln!("{script}\n{output}");
        output
    }

    pub fn shell(&self, script: &str) -> Command {
        let absolute = |path| std::path::absolute(path).expect("the path is not empty");
        let mut command = Command::new("bash");
        command
            .args(["-euo", "pipefail", "-c", &format!("{PROGRAMS}{script}")])
            .current_dir(&self.folder)
            .env_remove("CHRONIK_REST_URL")
            .env("XDG_CONFIG_HOME", &self.folder)
            .env("PROGRAM_DIR", absolute(bin_dir()))
            .env("TOOLS", absolute(cache_dir()))
            .envs(self.variables.iter().cloned());
        command
    }
}

fn read_page(name: &str) -> String {
    std::fs::read_to_string(project_root().join("docs").join(name)).expect("the page exists")
}

/// In `shown`, `...` stands for the rest of a line, or as the first line for any number of lines.
fn is_as_shown(output: &str, shown: &str) -> bool {
    let shown = match shown.strip_prefix("...\n") {
        Some(end) => end,
        None if output.lines().count() == shown.lines().count() => shown,
        None => return false,
    };
    let mut printed = output.lines().rev();
    shown.lines().rev().all(|line| {
        printed
            .next()
            .is_some_and(|found| match line.strip_suffix("...") {
                Some(start) => found.starts_with(start),
                None => found == line,
            })
    })
}
