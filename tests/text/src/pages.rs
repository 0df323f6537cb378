//! Rules for all pages: lines fit into a terminal, links have a target, and the index lists every page.

use std::path::{Path, PathBuf};

use super::{project_root, read};

const COLUMNS_MAX: usize = 120;

/// All Markdown pages in the root folder, in docs/ and in its folders.
fn pages() -> Vec<PathBuf> {
    let root = project_root();
    let folders = ["", "docs", "docs/contributing", "docs/design"].map(|name| root.join(name));
    let entries = folders
        .iter()
        .flat_map(|folder| folder.read_dir().expect("a folder"));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let pages = paths.filter(|path| path.extension().is_some_and(|found| found == "md"));
    pages.collect()
}

fn name(page: &Path) -> String {
    let name = page.strip_prefix(project_root()).unwrap_or(page);
    name.display().to_string()
}

#[test]
fn pages_fit_into_a_terminal() {
    let mut long = Vec::new();
    for page in pages() {
        for (number, line) in (1..).zip(read(&page).lines()) {
            let columns = line.chars().count();
            if columns > COLUMNS_MAX {
                long.push(format!("{}:{number}: {columns} columns", name(&page)));
            }
        }
    }
    assert!(long.is_empty(), "too long:\n  {}", long.join("\n  "));
}

/// Targets of `[text](target)`, outside of code.
fn links(text: &str) -> Vec<&str> {
    let prose = text.split("```").step_by(2);
    let after = prose.flat_map(|prose| prose.split("](").skip(1));
    after
        .filter_map(|rest| Some(rest.split_once(')')?.0))
        .collect()
}

/// The anchors of headings, as GitHub makes them.
fn anchors(text: &str) -> Vec<String> {
    let prose = text.split("```").step_by(2).flat_map(str::lines);
    let headings = prose.filter(|line| line.starts_with('#'));
    let headings = headings.map(|line| line.trim_matches(['#', ' ']));
    let anchor = |heading: &str| {
        let kept = heading
            .chars()
            .filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    headings.map(anchor).collect()
}

#[test]
fn links_have_a_target() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = read(&page);
        for link in links(&text)
            .into_iter()
            .filter(|link| !link.contains("://"))
        {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.with_file_name("").join(file),
            };
            let is_there = target.exists()
                && (anchor.is_empty()
                    || anchors(&read(&target)).iter().any(|found| found == anchor));
            if !is_there {
                broken.push(format!("{}: {link}", name(&page)));
            }
        }
    }
    assert!(
        broken.is_empty(),
        "links without a target:\n  {}",
        broken.join("\n  ")
    );
}

#[test]
fn the_index_lists_every_page() {
    let docs = project_root().join("docs");
    let index = docs.join("README.md");
    let text = read(&index);
    let listed = Vec::from_iter(links(&text).into_iter().map(|link| docs.join(link)));
    let mut missing = pages();
    missing.retain(|page| page.starts_with(&docs) && !page.starts_with(docs.join("design")));
    missing.retain(|page| *page != index && !listed.contains(page));
    assert!(missing.is_empty(), "not in docs/README.md: {missing:#?}");
}
