//! The source of a client's random numbers.
//!
//! A client with any real node uses the operating system's. One whose nodes are all in memory draws
//! from a seed that those nodes give it, so that a test on the paused clock takes the same course
//! each time.

use rand::TryRng;
use rand::rngs::{SysError, SysRng};
#[cfg(feature = "testing")]
use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::node::Address;
#[cfg(feature = "testing")]
use crate::sync::Mutex;

pub(crate) enum Random {
    System,
    #[cfg(feature = "testing")]
    Seeded(Box<Mutex<StdRng>>),
}

impl Random {
    pub(crate) fn for_nodes(nodes: &[Address]) -> Self {
        match nodes.iter().try_fold(0, |seed, node| Some(seed ^ node.next_seed()?)) {
            #[cfg(feature = "testing")]
            Some(seed) => Self::Seeded(Box::new(Mutex::new(StdRng::seed_from_u64(seed)))),
            _ => Self::System,
        }
    }

    /// A uniform number, for jitter and for breaking ties.
    pub(crate) fn number(&self) -> u64 {
        match self {
            Self::System => rand::random(),
            #[cfg(feature = "testing")]
            Self::Seeded(generator) => generator.lock().next_u64(),
        }
    }

    /// Bytes for an owner. They come straight from the operating system: a user-space generator
    /// would be copied by `fork`, and both processes would draw the same owners.
    pub(crate) fn unique_bytes(&self) -> Result<[u8; 16], SysError> {
        let mut bytes = [0; 16];
        match self {
            Self::System => SysRng.try_fill_bytes(&mut bytes)?,
            #[cfg(feature = "testing")]
            Self::Seeded(generator) => generator.lock().fill_bytes(&mut bytes),
        }
        Ok(bytes)
    }
}
