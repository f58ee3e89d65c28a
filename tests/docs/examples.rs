//! The manual's Rust code is compiled: as a doctest, as a module of this test, or as part of the
//! example service.

#[expect(dead_code, reason = "only compiled")]
#[path = "guide_calls.rs"]
mod guide_calls;
#[expect(dead_code, reason = "only compiled")]
#[path = "migrated.rs"]
mod migrated;

use super::*;

#[test]
fn every_page_with_rust_code_is_a_doctest() {
    let library = fs::read_to_string(top().join("src/lib.rs")).expect("the crate root");
    let pages = found(r"(?m)^```(rust)", |page| page.text.clone());
    let paths =
        pages.into_iter().map(|(path, _)| (path.clone(), path.display().to_string())).collect();
    all(paths, |path| library.contains(&format!("#[doc = include_str!(\"../{path}\")]")));
}

/// Rustdoc does not compile a diff, so its result is a module of this test.
#[test]
fn the_migration_diff_results_in_code_that_compiles() {
    let diffs = found(r"(?s)```diff\n(.*?)```", |page| page.text.clone());
    let [(_, diff)] = &diffs[..] else {
        panic!("one diff is compiled, but there are {}", diffs.len())
    };

    let kept = diff.lines().filter(|line| !line.starts_with('-'));
    let result: String = kept.flat_map(|line| [line.get(1..).unwrap_or_default(), "\n"]).collect();
    assert_eq!(result, include_str!("migrated.rs"));
}

/// Rustdoc does not compile a test function, so the sample is also a test of its own.
#[test]
fn the_sample_tests_are_those_that_run_on_the_compose_nodes() {
    let page = fs::read_to_string(top().join("docs/service-tests.md")).expect("the page");
    let (_header, sample) = include_str!("../compose.rs").split_once("\n\n").expect("a header");
    assert!(page.contains(&format!("```rust,no_run\n{sample}```")));
}

/// A block that rustdoc ignores names a file of the service in its first line, and quotes whole
/// lines of that file.
#[test]
fn excerpts_equal_the_example_service() {
    let unindented = |code: &str| {
        code.lines().fold("\n".to_owned(), |text, line| text + line.trim_start() + "\n")
    };
    all(found(r"(?s)```[a-z,]*ignore\n(.*?)```", |page| page.text.clone()), |block| {
        let Some((file, code)) =
            block.strip_prefix("// examples/service/").and_then(|rest| rest.split_once('\n'))
        else {
            return false;
        };
        let source = fs::read_to_string(top().join("examples/service").join(file));
        source.is_ok_and(|source| unindented(&source).contains(&unindented(code)))
    });
}

/// Rustdoc does not compile a table, so the calls are repeated in a module of this test.
#[test]
fn the_calls_in_the_guides_tables_compile() {
    let guide = fs::read_to_string(top().join("docs/guide.md")).expect("the guide");
    let rows = guide.lines().filter(|line| line.starts_with('|'));
    let code = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let calls: Vec<_> = code
        .filter(|code| code.contains('('))
        .map(|call| ("docs/guide.md".into(), call.to_owned()))
        .collect();

    assert!(calls.len() > 5, "{calls:?}");
    all(calls, |call| include_str!("guide_calls.rs").contains(call));
}
