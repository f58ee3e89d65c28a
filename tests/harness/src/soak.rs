//! The size of the long tests, which `make soak PERCENT=…` reduces.

/// The share of `full` rounds, locks or seconds that this run does, rounded up.
pub fn soak_size<T: TryFrom<u64>>(full: u64) -> T {
    let percent = std::env::var("REDQUORUM_SOAK_PERCENT")
        .map_or(100, |text| text.parse().expect("a percentage"));
    T::try_from((full * percent).div_ceil(100)).ok().expect("a size that fits")
}

/// How often a test repeats its check: `quick` times, or a share of `full` in the `repeats` step of
/// `make soak`.
pub fn repeats<T: TryFrom<u64>>(quick: u64, full: u64) -> T {
    let count = std::env::var_os("REDQUORUM_SOAK_PERCENT")
        .map_or(quick, |_| soak_size::<u64>(full).max(quick));
    T::try_from(count).ok().expect("a size that fits")
}
