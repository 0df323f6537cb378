//! Runs the commands of a page of the manual as they are printed: its code blocks that are marked `sh`.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::tools::{cache_dir, run_ok};
use crate::{bin_dir, project_root};

const DEADLINE: Duration = Duration::from_secs(300);
/// The program under test, and the scripts of Kafka's distribution.
const PROGRAMS: &str = r#"
PATH=$PROGRAM_DIR:$PATH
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
        let page = std::fs::read_to_string(project_root().join("docs").join(page))
            .expect("the page exists");
        let guide = Self {
            page,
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

    /// The code blocks of one language between this heading and the next. There is at least one.
    pub fn blocks(&self, heading: &str, language: &str) -> Vec<&str> {
        let mut sections = self
            .page
            .split("\n##")
            .map(|section| section.trim_start_matches(['#', ' ']));
        let section = sections
            .find(|section| section.lines().next() == Some(heading))
            .unwrap_or_default();
        let code = section.split("```").skip(1).step_by(2);
        let blocks = Vec::from_iter(
            code.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')),
        );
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
