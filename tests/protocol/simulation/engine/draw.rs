//! The only source of random numbers: a small generator, so that one seed gives the same history on
//! every machine.
//!
//! SplitMix64 (Steele, Lea, Flood: *Fast Splittable Pseudorandom Number Generators*, 2014). It uses
//! only integers, since floating point may differ between platforms.

/// A probability, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PerMille(pub u64);

/// A stream of numbers that the seed alone determines.
#[derive(Clone, Debug)]
pub struct Draw(u64);

impl Draw {
    pub fn new(seed: u64) -> Self {
        let mut draw = Self(seed);
        // Neighbouring seeds start at unrelated points of the cycle.
        Self(draw.next())
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; zero for a bound of zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// A number from `least` to `most`, both included.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.below(most.saturating_sub(least) + 1)
    }

    /// True in `per_mille` of a thousand cases on average.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1_000) < per_mille
    }

    /// True with this probability.
    pub fn happens(&mut self, probability: PerMille) -> bool {
        self.chance(probability.0)
    }

    /// A number from `least` to `most` in which each doubling is equally likely. It is for
    /// quantities whose order of magnitude matters. `least` is at least 1.
    pub fn spread(&mut self, least: u64, most: u64) -> u64 {
        let least = least.max(1);
        let doublings = (most.max(least) / least).ilog2();
        let from = least << self.below(u64::from(doublings) + 1);
        self.between(from, (2 * from).min(most.max(from)))
    }

    /// One of `choices`, whose probabilities must add up to a thousand.
    pub fn weighted<T: Copy>(&mut self, choices: &[(T, PerMille)]) -> T {
        let mut number = self.below(1_000);
        for (choice, PerMille(share)) in choices {
            if number < *share {
                return *choice;
            }
            number -= share;
        }
        panic!("the probabilities add up to less than a thousand")
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}
