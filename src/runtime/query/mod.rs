//! Calls to the nodes that need no cleanup, such as inspections and the records of jobs.
//!
//! This folder knows how to ask several nodes and collect their replies. It must not know leases or
//! requests.

pub(crate) mod admission;
pub(crate) mod broadcast;
pub(crate) mod inspect;
pub(crate) mod job;
