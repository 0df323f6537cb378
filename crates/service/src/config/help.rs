//! The part of `--help` that lists the settings of the configuration file.

use figment::value::Value;

use super::table::{Rule, Settings, tables, whole_number};

const WIDTH: usize = 100;
const NAME_WIDTH: usize = 32;

/// All settings with their defaults, as text for a terminal.
pub fn settings_help<C: Settings>(env_prefix: &str) -> String {
    let mut help = wrapped(
        "",
        0,
        &format!(
            "Settings of the configuration file, with their defaults. Environment variables override the file, and \
             flags override both. A setting's variable is {env_prefix} and its name in upper case, with _ for - and __ \
             after a table's name: {env_prefix}TELEMETRY__LOG_FILTER."
        ),
    );
    for table in tables::<C>() {
        help.push('\n');
        if !table.name().is_empty() {
            help += &format!("  [{}]\n", table.name());
        }
        let values = table.defaults::<C>();
        for setting in table.settings {
            let name = setting.name();
            let default = match setting.rule {
                Rule::Required => "required".to_owned(),
                _ => values.get(&name).map_or_else(String::new, default_text),
            };
            let default = match default.as_str() {
                "" => String::new(),
                default => format!(" [{default}]"),
            };
            let text = setting.help().replace('`', "");
            help += &wrapped(&format!("  {name}"), NAME_WIDTH, &(text + &default));
        }
    }
    help
}

/// Empty if the default is no value.
fn default_text(value: &Value) -> String {
    match value {
        Value::String(_, text) => text.clone(),
        Value::Bool(_, flag) => flag.to_string(),
        Value::Num(_, number) => match whole_number(*number) {
            Some(whole) => whole.to_string(),
            None => number.to_f64().unwrap_or_default().to_string(),
        },
        Value::Array(_, list) => {
            let items: Vec<String> = list.iter().map(default_text).collect();
            items.join(", ")
        }
        _ => String::new(),
    }
}

/// The text in lines of `WIDTH` that begin at the column `indent`, with `first` in front of the first one.
fn wrapped(first: &str, indent: usize, text: &str) -> String {
    let mut lines = String::new();
    let mut line = first.to_owned();
    let mut end_line = |line: &mut String| {
        lines += line;
        lines.push('\n');
        line.clear();
    };
    if !first.is_empty() && line.len() >= indent {
        end_line(&mut line);
    }
    for word in text.split_whitespace() {
        if line.len() > indent && line.chars().count() + 1 + word.chars().count() > WIDTH {
            end_line(&mut line);
        }
        line = match line.len() > indent {
            true => format!("{line} {word}"),
            false => format!("{line:indent$}{word}"),
        };
    }
    end_line(&mut line);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings;

    settings! {
        /// A table.
        pub struct Disk {
            /// How many milliseconds the disk may take for a sync before a WARN line names it,
            /// and for an attempt to read.
            timeout_of_a_single_attempt_ms: u64 = 400;
        }
    }

    settings! {
        /// A configuration.
        pub struct Sample {
            /// Its `id`.
            sample_id: i32 = -1, required;
            /// Its rack.
            rack: Option<String> = None;
            /// Where it listens.
            listeners: Vec<String> = vec!["a:1".to_owned(), "b:2".to_owned()];
            /// A fraction.
            ratio: f64 = 0.01;
        }
        tables {
            disk: Disk = Disk::default();
        }
    }

    #[test]
    fn settings_are_listed_in_columns_with_their_defaults() {
        let help = settings_help::<Sample>("SAMPLE_");
        assert!(help.lines().all(|line| line.len() <= WIDTH), "{help}");
        let (introduction, settings) = help.split_once("\n\n").unwrap();
        assert!(introduction.ends_with("SAMPLE_TELEMETRY__LOG_FILTER."));
        assert_eq!(
            settings,
            "  sample-id                     Its id. [required]
  rack                          Its rack.
  listeners                     Where it listens. [a:1, b:2]
  ratio                         A fraction. [0.01]

  [disk]
  timeout-of-a-single-attempt-ms
                                How many milliseconds the disk may take for a sync before a WARN
                                line names it, and for an attempt to read. [400]
"
        );
    }
}
