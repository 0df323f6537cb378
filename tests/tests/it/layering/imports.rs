//! Reads from the sources which top-level modules of a crate import which. Tests and comments do not count.
//! A module that uses an item of the crate's root also imports all that the item uses. Names are compared as text, so
//! a variant in the root counts as a use of a type with the same name. The root's macros are not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Each top-level module, and the others that it imports.
pub type Graph = BTreeMap<String, BTreeSet<String>>;

pub fn graph(src: &Path) -> Graph {
    let mut graph = Graph::new();
    let mut root = String::new();
    let mut code_of_modules: BTreeMap<String, String> = BTreeMap::new();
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
            root += &code;
        } else {
            let imported = graph.entry(module[0].to_owned()).or_default();
            imported.extend(names_in_root(&code, module.len()));
            *code_of_modules.entry(module[0].to_owned()).or_default() += &code;
        }
    }
    let of_root = sources_of_names(&root, &code_of_modules);
    let resolved = graph.iter().map(|(module, names)| {
        let others = reached(&of_root, names).into_iter();
        let others = others.filter(|other| graph.contains_key(*other) && *other != module);
        (module.clone(), others.cloned().collect())
    });
    resolved.collect()
}

/// The modules that import themselves through others.
pub fn in_circles(graph: &Graph) -> Vec<&str> {
    graph
        .iter()
        .filter(|(module, imported)| reached(graph, imported).contains(module))
        .map(|(module, _)| module.as_str())
        .collect()
}

/// `start`, and all names that edges lead to from there.
fn reached<'a>(edges: &'a Graph, start: &'a BTreeSet<String>) -> BTreeSet<&'a String> {
    let mut reached = BTreeSet::new();
    let mut next = Vec::from_iter(start);
    while let Some(name) = next.pop() {
        if reached.insert(name) {
            next.extend(edges.get(name).into_iter().flatten());
        }
    }
    reached
}

/// Leads from each name that the crate's root imports to its module, and from each that it defines to the names in the
/// definition.
fn sources_of_names(root: &str, code_of_modules: &BTreeMap<String, String>) -> Graph {
    let mut sources = Graph::new();
    let mut add = |name: &str, source: &str| {
        if !code_of_modules.contains_key(name) {
            let of_name = sources.entry(name.to_owned()).or_default();
            of_name.insert(source.to_owned());
        }
    };
    for item in items(root) {
        let is_name = |word: &&str| !["pub", "crate", "self"].contains(word);
        if words(&item).find(is_name) == Some("use") {
            let (_, tree) = item.split_once("use ").expect("formatted code");
            for path in paths(
                tree.trim_start_matches("crate::")
                    .trim_start_matches("self::"),
            ) {
                let from = words(path).find(is_name).unwrap_or_default();
                let names = path
                    .split(',')
                    .filter_map(|leaf| words(leaf).filter(is_name).last());
                names.for_each(|name| add(name, from));
                if let Some(code) = code_of_modules.get(from).filter(|_| path.contains('*')) {
                    let public = code.lines().filter(|line| line.starts_with("pub"));
                    public.filter_map(name_of).for_each(|name| add(name, from));
                }
            }
        } else if let Some(name) = name_of(&item) {
            // A variable may have the name of a module.
            let is_variable =
                |word| code_of_modules.contains_key(word) && !item.contains(&format!("{word}::"));
            let used = words(&item).filter(|word| !is_variable(*word));
            used.for_each(|word| add(name, word));
        }
    }
    sources
}

/// Splits formatted code before each word or attribute in the first column.
fn items(code: &str) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for line in code.split_inclusive('\n') {
        let begins = line.starts_with(|c: char| c.is_alphabetic() || c == '#') && line != "where\n";
        match items.last_mut() {
            Some(item) if !begins => *item += line,
            _ => items.push(line.to_owned()),
        }
    }
    items
}

