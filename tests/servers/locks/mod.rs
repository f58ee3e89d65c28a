//! The lock and its variants on real servers: quorum, validity, renewal, fencing and release.

mod batching;
mod blocking;
mod client_thread;
mod costs;
mod defaults;
mod executors;
mod exit;
mod fencing;
mod hang_ups;
mod input;
mod key_ttls;
mod keys;
mod multi_set;
mod outcomes;
mod primitives;
mod queue;
mod quorum;
mod renewal;
mod starved_work;
mod transfers;
mod validity;
mod work_tasks;
