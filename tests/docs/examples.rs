//! The manual's Rust code is compiled.

#[expect(dead_code, reason = "only compiled")]
#[path = "migrated.rs"]
mod migrated;

use super::*;

#[test]
fn every_page_with_rust_code_is_a_doctest() {
    let library = fs::read_to_string(top().join("src/lib.rs")).expect("the crate root");
    let pages = found(r"(?m)^```(rust)", |page| page.text.clone());
    let paths = pages.into_iter().map(|(path, _)| (path.clone(), path.display().to_string())).collect();
    all(paths, |path| library.contains(&format!("#[doc = include_str!(\"../{path}\")]")));
}

/// Rustdoc does not compile a diff, so its result is a module of this test.
#[test]
fn the_migration_diff_results_in_code_that_compiles() {
    let diffs = found(r"(?s)```diff\n(.*?)```", |page| page.text.clone());
    let [(_, diff)] = &diffs[..] else { panic!("one diff is compiled, but there are {}", diffs.len()) };

    let kept = diff.lines().filter(|line| !line.starts_with('-'));
    let result: String = kept.flat_map(|line| [line.get(1..).unwrap_or_default(), "\n"]).collect();
    assert_eq!(result, include_str!("migrated.rs"));
}
