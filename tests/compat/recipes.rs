//! The manual's functions compile where a service calls them: in a spawned task, with work that
//! borrows.
//!
//! Their doctests cannot show that, because the compiler checks `Send` only at the call of `spawn`.

use std::fs;
use std::process::Command;

use regex::Regex;

use crate::source::libraries;

const WORK: &str = "tokio::task::yield_now().await; panic!(\"{state}\")";

/// A value for a parameter of this type.
fn argument(kind: &str) -> String {
    let closure = Regex::new(r"^impl (Async)?Fn\w*\((\w*)\)").expect("a pattern");
    match closure.captures(kind) {
        Some(found) => {
            let parameter = if found[2].is_empty() { "" } else { "_" };
            match found.get(1) {
                Some(_) => format!("async |{parameter}| {{ {WORK} }}"),
                None => format!("|{parameter}| async {{ {WORK} }}"),
            }
        }
        None if kind.contains("Redlock") => "&redlock".to_owned(),
        None if kind.starts_with('&') => "&state".to_owned(),
        None => "Default::default()".to_owned(),
    }
}

/// For each function of a code block that takes its work as a closure, the block as a module that
/// spawns that function.
fn spawning_modules(block: &str) -> Vec<String> {
    let function = Regex::new(r"(?s)async fn (\w+)(?:<[^(]*>)?\(([^{]*)\{").expect("a pattern");
    let name = Regex::new(r"\b\w+: ").expect("a pattern");
    // Work that is `'static`, as for `run_to_completion`, cannot borrow.
    let with_work = function
        .captures_iter(block)
        .filter(|found| found[2].contains("Fn") && !found[2].contains("'static"));
    let module = |found: regex::Captures| {
        let parameters = found[2].split("where").next().unwrap_or_default();
        let arguments: Vec<_> = name.split(parameters).skip(1).map(argument).collect();
        let call = format!("{}({})", &found[1], arguments.join(", "));
        let caller = format!(
            "fn spawn(redlock: redquorum::Redlock, state: String) {{ tokio::spawn(async move {{ _ = {call}.await }}); }}"
        );
        format!("const _: () = {{\n{block}\n{caller}\n}};\n")
    };
    with_work.map(module).collect()
}

#[test]
#[ignore = "make compat"]
fn functions_of_the_manual_can_be_spawned_with_work_that_borrows() {
    let mut modules = Vec::new();
    for entry in fs::read_dir(harness::top().join("docs")).expect("the manual") {
        let page = fs::read_to_string(entry.expect("an entry").path()).unwrap_or_default();
        let blocks =
            page.split("\n```").filter_map(|block| block.strip_prefix("rust")?.split_once('\n'));
        modules.extend(blocks.flat_map(|(_, block)| spawning_modules(block)));
    }
    assert!(!modules.is_empty(), "no function was found");
    let scratch = tempfile::tempdir().expect("a folder");
    fs::write(scratch.path().join("recipes.rs"), modules.concat()).expect("written");

    let mut rustc = Command::new("rustc");
    rustc.args([
        "--edition=2024",
        "--crate-type=lib",
        "--emit=metadata",
        "--cap-lints=allow",
        "recipes.rs",
    ]);
    let output = rustc.args(libraries()).current_dir(&scratch).output().expect("rustc runs");

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
