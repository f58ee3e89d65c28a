//! The users' manual stands without the maintainers' notes, and its readers can find each page.

use std::path::Path;

use super::*;

/// The links from the manual into the maintainers' notes. Each backs a claim, and no task needs it.
const EVIDENCE: [(&str, &str); 6] = [
    ("README.md", "docs/testing.md#platforms"),
    ("docs/fencing.md", "design/mechanisms.md#fencing"),
    ("docs/safety.md", "design.md#2-rules"),
    ("docs/safety.md", "testing.md"),
    ("docs/servers.md", "testing.md#hosted-services"),
    ("docs/troubleshooting.md", "design/waiting.md"),
];

fn is_for_maintainers(path: &Path) -> bool {
    ["CONTRIBUTING.md", "docs/design.md", "docs/design", "docs/testing.md"]
        .iter()
        .any(|notes| path.starts_with(notes))
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(top().join(path)).expect("a file")
}

#[test]
fn the_manual_links_to_the_maintainers_notes_only_for_evidence() {
    let notes = r"(?m)(?:\]\(|^\[[^\]]+\]: )((?:\.\./|docs/)*(?:design|testing)[./][^)\s]+)";
    let mut links = found(notes, Page::prose);

    links.retain(|(path, link)| {
        let is_evidence = EVIDENCE.iter().any(|(page, to)| path == Path::new(page) && link == to);
        !is_for_maintainers(path) && !is_evidence
    });

    all(links, |_| false);
}

#[test]
fn the_readme_links_to_each_page_of_the_manual() {
    let readme = read("README.md");
    let manual = files("docs", &["md"]).into_iter().filter(|path| !is_for_maintainers(path));
    let manual = manual.map(|path| path.display().to_string());

    none(manual.filter(|path| !readme.contains(&format!("]({path}"))).collect());
}

/// A new caveat belongs on a page for looking things up.
#[test]
fn the_path_to_production_stays_short() {
    let path = ["README.md", "docs/guide.md", "docs/jobs.md", "docs/production.md"].map(read);
    let definition = regex(r"(?m)^\[[^\]]+\]: .*");
    let words = definition.replace_all(&path.concat(), "").split_whitespace().count();

    assert!(words <= 5_000, "{words} words");
}

#[test]
fn each_sample_that_builds_a_client_gives_it_a_prefix() {
    let mut samples = found(r"(?s)```rust[^\n]*\n(.*?)```", |page| page.text.clone());
    samples.retain(|(_, code)| code.contains("Redlock::builder") || code.contains("from_env"));

    assert!(samples.len() > 3, "{samples:?}");
    all(samples, |code| code.contains(".prefix(") || code.contains("from_env()"));
}

#[test]
fn the_index_of_symptoms_leads_to_each_entry() {
    let page = read("docs/troubleshooting.md");
    let (index, entries) = page.split_once("\n## ").expect("a section");
    let anchors: Vec<_> =
        entries.lines().filter_map(|line| line.strip_prefix("### ")).map(anchor).collect();

    assert!(anchors.len() > 20, "{anchors:?}");
    none(anchors.into_iter().filter(|to| !index.contains(&format!("](#{to})"))).collect());
}

/// Comments, messages and alerts name pages in plain text, which no link check sees.
#[test]
fn the_pages_that_other_files_name_exist() {
    let extensions = ["rs", "lua", "sh", "toml", "yml", "yaml", "json"];
    let folders = ["src", "cli", "tests", "benches", "examples", "scripts", "deploy"];
    let sources: Vec<_> = folders.iter().flat_map(|folder| files(folder, &extensions)).collect();

    let page = regex(r"\bdocs/[a-z/-]+\.md");
    let mut named = Vec::new();
    for path in sources {
        let source = read(&path);
        named.extend(page.find_iter(&source).map(|name| (path.clone(), name.as_str().to_owned())));
    }

    assert!(named.len() > 20, "{named:?}");
    all(named, |page| top().join(page).exists());
}
