//! No modules of the library or the CLI import each other in a circle.
//!
//! The test reads the `use` declarations of each file, and follows re-exports to the module that
//! defines a name. A module's imports from its own submodules do not count, since they are parts of
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::layers::{files, is_test};

/// The names from the crate's root down to a module or an item.
type ItemPath = Vec<String>;

/// What each module imports.
type Imports = BTreeMap<ItemPath, Vec<ItemPath>>;

/// The paths that a file imports outside its inline modules and functions, from the crate's root.
fn parse(module: &[String], text: &str) -> Vec<ItemPath> {
    let mut paths = Vec::new();
    for start in ["\nuse ", "\npub use ", "\npub(crate) use ", "\npub(super) use "] {
        for (tree, _) in text.split(start).skip(1).filter_map(|rest| rest.split_once(';')) {
            let mut open_groups = Vec::new();
            let mut path = module.to_vec();
            for part in format!("{tree},").split_inclusive(['{', ',', '}']) {
                let (names, delimiter) = part.split_at(part.len() - 1);
                for name in names.split("::").filter_map(|name| name.split_whitespace().next()) {
                    match name {
                        "crate" => path.clear(),
                        "super" => drop(path.pop()),
                        "self" => {}
                        name => path.push(name.to_owned()),
                    }
                }
                if delimiter == "{" {
                    open_groups.push(path.clone());
                } else if !names.trim().is_empty() {
                    paths.push(path.clone());
                }
                if delimiter == "}" {
                    open_groups.pop();
                }
                path = open_groups.last().cloned().unwrap_or_default();
            }
        }
    }
    paths
}

/// The module that defines what `path` names.
fn definer<'a>(imports: &'a Imports, path: &'a [String]) -> &'a [String] {
    let length =
        (0..=path.len()).rfind(|length| imports.contains_key(&path[..*length])).unwrap_or(0);
    let (module, name) = (&path[..length], path.get(length));
    // A path from another crate reads like one from a submodule that does not exist.
    let is_ours =
        |import: &ItemPath| !import.starts_with(module) || imports.contains_key(&import[..=length]);
    let export = imports[module]
        .iter()
        .find(|import| name.is_some() && import.last() == name && is_ours(import));
    export.map_or(module, |export| definer(imports, export))
}

/// The imports that are on a cycle, or lead from one cycle to another.
fn cycles(imports: &Imports) -> Vec<String> {
    let mut edges = BTreeSet::new();
    for (module, paths) in imports {
        let others = paths.iter().map(|path| definer(imports, path));
        edges.extend(
            others.filter(|other| !other.starts_with(module)).map(|other| (&module[..], other)),
        );
    }
    loop {
        let (importers, imported): (BTreeSet<_>, BTreeSet<_>) = edges.iter().copied().unzip();
        let before = edges.len();
        edges.retain(|(from, to)| imported.contains(from) && importers.contains(to));
        if edges.len() == before {
            return edges
                .iter()
                .map(|(from, to)| format!("{} imports {}", from.join("::"), to.join("::")))
                .collect();
        }
    }
}

#[track_caller]
fn assert_no_cycle(folder: &str, min_imports: usize) {
    let root = harness::top().join(folder);
    let mut imports = Imports::new();
    for (file, _) in files(&root, None).iter().filter(|(file, _)| !is_test(file, &root)) {
        let relative = file.strip_prefix(&root).expect("a source").with_extension("");
        let names = relative.iter().map(|name| name.to_string_lossy().into_owned());
        let module: ItemPath =
            names.filter(|name| !["mod", "lib", "main"].contains(&name.as_str())).collect();
        let paths = parse(&module, &fs::read_to_string(file).expect("a source"));
        imports.insert(module, paths);
    }

    assert!(imports.values().flatten().count() > min_imports, "too few imports found");
    let cycles = cycles(&imports);
    assert!(cycles.is_empty(), "{}", cycles.join("\n"));
}

#[test]
fn the_library_has_no_import_cycle() {
    assert_no_cycle("src", 2_000);
}

#[test]
fn the_cli_has_no_import_cycle() {
    assert_no_cycle("cli/src", 1_000);
}

#[test]
fn a_cycle_is_found_through_groups_and_re_exports() {
    let sources = [
        ("", "\npub use a::b::B;"),
        ("a", "\nuse self::c::C;"),
        ("a b", "\nuse std::fmt;\nuse super::{\n    A,\n    c::{self, C as D},\n};"),
        ("a c", "\nuse crate::B;"),
    ];
    let imports = sources.map(|(module, text)| {
        let module: ItemPath = module.split_whitespace().map(str::to_owned).collect();
        let paths = parse(&module, text);
        (module, paths)
    });
    assert_eq!(cycles(&imports.into()), ["a::b imports a::c", "a::c imports a::b"]);
}
