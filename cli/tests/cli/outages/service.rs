//! A long-lived client with metrics of its own.

use std::sync::mpsc;

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use redquorum::{AcquireError, Redlock, RedlockBuilder};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::alerts::{Scrape, parse_scrape};

pub struct Service {
    pub redlock: Redlock,
    pub runtime: Handle,
    metrics: PrometheusHandle,
    _stop: oneshot::Sender<()>,
}

impl Service {
    /// Runs the client on a new thread, to which its recorder is local.
    pub fn start(builder: RedlockBuilder) -> Self {
        let (started, service) = mpsc::channel();
        std::thread::spawn(move || {
            let recorder = PrometheusBuilder::new().build_recorder();
            let _recording = metrics::set_default_local_recorder(&recorder);
            Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(
                async {
                    let redlock = builder.build_lazy().expect("valid settings");
                    let (_stop, stopped) = oneshot::channel();
                    let _ = started.send(Self {
                        redlock,
                        runtime: Handle::current(),
                        metrics: recorder.handle(),
                        _stop,
                    });
                    let _ = stopped.await;
                },
            );
        });
        service.recv().expect("the client starts")
    }

    /// Starts to take and release a free lock, without waiting for it.
    pub fn spawn_request(&self) -> JoinHandle<Result<(), AcquireError>> {
        let request =
            self.redlock.lock(format!("order:{}", rand::random::<u64>())).without_waiting();
        self.runtime.spawn(async { request.await.map(drop) })
    }

    pub fn request(&self) -> Result<(), AcquireError> {
        self.runtime.block_on(self.spawn_request()).expect("no panic")
    }

    pub fn scrape(&self) -> Scrape {
        parse_scrape(&self.metrics.render())
    }

    /// How many nodes vote, by the metrics.
    pub fn votes(&self) -> usize {
        self.scrape()
            .iter()
            .filter(|(series, value)| series.starts_with("redquorum_node_votes") && *value == "1")
            .count()
    }
}
