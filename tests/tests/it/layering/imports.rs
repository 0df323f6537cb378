//! Reads from the sources which top-level modules of a crate import which. Tests and comments do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Each top-level module, and the others that it imports.
pub type Graph = BTreeMap<String, BTreeSet<String>>;

pub fn graph(src: &Path) -> Graph {
    let mut graph = Graph::new();
    // Each name that the crate's root imports, and the module that has it.
    let mut of_root: BTreeMap<String, String> = BTreeMap::new();
    let mut next = vec![src.to_owned()];
    while let Some(path) = next.pop() {
        let below = path.strip_prefix(src).expect("a path below src");
        let below = below.with_extension("");
        let mut module: Vec<&str> = below.iter().filter_map(|part| part.to_str()).collect();
        if module.last().is_some_and(|name| is_skipped(name)) {
            continue;
        }
        if let Ok(entries) = path.read_dir() {
            next.extend(entries.map(|entry| entry.expect("an entry").path()));
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        module.pop_if(|name| *name == "mod");
        let code = product_code(&std::fs::read_to_string(&path).expect("a source file"));
        if module == ["lib"] || module == ["main"] {
            for statement in code.split("use ").skip(1) {
                let statement = statement.split(';').next().unwrap_or_default();
                let mut names = words(statement).filter(|word| *word != "crate");
                let from = names.next().unwrap_or_default();
                of_root.extend(names.map(|name| (name.to_owned(), from.to_owned())));
            }
        } else {
            let imported = graph.entry(module[0].to_owned()).or_default();
            imported.extend(names_in_root(&code, module.len()));
        }
    }
    let module_of = |name: &String| {
        let mut candidates = [Some(name), of_root.get(name)].into_iter().flatten();
        candidates.find(|name| graph.contains_key(*name)).cloned()
    };
    let resolved = graph.iter().map(|(module, names)| {
        let others = names.iter().filter_map(module_of);
        (
            module.clone(),
            others.filter(|other| other != module).collect(),
        )
    });
    resolved.collect()
}

/// The modules that import themselves through others.
pub fn in_circles(graph: &Graph) -> Vec<&str> {
    let is_in_circle = |module: &&String| {
        let mut reached = BTreeSet::new();
        let mut next: Vec<&String> = graph[*module].iter().collect();
        while let Some(other) = next.pop() {
            if reached.insert(other) {
                next.extend(&graph[other]);
            }
        }
        reached.contains(*module)
    };
    graph
        .keys()
        .filter(is_in_circle)
        .map(String::as_str)
        .collect()
}

fn is_skipped(name: &str) -> bool {
    name.ends_with("_test") || ["tests", "testing", "bin"].contains(&name)
}

/// The lines without comments and without inline modules of tests.
fn product_code(text: &str) -> String {
    let mut code = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let opens_module = |next: &&str| next.contains("mod ") && next.ends_with('{');
        if line == "#[cfg(test)]" && lines.peek().is_some_and(opens_module) {
            lines.find(|line| *line == "}");
        } else if !line.trim_start().starts_with("//") {
            code.push_str(line);
            code.push('\n');
        }
    }
    code
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|c: char| !c.is_alphanumeric() && c != '_');
    parts.filter(|word| !word.is_empty())
}

/// The names in the crate's root with which paths begin, in a module that is `depth` levels below the root.
fn names_in_root(code: &str, depth: usize) -> BTreeSet<String> {
    let up = "super::".repeat(depth);
    let mut firsts = Vec::new();
    for path in code.split("crate::").skip(1).chain(code.split(&up).skip(1)) {
        firsts.push(path);
        let mut open = 0;
        for (at, c) in path.char_indices() {
            open += i32::from(c == '{') - i32::from(c == '}');
            if open <= 0 {
                break;
            }
            if open == 1 && c == ',' {
                firsts.push(path[at..].split('}').next().unwrap_or_default());
            }
        }
    }
    let names = firsts.into_iter().filter_map(|path| words(path).next());
    names.map(str::to_owned).collect()
}

#[test]
fn imports_are_found_in_every_form_and_circles_among_them() {
    let text = "use crate::{a::{x, y}, b,\n};\nuse super::super::c::z;\nuse super::own;\n// crate::comment\n\
                #[cfg(test)]\nmod tests {\n    use crate::test;\n}\nfn f() { crate::d::g(); }\n";
    let names = names_in_root(&product_code(text), 2);
    assert_eq!(Vec::from_iter(names), ["a", "b", "c", "d"]);

    let edges = [("a", "b"), ("b", "c"), ("c", "b")];
    let graph =
        Graph::from(edges.map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()]))));
    assert_eq!(in_circles(&graph), ["b", "c"]);
}
