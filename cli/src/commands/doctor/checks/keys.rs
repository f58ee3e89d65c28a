//! Checks whether the locks share their prefix with other programs' keys.

use super::each::each_node;
use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;

const MAX_PATTERNS_SHOWN: usize = 3;

const ADVICE: &str = "if any program deletes keys by a pattern that matches the locks, give them a \
                      prefix of their own. \"Change a prefix\" in docs/operations.md has the steps";

pub fn foreign_keys(survey: &Survey) -> Vec<Finding> {
    each_node(survey, |_, _, server| {
        if server.foreign_keys.is_empty() {
            return None;
        }
        let shown: Vec<_> =
            server.foreign_keys.iter().take(MAX_PATTERNS_SHOWN).map(String::as_str).collect();
        let place = if survey.prefix.is_empty() {
            "beside the locks, which have no prefix"
        } else {
            "under the locks' prefix"
        };
        let what = format!("has other programs' keys {place}: {}", shown.join(", "));
        Some(Finding::new(what, Fix::advise(ADVICE)))
    })
}
