//! The enabled versions of the `metrics` crate, behind one interface.
//!
//! Each version has its own recorder. Cargo unites the features of all dependents, so one feature
//! must not turn the other's version off.

use super::series::{Instrument, Series, Update};

/// Applies one kind of [`Update`] to one series of one recorder.
pub(super) type Handle = Box<dyn Fn(f64)>;

/// The calls to the recorder that this thread reports to.
pub(super) struct Version {
    pub(super) describe: fn(&'static str, Instrument, &'static str),
    pub(super) register: fn(Series<'_>, Update) -> Handle,
    pub(super) recorder_address: fn() -> usize,
}

/// A macro, because the versions have the same names but share no type or trait.
macro_rules! version {
    ($facade:ident) => {{
        use ::$facade::{Key, Label, Level, Metadata, Unit, with_recorder};

        fn describe(name: &'static str, instrument: Instrument, description: &'static str) {
            let (name, description) = (name.into(), description.into());
            // Counts get no unit. OpenTelemetry turns `Unit::Count` into "1", and its translation
            // for Prometheus then appends `_ratio` to a gauge's name.
            with_recorder(|recorder| match instrument {
                Instrument::Counter => recorder.describe_counter(name, None, description),
                Instrument::Gauge => recorder.describe_gauge(name, None, description),
                Instrument::Histogram => recorder.describe_histogram(name, None, description),
                Instrument::Timer => {
                    recorder.describe_histogram(name, Some(Unit::Seconds), description)
                }
            });
        }

        fn register(series: Series<'_>, update: Update) -> Handle {
            static METADATA: Metadata<'static> =
                Metadata::new("redquorum::metrics", Level::INFO, Some(module_path!()));
            let node = series.node.map(|node| Label::new("node", node.clone()));
            let others = series.labels.into_iter().flatten();
            let others = others.map(|(name, value)| Label::from_static_parts(name, value));
            let key =
                Key::from_parts(series.name, node.into_iter().chain(others).collect::<Vec<_>>());
            with_recorder(|recorder| match update {
                Update::Count => {
                    bind(recorder.register_counter(&key, &METADATA), |it, n| it.increment(n as u64))
                }
                Update::Add => {
                    bind(recorder.register_gauge(&key, &METADATA), |it, n| it.increment(n))
                }
                Update::Set => bind(recorder.register_gauge(&key, &METADATA), |it, n| it.set(n)),
                Update::Sample => {
                    bind(recorder.register_histogram(&key, &METADATA), |it, n| it.record(n))
                }
            })
        }

        let recorder_address = || with_recorder(|recorder| std::ptr::from_ref(recorder).addr());
        Version { describe, register, recorder_address }
    }};
}

pub(super) const VERSIONS: &[Version] = &[
    #[cfg(feature = "metrics")]
    version!(metrics),
    #[cfg(feature = "metrics-0-25")]
    version!(metrics_0_25),
];

fn bind<H: 'static>(handle: H, update: impl Fn(&H, f64) + 'static) -> Handle {
    Box::new(move |value| update(&handle, value))
}
