//! Checks of a client's own settings, which it judges when it starts.

use crate::commands::doctor::fix::Fix;
use crate::commands::doctor::model::Finding;
use crate::commands::doctor::survey::Survey;

pub fn test_mode(survey: &Survey) -> Vec<Finding> {
    if !survey.is_in_test_mode() {
        return Vec::new();
    }
    let advice = "unless only tests use these servers, remove that option from every client";
    let what = "the addresses have mode=test, so a lock can get two holders";
    vec![Finding::new(what, Fix::advise(advice))]
}
