//! A command under `run` sees signals and its terminal as it does without `run`.
#![cfg(target_os = "linux")]

mod crashed_steps;
mod leftovers;
mod orphans;
mod prompts;
mod servers;
mod support;
mod table;