/// The name that an item defines. For an `impl`, that is its type.
fn name_of(item: &str) -> Option<&str> {
    const KINDS: [&str; 8] = [
        "const", "enum", "fn", "impl", "static", "struct", "trait", "type",
    ];
    let head = item.split(['{', '\n']).next()?;
    let mut open = 0;
    let without_generics = head.split_inclusive(['<', '>']).filter(|part| {
        let is_outside = open == 0;
        let closes = part.ends_with('>') && !part.ends_with("->");
        open += i32::from(part.ends_with('<')) - i32::from(closes);
        is_outside
    });
    let head = without_generics.flat_map(words);
    let mut from_kind = head.skip_while(|word| !KINDS.contains(word));
    match from_kind.next()? {
        "impl" => from_kind.last(),
        _ => from_kind.find(|word| *word != "fn"),
    }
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

/// The paths in the braces with which `text` begins, or else `text` itself.
fn paths(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return vec![text];
    }
    let (mut paths, mut open, mut start) = (Vec::new(), 0, 1);
    for (at, c) in text.char_indices() {
        open += i32::from(c == '{') - i32::from(c == '}');
        if open == 0 || (open == 1 && c == ',') {
            paths.push(&text[start..at]);
            start = at + 1;
        }
        if open == 0 {
            break;
        }
    }
    paths
}

/// The names in the crate's root with which paths begin, in a module that is `depth` levels below the root.
pub fn names_in_root(code: &str, depth: usize) -> BTreeSet<String> {
    let up = "super::".repeat(depth);
    let roots = code.match_indices("crate::").chain(code.match_indices(&up));
    let below_root = roots.map(|(at, root)| &code[at + root.len()..]);
    let mut firsts = Vec::from_iter(below_root.flat_map(paths));
    // A macro can make a path of any type that its file names.
    if code.contains("crate::$") {
        firsts.extend(words(code).filter(|word| word.starts_with(char::is_uppercase)));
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
    assert!(names_in_root("impl Body for crate::$name {}\nbodies! { Item }", 1).contains("Item"));
    assert!(names_in_root("use super::super::{super::a, b};", 1).contains("b"));

    let edges = [("a", "b"), ("b", "c"), ("c", "b")];
    let graph =
        Graph::from(edges.map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()]))));
    assert_eq!(in_circles(&graph), ["b", "c"]);
}

#[test]
fn circles_through_the_root_of_a_crate_are_found() {
    for (root, expected) in [
        ("pub use b::Item;\n", &["a", "b"][..]),
        ("pub use self::b::Item;\n", &["a", "b"]),
        ("pub struct Item(fn(b::Part));\n", &["a", "b"]),
        ("pub use {a::{X, Y}, b::Item};\n", &["a", "b"]),
        ("pub use crate::{a::X, b::{Item, Part}};\n", &["a", "b"]),
        ("pub use b::Part as Item;\n", &["a", "b"]),
        ("pub use b::Item as Other;\npub struct Item;\n", &[]),
        ("pub use b::*;\n", &["a", "b"]),
        (
            "use b::Part;\npub struct Item {\n    part: Part,\n}\n",
            &["a", "b"],
        ),
        (
            "impl<T: Fn() -> u8> Drop for Item<T> {\n    fn drop() { end() }\n}\nfn end() { b::f() }\n",
            &["a", "b"],
        ),
        (
            "pub struct Item {\n    b: u8,\n}\nfn start() { b::f() }\n",
            &[],
        ),
    ] {
        let src = tempfile::tempdir().expect("a temporary folder");
        for (file, code) in [
            ("lib.rs", root),
            ("a.rs", "use crate::Item;\n"),
            ("b.rs", "use crate::a;\npub struct Item;\n"),
        ] {
            std::fs::write(src.path().join(file), code).expect("the folder is writable");
        }
        assert_eq!(in_circles(&graph(src.path())), expected, "{root}");
    }
}
