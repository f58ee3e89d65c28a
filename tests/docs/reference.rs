//! What docs.rs shows stays true as items are added: the front page, the feature badges and the
//! deprecations.

use super::*;

fn read(path: impl AsRef<std::path::Path>) -> String {
    fs::read_to_string(top().join(path)).expect("a source")
}

fn front_page() -> String {
    read("src/lib.rs")
        .lines()
        .filter(|line| line.starts_with("//!"))
        .flat_map(|line| [line, "\n"])
        .collect()
}

/// The first group of each match in the library's sources, with its file.
fn in_sources(pattern: &str) -> Vec<(PathBuf, String)> {
    let pattern = regex(pattern);
    let mut found = Vec::new();
    for path in files("src", &["rs"]) {
        found.extend(
            pattern.captures_iter(&read(&path)).map(|found| (path.clone(), found[1].to_owned())),
        );
    }
    found
}

#[test]
fn each_root_item_is_in_a_table_of_the_front_page() {
    let root = read("src/lib.rs");
    let name = regex(r"\b[A-Z]\w+");
    let mut items = Vec::new();
    for export in regex(r"(?m)^((?:#\[.*\n)*)pub use ([^;]+);").captures_iter(&root) {
        if !export[1].contains("doc(hidden)") {
            items.extend(name.find_iter(&export[2]).map(|name| name.as_str().to_owned()));
        }
    }
    let tables: String = front_page().lines().filter(|line| line.starts_with("//! |")).collect();

    assert!(items.len() > 60, "{items:?}");
    none(items.into_iter().filter(|item| !tables.contains(&format!("[`{item}`]"))).collect());
}

#[test]
fn the_front_page_states_the_manifests_rust_version() {
    let manifest = read("Cargo.toml");
    let version =
        &regex(r#"rust-version = "(.+)""#).captures(&manifest).expect("a Rust version")[1];

    assert!(
        front_page().contains(&format!("Rust {version} or newer")),
        "the manifest has {version}"
    );
}

/// Automatic badges are off, so an item without its own would seem to need no feature.
#[test]
fn each_public_item_of_an_optional_feature_has_its_badge() {
    let feature = regex(r#"#\[cfg\(feature = "(.+)"\)\]"#);
    let mut items = in_sources(r"(?m)^((?: *#\[.*\n)+ *pub .*)");
    items.retain(|(path, item)| {
        let is_hidden = path.starts_with("src/node") || item.contains("doc(hidden)");
        // Other items get their badge from the module that exports them.
        let is_root_or_member = path.ends_with("lib.rs") || item.starts_with(' ');
        is_root_or_member && !is_hidden && feature.is_match(item)
    });

    assert!(items.len() >= 10, "{items:?}");
    all(items, |item| {
        if item.contains("pub mod ") {
            // A written badge would not reach the items that the module re-exports.
            return item.contains("#[cfg_attr(docsrs, doc(auto_cfg))]");
        }
        let condition = match &feature.captures(item).expect("a feature")[1] {
            "tls-no-provider" => r#"any(feature = "tls", feature = "tls-aws-lc-rs")"#.to_owned(),
            feature => format!(r#"feature = "{feature}""#),
        };
        item.contains(&format!("#[cfg_attr(docsrs, doc(cfg({condition})))]"))
    });
}
