//! The layers of the library: each imports only from lower layers, and only the public interface
//! imports from itself.
//!
//! The test reads the sources. A file depends on everything that its code names by `crate::…`.
//! Comments do not count, and tests inside the library may use everything.

use std::fs;
use std::path::{Path, PathBuf};

use super::regex;

/// The layers, the lowest first. Layers in one row do not import from each other.
const LAYERS: &[&[&str]] = &[
    &["protocol", "sync", "task"],
    &["clock", "metrics"],
    &["hazard"],
    &["config"],
    &["registry"],
    &["node"],
    &["runtime"],
    &["client"],
    &["blocking", "testing"],
];

/// Files and folders that are tests as a whole, by their names.
const TESTS: &[&str] = &["tests.rs", "tests", "fixtures.rs"];

/// The row of a layer. A name at the root of the crate belongs to the public interface.
fn row(layer: &str) -> Option<usize> {
    let layer = if layer.starts_with(char::is_uppercase) { "client" } else { layer };
    LAYERS.iter().position(|row| row.contains(&layer))
}

/// All Rust files below a folder, with their layer.
pub(super) fn files(folder: &Path, layer: Option<&str>) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder of sources") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        let layer = layer.unwrap_or(&name);
        if path.is_dir() {
            found.extend(files(&path, Some(layer)));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push((path.clone(), layer.to_owned()));
        }
    }
    found
}

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric() && c != '_'
}

/// The names right after `root` in the code of a file, with their lines.
fn imports<'a>(text: &'a str, root: &str) -> Vec<(usize, &'a str)> {
    let mut found = Vec::new();
    let mut lines = text.lines().enumerate().peekable();
    while let Some((number, line)) = lines.next() {
        let opens_module =
            lines.peek().is_some_and(|(_, next)| next.starts_with("mod ") && next.ends_with('{'));
        if opens_module && (line == "#[cfg(test)]" || line.starts_with("#[cfg(all(test,")) {
            lines.find(|(_, line)| *line == "}");
        } else if !line.trim().starts_with("//") {
            for part in line.split(root).skip(1) {
                let paths = match part.strip_prefix('{') {
                    Some(group) => group.split(", ").collect(),
                    None => vec![part],
                };
                found.extend(
                    paths
                        .iter()
                        .filter_map(|path| path.split(is_separator).next())
                        .map(|name| (number + 1, name)),
                );
            }
        }
    }
    found
}

pub(super) fn is_test(path: &Path, root: &Path) -> bool {
    path.strip_prefix(root)
        .expect("a source")
        .iter()
        .any(|part| TESTS.iter().any(|test| part == *test))
}

/// Requires that each module in `folder`, whose Rust path is `prefix`, imports only from itself and
/// from lower `rows`. The rows begin with the lowest. A name that the folder's `mod.rs` re-exports
/// counts for the module that it comes from.
fn assert_imports_go_down(folder: &str, prefix: &str, rows: &[&str], at_least: usize) {
    let root = harness::top().join(folder);
    let front_page = fs::read_to_string(root.join("mod.rs")).expect("a front page");
    let exports = regex(r"pub use (\w+)::([^;]*);");
    let module_of = |name: &str| {
        let export = exports
            .captures_iter(&front_page)
            .find(|it| it[2].split(is_separator).any(|word| word == name));
        export
            .filter(|_| name.starts_with(char::is_uppercase))
            .map_or(name.to_owned(), |it| it[1].to_owned())
    };
    let level =
        |name: &str| rows.iter().position(|row| row.split(' ').any(|module| module == name));
    let (mut judged, mut upward) = (0, Vec::new());
    for (path, module) in files(&root, None) {
        if module == "mod" || is_test(&path, &root) {
            continue;
        }
        let own = level(&module).unwrap_or_else(|| panic!("{} is in no row", path.display()));
        let text = fs::read_to_string(&path).expect("a source");
        let depth =
            path.iter().count() - root.iter().count() - usize::from(path.ends_with("mod.rs"));
        for (line, name) in
            [imports(&text, prefix), imports(&text, &"super::".repeat(depth))].concat()
        {
            judged += 1;
            let other = module_of(name);
            // Most of the client's modules add methods to `Redlock`.
            if other != module
                && name != "Redlock"
                && level(&other).is_none_or(|other| other >= own)
            {
                upward.push(format!("{}:{line}: {module} imports {name}", path.display()));
            }
        }
    }
    assert!(judged > at_least, "only {judged} imports found");
    assert!(upward.is_empty(), "{}", upward.join("\n"));
}

#[test]
fn the_protocols_folders_import_only_from_lower_ones() {
    let rows = ["lock", "nodes", "primitives", "load", "waiting", "request"];
    assert_imports_go_down("src/protocol", "crate::protocol::", &rows, 200);
}

