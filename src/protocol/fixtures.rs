//! Short constructors for unit tests.

use std::time::Duration;

use super::message::Owner;
use super::time::Instant;
use super::validity::{Drift, Ttl};

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn at(millis: u64) -> Instant {
    Instant::default().after(ms(millis))
}

pub(crate) fn ttl(millis: u64) -> Ttl {
    Ttl::new(ms(millis), Drift::default(), ms(millis)).unwrap()
}

pub(crate) fn owner(byte: u8) -> Owner {
    Owner::from_bytes([byte; 16])
}
