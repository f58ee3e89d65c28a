//! The interface of `enabled`, without any effect.

use std::sync::Arc;
use std::time::Duration;

use super::Kind;
use crate::protocol::lock::Instant;
use crate::protocol::lock::in_doubt::CleanupCounts;
use crate::protocol::lock::lease::{Event, Lease};
use crate::protocol::lock::message::Reply;

pub(crate) const IS_ENABLED: bool = false;

#[derive(Debug)]
pub(crate) struct Acquire(());

impl Acquire {
    pub(crate) fn begin(_: Kind, _: impl FnOnce() -> Instant) -> Self {
        Self(())
    }

    pub(crate) fn dismiss(&mut self) {}

    pub(crate) fn end(self, _: Result<&Lease, &'static str>, _: impl FnOnce() -> Instant) {}
}

pub(crate) fn answered(_: &Arc<str>, _: &'static str, _: &Reply) {}

pub(crate) fn round_trip(_: &Arc<str>, _: Duration) {}

#[derive(Debug)]
pub(crate) struct NodeGauges(());

impl NodeGauges {
    pub(crate) fn new(_: &Arc<str>) -> Self {
        Self(())
    }

    pub(crate) fn report_up(&self, _: bool) {}

    pub(crate) fn report_vote(&self, _: bool) {}

    pub(crate) fn unlist(&self) {}
}

pub(crate) fn node_erratic(_: &Arc<str>, _: bool) {}

pub(crate) fn hazard_reports(_: &'static str, _: u64) {}

pub(crate) fn lasting_hazards(_: &'static str, _: i8) {}

pub(crate) fn wake_ups_dropped(_: u64) {}

pub(crate) fn backlog(_: usize, _: usize) {}

pub(crate) fn too_young(_: &Arc<str>) {}

pub(crate) fn cleanups(_: CleanupCounts, _: CleanupCounts) {}

pub(crate) fn queue_position(_: u32) {}

pub(crate) fn describe() {}

pub(crate) fn has_local_recorder() -> bool {
    false
}

#[derive(Debug)]
pub(crate) struct Waiting(());

impl Waiting {
    pub(crate) fn new() -> Self {
        Self(())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Hold(());

impl Hold {
    pub(crate) fn new(_: Kind) -> Self {
        Self(())
    }

    pub(crate) fn see(&mut self, _: &Lease, _: Duration, _: impl FnOnce() -> Instant) {}

    pub(crate) fn happened(&self, _: Event, _: impl FnOnce() -> Instant) {}
}
