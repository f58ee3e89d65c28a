//! The manual's Rust code is compiled, and it and the example programs follow the manual's advice.

#[expect(dead_code, reason = "only compiled")]
#[path = "migrated.rs"]
mod migrated;
#[expect(dead_code, reason = "most calls are only compiled")]
#[path = "readme_calls.rs"]
mod readme_calls;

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

/// File operations and threads go on after `run` has dropped the work, beside the next holder.
#[test]
fn work_under_run_stops_when_it_is_dropped() {
    let mut blocks = found(r"(?s)```(?:rust|diff)[^\n]*\n(.*?)```", |page| page.text.clone());
    for path in files("src", &["rs"]) {
        let source = fs::read_to_string(top().join(&path)).expect("a source");
        blocks.extend(source.split("```").skip(1).step_by(2).map(|block| (path.clone(), block.to_owned())));
    }
    let goes_on = regex(r"fs::|spawn_blocking");
    all(blocks, |code| !(code.contains(".run(") && goes_on.is_match(code)));
}

/// Except with glibc, `process::exit` does not wait for the releases of dropped guards.
#[test]
fn programs_return_from_main() {
    let mut programs = found(r"(?s)```rust[^\n]*\n(.*?)```", |page| page.text.clone());
    for path in files("examples", &["rs"]) {
        let source = fs::read_to_string(top().join(&path)).expect("a source");
        programs.push((path, source));
    }
    all(programs, |code| !code.contains("exit("));
}

/// Rustdoc does not compile a table, so the calls are repeated in a module of this test.
#[test]
fn the_calls_in_the_readmes_tables_compile() {
    let readme = fs::read_to_string(top().join("README.md")).expect("the README");
    let rows = readme.lines().filter(|line| line.starts_with('|'));
    let code = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let calls: Vec<_> =
        code.filter(|code| code.contains('(')).map(|call| ("README.md".into(), call.to_owned())).collect();

    assert!(calls.len() > 10, "{calls:?}");
    all(calls, |call| include_str!("readme_calls.rs").contains(call));
}

#[test]
fn example_programs_use_run() {
    // Their holders must outlive their locks, which `run` prevents.
    let with_late_holders = ["fencing.rs", "invoices.rs"];
    let mut programs = files("examples", &["rs"]);
    programs.retain(|path| {
        !path.ends_with("mod.rs") && !with_late_holders.iter().any(|name| path.ends_with(name))
    });
    programs.push("tests/memory/users_service.rs".into());

    let other_form = regex(r"WithLockError|with_lock|\.with\((async|\|)");
    let run = regex(r"\.run(_to_completion)?\(");
    let deviates = |path: &&PathBuf| {
        let source = fs::read_to_string(top().join(path)).expect("a source");
        !run.is_match(&source) || other_form.is_match(&source)
    };
    none(programs.iter().filter(deviates).map(|path| path.display().to_string()).collect());
}
