//! A percentile can be anywhere in its bucket, so the examples' buckets must be narrow.

use super::*;

#[test]
fn the_examples_buckets_show_at_most_twice_the_true_time() {
    for path in ["examples/prometheus.rs", "examples/service/src/metrics.rs"] {
        let source = fs::read_to_string(top().join(path)).expect("a source");
        let list = regex(r"(?s)const BUCKETS.*?=\s*\[(.*?)\]").captures(&source).expect("buckets");
        let bounds: Vec<f64> = regex(r"[0-9.]+")
            .find_iter(&list[1])
            .map(|bound| bound.as_str().parse().expect("a number"))
            .collect();

        assert!(bounds[0] <= 0.001 && bounds[bounds.len() - 1] >= 300.0, "{path}: {bounds:?}");
        assert!(bounds.windows(2).all(|pair| pair[1] <= 2.0 * pair[0]), "{path}: {bounds:?}");
    }
}
