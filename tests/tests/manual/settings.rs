//! `docs/settings.md`: each setting of the services, with its default from the code and its meaning from the comment
//! of its field.

use chronik_service::config::{Rule, Setting, Settings, tables};
use serde_json::Value;

use super::{check_generated, item};

const INTRODUCTION: &str = "\
# Settings

Every setting of the services, with its default. Made from the code: do not edit.

[Configure](install.md#configure) says how files, environment variables and flags go together. The settings of topics
are [topic configs](topic-configs.md). `chronik cluster set` changes settings of the
[whole cluster](administer.md#settings-of-the-whole-cluster).
";

fn describe<C: Settings>(service: &str) -> String {
    let upper = service.to_uppercase();
    let title = format!("{}{}", &upper[..1], &service[1..]);
    let mut text = format!("\n## {title}\n\nVariables begin with `CHRONIK_{upper}_`.\n\n");
    for table in tables::<C>() {
        let name = table.name();
        if !name.is_empty() {
            text += &format!("\n### [{name}]\n\n");
        }
        let values = serde_json::to_value(table.defaults::<C>()).expect("settings are a table");
        for setting in table.settings {
            text += &describe_setting(setting, &values[setting.name()]);
        }
    }
    text
}

fn describe_setting(setting: &Setting, default: &Value) -> String {
    let name = setting.name();
    let default = match default {
        _ if setting.rule == Rule::Required => "required".to_owned(),
        Value::Null => "not set".to_owned(),
        Value::Array(list) if list.is_empty() => "`[]`".to_owned(),
        Value::String(text) if text.is_empty() => "empty".to_owned(),
        Value::Number(number) => format!("`{number}`{}", readable(&name, number.as_u64())),
        other => format!("`{other}`"),
    };
    let limit = match setting.rule {
        Rule::AtLeast(least) if least > 1 => format!(", at least `{least}`"),
        Rule::AtMost(most) => format!(", at most `{most}`"),
        _ => String::new(),
    };
    item(&format!(
        "**{name}** ({default}{limit}): {}",
        setting.help()
    ))
}

/// A large number in the largest unit that gives a whole number.
fn readable(name: &str, number: Option<u64>) -> String {
    const BYTES: &[(&str, u64)] = &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    const SECONDS: &[(&str, u64)] = &[("days", 86_400), ("h", 3600), ("min", 60)];
    const MILLISECONDS: &[(&str, u64)] = &[("h", 3_600_000), ("min", 60_000), ("s", 1000)];
    let units = match name.rsplit('-').next() {
        Some("ms") => MILLISECONDS,
        Some("seconds") => SECONDS,
        Some("second" | "bytes") => BYTES,
        _ => &[],
    };
    let number = number.unwrap_or_default();
    let unit = units
        .iter()
        .find(|(_, size)| number >= *size && number.is_multiple_of(*size));
    unit.map_or(String::new(), |(unit, size)| {
        format!(", {} {unit}", number / size)
    })
}

#[test]
fn settings_are_listed() {
    let services = [
        describe::<chronik_controller::config::Config>("controller"),
        describe::<chronik_broker::config::Config>("broker"),
        describe::<chronik_gateway::config::Config>("gateway"),
    ];
    check_generated(
        "settings.md",
        &format!("{INTRODUCTION}{}", services.concat()),
    );
}
