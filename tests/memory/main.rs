//! Tests of the public interface on nodes in memory, most of them under tokio's paused clock. The
//! tests of `runtime::executors` need a server.

mod addresses;
mod completion;
mod data_keys;
mod ergonomics;
mod error_kinds;
mod guard_defaults;
mod holder_names;
mod interface;
mod loops;
mod metric_units;
mod metrics;
mod nested;
mod nodes;
mod one_node;
mod own_lock;
mod primitives;
mod reporting;
mod request_log;
mod runtime;
mod shared_gauges;
mod try_run;
mod users_service;
