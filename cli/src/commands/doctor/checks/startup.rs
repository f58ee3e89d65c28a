//! Checks of a client's own settings, which it judges when it starts.

use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;
use crate::output::advice::{CORRECT_PREFIX, USE_THEIR_NODES};

pub fn unusual_prefix(survey: &Survey) -> Vec<Finding> {
    survey.stray_prefix.iter().map(|what| Finding::new(what, Fix::advise(CORRECT_PREFIX))).collect()
}

pub fn conflicting_list(survey: &Survey) -> Vec<Finding> {
    let finding = |in_use| {
        let what = format!("running clients use other nodes: {in_use}");
        Finding::new(what, Fix::advise(USE_THEIR_NODES))
    };
    survey.conflicting_list.iter().map(finding).collect()
}

pub fn test_mode(survey: &Survey) -> Vec<Finding> {
    if !survey.is_in_test_mode() {
        return Vec::new();
    }
    let advice = "unless only tests use these servers, remove that option from every client";
    let what = "the addresses have mode=test, so a lock can get two holders";
    vec![Finding::new(what, Fix::advise(advice))]
}
