//! The runbooks and the troubleshooting page agree with the code: they explain each message at the levels WARN and
//! ERROR, and no message that does not exist.

use std::path::Path;

use super::{project_root, read};

fn page(name: &str) -> String {
    read(&project_root().join("docs").join(name))
}

/// The Rust code of the services and their libraries, without tests. Strings that continue on the next line are joined.
fn code() -> String {
    let is_for_tests = |path: &Path| {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        ["test", "tests", "testing"]
            .iter()
            .any(|word| name.split('_').any(|part| part == *word))
    };
    let folders = ["broker", "controller", "gateway", "crates"];
    let mut folders = Vec::from(folders.map(|name| project_root().join(name)));
    let mut code = String::new();
    while let Some(folder) = folders.pop() {
        let entries = folder.read_dir().expect("a folder");
        let paths = entries.map(|entry| entry.expect("an entry").path());
        for path in paths.filter(|path| !is_for_tests(path)) {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|found| found == "rs") {
                let text = read(&path);
                let text = text.split("#[cfg(test)]\nmod tests {").next();
                let mut parts = text.unwrap_or_default().split("\\\n");
                code += parts.next().unwrap_or_default();
                parts.for_each(|part| code += part.trim_start());
            }
        }
    }
    code
}

/// The messages that the manual explains, or their first words.
fn explained() -> Vec<String> {
    let [troubleshooting, runbooks] = ["troubleshooting.md", "runbooks.md"].map(page);
    // "- `message`, `another one`: cause"
    let others = troubleshooting.split("\n- `").skip(1).flat_map(|item| {
        let (messages, _) = item.split_once("`:").expect("a colon behind the messages");
        messages.split('`').step_by(2)
    });
    // "Log: `message`, `another one`."
    let of_conditions = runbooks.split("Log:").skip(1).flat_map(|rest| {
        let (messages, _) = rest
            .split_once("`.")
            .expect("a full stop behind the messages");
        messages.split('`').skip(1).step_by(2)
    });
    others.chain(of_conditions).map(str::to_owned).collect()
}

/// The message of a call to log: the last string among its own arguments. `call` is the code after the opening bracket.
fn message(call: &str) -> Option<&str> {
    let (mut depth, mut last) = (0, None);
    for (at, part) in call.split('"').enumerate() {
        if at % 2 == 1 {
            last = if depth == 0 { Some(part) } else { last };
            continue;
        }
        for character in part.chars() {
            match character {
                '(' => depth += 1,
                ')' if depth == 0 => return last,
                ')' => depth -= 1,
                _ => {}
            }
        }
    }
    None
}

#[test]
fn explained_log_messages_exist() {
    let code = code();
    let mut unknown = explained();
    unknown.retain(|message| !code.contains(&format!("\"{message}")));
    assert!(
        unknown.is_empty(),
        "no such messages in the code: {unknown:#?}"
    );
}

#[test]
fn warnings_and_errors_are_explained() {
    let (code, explained) = (code(), explained());
    let code = code.replace("compile_error!(", "");
    let calls = ["warn!(", "error!("]
        .into_iter()
        .flat_map(|start| code.split(start).skip(1));
    let mut messages = Vec::from_iter(calls.filter_map(message));
    assert!(messages.len() > 100, "only {} messages", messages.len());
    // The page explains all retries at once, and a constant's text is not seen here.
    messages.retain(|message| !message.ends_with("will retry") && !message.starts_with('{'));
    messages.retain(|message| !explained.iter().any(|start| message.starts_with(start)));
    assert!(
        messages.is_empty(),
        "add these to docs/runbooks.md or docs/troubleshooting.md: {messages:#?}"
    );
}
