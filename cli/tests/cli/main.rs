//! End-to-end tests of the CLI executable against real servers.
//!
//! The restart delay is on. The harness's servers look as if they had been in service for a day, so
//! they vote at once.

mod advice;
mod bench;
mod bench_partial;
mod causes;
mod config;
mod defaults;
mod demo;
mod descendants;
mod doctor;
mod doctor_fixes;
mod doctor_messages;
mod documentation;
mod drills;
mod exit;
mod first_connection;
mod forgotten;
mod from_env;
mod full_cache;
mod general;
mod group_doctor;
mod groups;
mod hazards;
mod hints;
mod holders;
mod jobs;
mod kubernetes;
mod launch;
mod login;
mod loss;
mod missing_prefix;
mod network;
mod observations;
mod outages;
mod parts;
mod prefixed_names;
mod primitives;
mod process;
mod refusals;
mod routing;
mod run;
mod schedules;
mod schema;
mod shared_server;
mod signals;
mod standbys;
mod status;
mod streams;
mod support;
mod terminal;
mod unknowns;
mod waiting;
mod warnings;
mod watch;
