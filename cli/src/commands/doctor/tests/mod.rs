//! The whole text output for the set-ups that people really have, so that every change of it shows
//! in a review. The surveys in `surveys/` were recorded on real servers, so these tests need none.
//!
//! To accept a changed output, run the tests with `INSTA_UPDATE=always`. To record a survey, start
//! its servers, give them in `REDQUORUM_NODES` and `REDQUORUM_PREFIX`, and run the first test with
//! the survey's name in `RECORD_SURVEY`.

pub mod recording;

use std::fs;
use std::path::PathBuf;

use clap::Parser;

use super::diagnosis::diagnose;
use super::model::Level;
use super::survey::Survey;
use super::{examine, report};
use crate::commands::{Cli, Command};
use crate::config::Config;
use crate::output::style::Colours;
use crate::output::{Output, Verbosity};

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/commands/doctor/tests/surveys")
}

#[tokio::main(flavor = "current_thread")]
async fn record(name: &str) {
    let Cli { global, command } = Cli::parse_from(["redquorum", "doctor"]);
    let Command::Doctor(args) = command else { unreachable!("the subcommand is given") };
    let config = Config::find(&global).expect("a configuration");
    let survey = examine(&config, &args).await.expect("a survey");
    fs::write(folder().join(format!("{name}.json")), recording::to_json(survey)).expect("written");
}

/// All recorded surveys, with their names.
fn surveys() -> Vec<(String, Survey)> {
    let files = fs::read_dir(folder()).expect("the surveys").map(|entry| {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        let json = fs::read_to_string(&path).expect("a survey");
        (name, serde_json::from_str(&json).expect("a survey"))
    });
    let surveys: Vec<_> = files.collect();
    assert!(!surveys.is_empty());
    surveys
}

pub fn survey(name: &str) -> Survey {
    surveys().into_iter().find(|(other, _)| other == name).expect("a survey").1
}

fn text(survey: &Survey, only: &[String], ignore: &[String]) -> String {
    let output = Output::new(false, Verbosity::Normal, Colours::Never);
    report::text(&output, survey, &diagnose(survey, only, ignore), 80).join("\n")
}

#[test]
fn stock_set_ups_give_their_snapshots() {
    if let Ok(name) = std::env::var("RECORD_SURVEY") {
        return record(&name);
    }

    for (name, survey) in surveys() {
        let worst = diagnose(&survey, &[], &[]).worst_level();
        let shown = format!("{}\n[exit {}]", text(&survey, &[], &[]), super::exit_code(worst));
        insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(name, shown);
        });
    }
}

/// Invariant: merging never hides a finding that decides the exit code.
#[test]
fn each_finding_is_shown_if_it_is_selected_or_the_others_are_ignored() {
    for (name, survey) in surveys() {
        let findings = diagnose(&survey, &[], &[]).findings;
        let found: Vec<_> = findings.iter().map(|(check, _)| check.name.to_owned()).collect();

        for (check, _) in findings.iter().filter(|(check, _)| check.level > Level::Note) {
            let others: Vec<_> = found.iter().filter(|it| *it != check.name).cloned().collect();
            for (shown, may_pass) in [
                (text(&survey, &[check.name.to_owned()], &[]), false),
                (text(&survey, &[], &others), check.level == Level::Price),
            ] {
                let is_named = shown.contains(&format!("[{}]", check.name));
                assert!(is_named, "{name}: {shown}");
                assert!(may_pass || !shown.contains("passed"), "{name}: {shown}");
            }
        }
    }
}

#[test]
fn the_price_of_a_sound_set_up_fails_only_the_check_that_names_it() {
    for (name, price) in [
        ("one", "one-node"),
        ("one", "no-append-only-file"),
        ("volatile-lru", "no-append-only-file"),
        ("sentinel", "no-append-only-file"),
    ] {
        let code = |only| super::exit_code(diagnose(&survey(name), only, &[]).worst_level());

        assert_eq!((code(&[]), code(&[price.to_owned()])), (0, 1), "{name}: {price}");
    }
}

#[test]
fn an_unfinished_first_file_is_a_warning_even_on_a_cache() {
    let mut survey = survey("volatile-lru");
    for (field, value) in
        [("aof_enabled", "1"), ("aof_rewrite_in_progress", "1"), ("aof_base_size", "0")]
    {
        survey.servers[0].info.insert(field.to_owned(), value.to_owned());
    }

    let shown = text(&survey, &[], &[]);

    assert!(shown.starts_with("warning") && shown.contains("has not finished"), "{shown}");
    assert_eq!(super::exit_code(diagnose(&survey, &[], &[]).worst_level()), 1);
}

/// On a busy machine, `doctor` can look before the first marker has been written.
#[test]
fn new_servers_without_a_marker_are_not_said_to_refuse_it() {
    let mut survey = survey("just-started");
    for node in &mut survey.probes {
        node.delay = Some(super::survey::Delay::NotBegun);
    }

    let text = text(&survey, &[], &[]);

    assert!(text.starts_with("wait ") && text.matches("fix:").count() == 1, "{text}");
}
