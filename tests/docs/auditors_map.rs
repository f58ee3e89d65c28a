//! The map for the auditor, in `docs/design.md`, names what exists, and all code that cites a rule.

use super::*;

const OTHER_RULES: [&str; 2] = ["Restart delay", "Groups"];

fn read(path: impl Into<PathBuf>) -> String {
    let path = top().join(path.into());
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The rows of the table under a heading, without its head.
fn rows(heading: &str) -> Vec<Vec<String>> {
    let page = read("docs/design.md");
    let (_, section) = page.split_once(&format!("\n### {heading}\n")).expect("the heading");
    let table = section.lines().skip_while(|line| !line.starts_with('|'));
    let rows = table.take_while(|line| line.starts_with('|')).skip(2);
    let cells = |row: &str| row.split('|').skip(1).map(|cell| cell.trim().to_owned()).collect();
    let rows: Vec<_> = rows.map(cells).collect();

    assert!(rows.len() > 5, "{heading}: {rows:?}");
    rows
}

fn quoted(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// A source file without its unit tests.
fn shipped_code(path: impl Into<PathBuf>) -> String {
    let text = read(path);
    let tests = regex(r"#\[cfg\((all\()?test\b.*\]\n(pub\S* )?mod \w+ \{").find(&text);
    text[..tests.map_or(text.len(), |tests| tests.start())].to_owned()
}

fn defines(code: &str, function: &str) -> bool {
    regex(&format!(r"\bfn {function}[(<]")).is_match(code)
}

fn assert_is_a_test(name: &str) {
    static SOURCES: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        let sources = ["src", "tests"].into_iter().flat_map(|folder| files(folder, &["rs"]));
        sources.map(read).collect()
    });
    assert!(SOURCES.contains(&format!("fn {name}(")), "no test is named {name}");
}

#[test]
fn each_rule_has_code_and_a_check() {
    let numbered = regex(r"(?m)^(\d+)\. \*\*");
    let page = read("docs/design.md");
    let numbers = numbered.captures_iter(&page).map(|rule| rule[1].to_owned());
    let rules: BTreeSet<_> = numbers.chain(OTHER_RULES.map(str::to_owned)).collect();

    for heading in ["The code of each rule", "The check of each rule"] {
        let without_link =
            |cell: &str| cell.split(['[', ']']).find(|part| !part.is_empty()).map(str::to_owned);
        let mapped: BTreeSet<_> =
            rows(heading).iter().filter_map(|row| without_link(&row[0])).collect();
        assert_eq!(mapped, rules, "{heading}");
    }
}

#[test]
fn each_function_on_the_map_is_in_its_file() {
    let mut missing = Vec::new();
    for row in rows("The code of each rule") {
        let code: String =
            quoted(&row[1]).iter().map(|file| shipped_code(format!("src/{file}"))).collect();
        let absent = quoted(&row[2]).into_iter().filter(|function| !defines(&code, function));
        missing.extend(absent.map(|function| format!("{function} in {}", row[1])));
    }

    none(missing);
}

#[test]
fn each_file_that_cites_a_rule_is_on_the_map() {
    let rows = rows("The code of each rule");
    let mapped: BTreeSet<_> = rows.iter().flat_map(|row| quoted(&row[1])).collect();
    // A citation may be wrapped.
    let citation = regex(r"\b[Rr]ules?(\s|//[/!]?|--)+G?\d");

    let sources = files("src", &["rs", "lua"]).into_iter();
    let shipped = sources.filter(|path| !path.to_string_lossy().contains("tests"));
    let citing = shipped.filter(|path| citation.is_match(&shipped_code(path)));
    let names =
        citing.map(|path| path.strip_prefix("src").expect("below src").display().to_string());

    none(names.filter(|name| !mapped.contains(name.as_str())).collect());
}

#[test]
fn each_check_is_one_that_its_bugs_or_its_mutant_can_fail() {
    let bugs = read("tests/protocol/simulation/injection/bugs.rs");

    for row in rows("The check of each rule") {
        let (checks, faults) = (quoted(&row[1]), quoted(&row[2]));
        if row[2].starts_with("Mutant") {
            let code = shipped_code(format!("src/{}", faults[1]));
            assert!(defines(&code, faults[0]), "{row:?}");
            checks.into_iter().for_each(assert_is_a_test);
            continue;
        }

        let catches = |check: &str, bug: &str| bugs.contains(&format!(" {bug} => {check},"));
        assert!(checks.iter().all(|check| faults.iter().any(|bug| catches(check, bug))), "{row:?}");
        assert!(faults.iter().all(|bug| checks.iter().any(|check| catches(check, bug))), "{row:?}");
    }
}

#[test]
fn each_mechanism_has_its_code_and_its_test() {
    let risky = rows("Mechanisms that can break a rule");
    for row in risky.iter().chain(&rows("Mechanisms that only choose when or where to send")) {
        let names = quoted(&row[1]);
        let (paths, functions): (Vec<&str>, Vec<&str>) =
            names.iter().partition(|name| name.contains('/'));
        for path in &paths {
            assert!(top().join("src").join(path).exists(), "{row:?}");
        }
        for function in functions {
            assert!(defines(&shipped_code(format!("src/{}", paths[0])), function), "{row:?}");
        }

        let tests = row.iter().rfind(|cell| !cell.is_empty()).expect("a cell");
        quoted(tests).into_iter().for_each(assert_is_a_test);
    }
}
