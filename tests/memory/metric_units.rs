//! No exporter has a reason to change a metric's name. OpenTelemetry's translation for Prometheus
//! appends a unit that the name lacks, and turns `Unit::Count` on a gauge into `_ratio`.

use std::cell::RefCell;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use redquorum::testing::MemoryCluster;

#[derive(Default)]
struct Units(RefCell<Vec<(KeyName, Option<Unit>)>>);

impl Recorder for Units {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        self.0.borrow_mut().push((name, unit));
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        self.0.borrow_mut().push((name, unit));
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
        self.0.borrow_mut().push((name, unit));
    }

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[tokio::test(start_paused = true)]
async fn a_metric_has_a_unit_only_if_its_name_ends_in_it() {
    let units = Units::default();
    let _recording = metrics::set_default_local_recorder(&units);

    MemoryCluster::new(1).builder().build().await.expect("connected");

    let described = units.0.take();
    assert!(described.len() > 20, "{described:?}");
    for (name, unit) in described {
        assert_eq!(unit, name.as_str().ends_with("_seconds").then_some(Unit::Seconds), "{name:?}");
    }
}
