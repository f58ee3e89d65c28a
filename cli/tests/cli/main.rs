//! The command line tool as a user runs it: the built program, against real servers.
//!
//! Servers here were just started and hold nothing, so every call says `--no-restart-delay`, as such a user would.

mod bench;
mod config;
mod demo;
mod doctor;
mod doctor_fixes;
mod documentation;
mod general;
mod holders;
mod jobs;
mod launch;
mod login;
mod loss;
mod network;
mod parts;
mod primitives;
mod process;
mod run;
mod schema;
mod status;
mod streams;
mod support;
mod terminal;
mod warnings;
mod watch;