/// The simulation can replay the protocol only as long as no other crate takes part in it.
#[test]
fn the_protocol_uses_no_crate_but_std() {
    let manifest = fs::read_to_string(harness::top().join("Cargo.toml")).expect("the manifest");
    let (_, dependencies) = manifest.split_once("\n[dependencies]").expect("dependencies");
    let (dependencies, _) = dependencies.split_once("[dev-dependencies]").expect("their end");
    let crates: Vec<_> = regex(r"(?m)^([\w-]+) = ")
        .captures_iter(dependencies)
        .map(|name| name[1].replace('-', "_"))
        .collect();
    assert!(crates.iter().any(|name| name == "tokio"), "{crates:?}");

    let path_into_a_crate = regex(&format!(r"(^|[^\w:]|[^\w>]::)({})::", crates.join("|")));
    let root = harness::top().join("src/protocol");
    let mut uses = Vec::new();
    for (path, _) in files(&root, None).into_iter().filter(|(path, _)| !is_test(path, &root)) {
        let text = fs::read_to_string(&path).expect("a source");
        let code = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        let name = path.strip_prefix(&root).expect("a source").display();
        uses.extend(
            code.filter(|line| path_into_a_crate.is_match(line)).map(|it| format!("{name}: {it}")),
        );
    }

    // The one exception is `FencingToken`, which applications serialize.
    let exception = r#"lock/fencing.rs: #[cfg_attr(feature = "serde", derive(serde::"#;
    assert!(matches!(&uses[..], [only] if only.starts_with(exception)), "{uses:#?}");
}

#[test]
fn the_runtimes_folders_import_only_from_lower_ones() {
    let rows = ["executor", "epoch", "query", "lease", "request", "tasks"];
    assert_imports_go_down("src/runtime", "crate::runtime::", &rows, 30);
}

#[test]
fn the_clients_folders_import_only_from_lower_ones() {
    let rows = [
        "boxed",
        "report parts",
        "error",
        "nodes",
        "lock inspect",
        "primitives resume shortcuts with_lock",
        "setup",
    ];
    assert_imports_go_down("src/client", "crate::client::", &rows, 80);
}

#[test]
fn the_modules_of_the_run_command_import_only_from_lower_ones() {
    let rows = [
        "process calendar help",
        "args",
        "job",
        "period_checks standby",
        "lock scheduled messages",
        "supervisor",
        "lifecycle",
    ];
    assert_imports_go_down("cli/src/commands/run", "crate::commands::run::", &rows, 30);
}

/// Invariant: imports go downwards only.
#[test]
fn layers_import_only_from_lower_layers() {
    let root = harness::top().join("src");
    let (mut judged, mut upward) = (0, Vec::new());
    for (path, layer) in files(&root, None) {
        let (Some(own), false) = (row(&layer), is_test(&path, &root)) else { continue };
        let text = fs::read_to_string(&path).expect("a source");
        for (line, name) in imports(&text, "crate::") {
            judged += 1;
            let place = format!("{}:{line}", path.strip_prefix(&root).unwrap_or(&path).display());
            match row(name) {
                Some(other) if other < own || name == layer => {}
                // A type at the root belongs to the public interface.
                Some(other) if other == own && name.starts_with(char::is_uppercase) => {}
                Some(_) => upward.push(format!("{place}: {layer} imports {name}")),
                None => upward.push(format!("{place}: {name} is in no layer")),
            }
        }
    }
    assert!(judged > 300, "only {judged} imports found");
    assert!(upward.is_empty(), "{}", upward.join("\n"));
}

/// Invariant: every folder and file of the library has its layer.
#[test]
fn every_module_belongs_to_a_layer() {
    let root = harness::top().join("src");
    let known =
        |name: &str| row(name).is_some() || ["lib", "docs", "macros", "bin"].contains(&name);
    for (path, layer) in files(&root, None) {
        assert!(known(&layer), "{} is in no layer", path.display());
    }
}

/// The imports that the reader has to find, and text that it has to ignore.
#[test]
fn the_import_parser_finds_imports_and_ignores_other_text() {
    let text = "//! [`crate::client`]\nuse crate::node::{self, Node};\nlet x = crate::metrics::a(crate::Lost);\n\
                // crate::blocking\n\
                #[cfg(feature = \"testing\")]\nuse crate::registry::X;\n#[cfg(test)]\nmod tests {\n\
                use crate::client::Y;\n}\n#[cfg(test)]\nmod tests;\nuse crate::{runtime::Z, task};\n";
    assert_eq!(
        imports(text, "crate::"),
        [(2, "node"), (3, "metrics"), (3, "Lost"), (6, "registry"), (13, "runtime"), (13, "task")]
    );
}
