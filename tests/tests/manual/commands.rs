//! `docs/commands.md`: each command of the built program, with the description from its help.

use std::time::Duration;

use chronik_tests::{program, tools};

use super::{check_generated, item, sentence};

const DEADLINE: Duration = Duration::from_secs(60);

const INTRODUCTION: &str = "\
# Commands

Every command of `chronik`. Made from the code: do not edit.

`--help` after a command explains its arguments and flags. [Administer](administer.md) shows the commands at work.
";

/// The name and the description of each command below `path`.
fn subcommands(path: &[&str]) -> Vec<(String, String)> {
    let help = tools::run_ok(program("chronik").args(path).arg("-h"), "", DEADLINE);
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let lines = section.take_while(|line| !line.is_empty());
    lines
        .map(|line| {
            let parts = line.trim().split_once("  ");
            let (name, about) = parts.unwrap_or_else(|| panic!("no description: {path:?} {line}"));
            (name.to_owned(), sentence(about))
        })
        .filter(|(name, _)| name != "help")
        .collect()
}

/// A list item for the command, and for each command below it.
fn describe(path: &[&str], about: &str) -> String {
    let mut text = item(&format!("`chronik {}`: {about}", path.join(" ")));
    for (name, about) in subcommands(path) {
        text += &describe(&[path, &[name.as_str()]].concat(), &about);
    }
    text
}

#[test]
fn commands_are_listed() {
    let commands = subcommands(&[]);
    assert!(!commands.is_empty(), "the help names no commands");
    let mut text = INTRODUCTION.to_owned();
    for (name, about) in commands {
        text += &format!("\n## {name}\n\n{}", describe(&[name.as_str()], &about));
    }
    check_generated("commands.md", &text);
}
