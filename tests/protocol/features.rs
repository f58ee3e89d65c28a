//! The features that the simulation and the torture run combine, and how often each pair acts on
//! the same key.

/// A way of using a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    Queue,
    MultiKey,
    Semaphore,
    ReadWrite,
    Fencing,
    MinimumHold,
    Transfer,
    Revocation,
    Job,
    NodeChange,
    /// The key was acquired after a group had failed over.
    ReplicatedGroup,
}

impl Feature {
    pub const ALL: [Self; 11] = [
        Self::Queue,
        Self::MultiKey,
        Self::Semaphore,
        Self::ReadWrite,
        Self::Fencing,
        Self::MinimumHold,
        Self::Transfer,
        Self::Revocation,
        Self::Job,
        Self::NodeChange,
        Self::ReplicatedGroup,
    ];
}

/// The features that have acted on one key.
#[derive(Clone, Copy, Debug, Default)]
pub struct Features(u16);

impl Features {
    pub fn insert(&mut self, feature: Feature) {
        self.0 |= 1 << feature as u16;
    }

    pub fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u16) != 0
    }
}

type Pair = (Feature, Feature);

fn pairs() -> impl Iterator<Item = Pair> {
    Feature::ALL
        .into_iter()
        .flat_map(|one| Feature::ALL[one as usize + 1..].iter().map(move |other| (one, *other)))
}

/// For each pair of features, the number of keys on which both have acted.
#[derive(Clone, Debug, Default)]
pub struct Meetings([[u64; Feature::ALL.len()]; Feature::ALL.len()]);

impl Meetings {
    /// Counts one key.
    pub fn add(&mut self, features: Features) {
        for (one, other) in
            pairs().filter(|(one, other)| features.contains(*one) && features.contains(*other))
        {
            self.0[one as usize][other as usize] += 1;
        }
    }

    pub fn merge(&mut self, other: &Self) {
        self.0
            .iter_mut()
            .flatten()
            .zip(other.0.iter().flatten())
            .for_each(|(total, more)| *total += more);
    }

    fn count(&self, (one, other): Pair) -> u64 {
        self.0[one as usize][other as usize]
    }

    /// One line for each pair, with its count.
    pub fn table(&self) -> String {
        pairs()
            .map(|pair| {
                format!("{:>12}  keys with {:?} and {:?}\n", self.count(pair), pair.0, pair.1)
            })
            .collect()
    }

    /// The pairs that have never met.
    pub fn missing(&self) -> Vec<Pair> {
        pairs().filter(|pair| self.count(*pair) == 0).collect()
    }
}
