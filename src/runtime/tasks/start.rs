//! Starting a client's background tasks and building their shared state.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::data_loss;
use super::erratic_nodes;
use super::janitor;
use super::last_releases::LastReleases;
use super::waiter_timers;
use super::write_back;
use crate::clock::Clock;
use crate::config::{BACKLOG, Config};
#[cfg(feature = "testing")]
use crate::node::memory;
use crate::node::redis::{self, Settings};
use crate::node::topology::Topology;
use crate::node::{self, Address, Node};
use crate::protocol::lock::NodeId;
use crate::protocol::lock::in_doubt::CleanupCounts;
use crate::protocol::lock::message::ClientId;
use crate::protocol::nodes::restart::RestartDelay;
use crate::protocol::primitives::once::KnownRecords;
use crate::registry::{
    AttemptCounts, Backlog, CleanupChannel, ListsInUse, NodeTable, WaiterHints, Wakeups,
};
use crate::runtime::epoch::hazards::Hazards;
use crate::runtime::epoch::leftovers::Leftovers;
use crate::runtime::epoch::logged::Logged;
use crate::runtime::epoch::open_work::{Held, OpenWork};
use crate::runtime::epoch::random::Random;
use crate::runtime::epoch::{Epoch, backlog};
use crate::runtime::executor::Executor;
use crate::runtime::lease::renewal::{self, Renewer};
use crate::sync::Mutex;

/// The background tasks of an epoch, before they are spawned.
struct Tasks {
    closing: CancellationToken,
    shutdown: CancellationToken,
    futures: Vec<BoxFuture<'static, ()>>,
}

impl Tasks {
    /// Adds a task that closes the client if it panics. Tasks can panic in foreign code: log
    /// subscribers, metrics recorders and wakers. A client that had lost a task would look healthy,
    /// yet fail to acquire or renew.
    fn add(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let closing = self.closing.clone();
        let shutdown = self.shutdown.clone();
        self.futures.push(Box::pin(async move {
            if AssertUnwindSafe(task).catch_unwind().await.is_err() {
                closing.cancel();
                shutdown.cancel();
                // The log subscriber may be what panicked.
                let _ = catch_unwind(|| {
                    tracing::error!(
                        "a task of the client panicked, so the client is closed: build another one"
                    )
                });
            }
        }));
    }
}

/// The settings of a client that stay the same in all its epochs.
#[derive(Debug)]
pub(crate) struct ClientSettings {
    pub(crate) config: Config,
    /// The restart delay of an epoch without a replicated group.
    pub(crate) delay: Option<RestartDelay>,
    pub(crate) clock: Clock,
    pub(crate) executor: Executor,
    pub(crate) client_name: String,
    /// Whether the warning about a key that seems to hold data has been logged.
    pub(crate) has_warned_of_data: Arc<AtomicBool>,
    pub(crate) known_records: Arc<Mutex<KnownRecords>>,
}

/// Starts one task per node, the janitor, the renewal task, the watches for data loss and for
/// erratic nodes, the write-back of records, and the timers of waiters and backlogs.
pub(crate) fn start(
    nodes: Vec<Address>,
    node_table: Arc<NodeTable>,
    settings: &ClientSettings,
    client_name: &str,
    held: Held,
) -> (Arc<Epoch>, Arc<Renewer>) {
    let has_group = nodes.iter().filter_map(Address::topology).any(Topology::is_group);
    let is_test = nodes.iter().all(Address::is_test);
    let mut config = Config { has_group, is_test, ..settings.config.clone() };
    config.allow_volatile_records |= is_test;
    // A group only lengthens the delay that was validated, which cannot make it invalid.
    let delay = config.delay().unwrap_or(settings.delay);
    let clock = settings.clock.clone();
    let closing = CancellationToken::new();
    let shutdown = CancellationToken::new();
    let mut tasks =
        Tasks { closing: closing.clone(), shutdown: shutdown.clone(), futures: Vec::new() };

    let (cleanups, from_nodes) = CleanupChannel::channel();
    let waiter_hints = Arc::new(WaiterHints::default());
    let random = Random::for_nodes(&nodes);
    let client =
        ClientId::from_bytes(random.unique_bytes().unwrap_or_else(|_| Uuid::new_v4().into_bytes()));
    let wakeups = Wakeups::new(client, clock.clone(), cleanups.clone());
    let quorum = node_table.quorum();
    let addresses = nodes.clone().into();
    let names = nodes.iter().map(Address::name).collect();
    let lists_in_use = ListsInUse::new(quorum, names, !config.allow_other_lists);

    let mut handles = Vec::with_capacity(nodes.len());
    for (index, address) in nodes.into_iter().enumerate() {
        let id = NodeId::new(index);
        let (handle, inbox) = node::node(
            id,
            address.name(),
            BACKLOG,
            cleanups.clone(),
            waiter_hints.clone(),
            node_table.clone(),
        );
        handles.push(handle);

        let clock = clock.clone();
        let shutdown = shutdown.clone();
        let timeouts = config.timeouts(config.ttl);
        match address {
            Address::Redis(address) => {
                let settings = Settings {
                    address: *address,
                    connect_timeout: config.connect_timeout,
                    timeouts,
                    connection: config.connection.clone(),
                    node: id,
                    clock,
                    has_own_thread: settings.executor.has_own_thread(),
                    backlog: BACKLOG,
                    client_name: client_name.to_owned(),
                    prefix: config.prefix.as_slice().into(),
                    wakeups: wakeups.clone(),
                    in_queue: config.in_queue,
                    delay,
                    node_table: node_table.clone(),
                    lists_in_use: lists_in_use.clone(),
                };
                tasks.add(redis::serve(inbox, settings, shutdown));
            }
            #[cfg(feature = "testing")]
            Address::Memory(server) => {
                let wakeups = wakeups.clone();
                let serving =
                    memory::serve(inbox, server, timeouts, delay, wakeups, clock, shutdown);
                tasks.add(serving);
            }
        }
    }
    let nodes: Arc<[Node]> = handles.into();

    let (balance, balance_seen) = watch::channel(CleanupCounts::default());
    let janitor_task = janitor::run(
        nodes.clone(),
        from_nodes,
        cleanups.clone(),
        clock.clone(),
        shutdown.clone(),
        balance,
        wakeups.clone(),
    );
    let leftovers = Leftovers::default();
    let janitor_task =
        janitor::report_leftovers(janitor_task, quorum, closing.clone(), leftovers.clone());
    tasks.add(janitor_task);

    let stop_waiting = closing.child_token();
    // If the runtime ends, it drops the task and this guard, which cancels `stop_waiting`.
    let alive = stop_waiting.clone().drop_guard();
    tasks.add(waiter_timers::run(wakeups.clone(), clock.clone(), shutdown.clone(), alive));

    let backlog = Arc::new(Backlog::new(config.max_in_flight));
    tasks.add(backlog::run(
        backlog.clone(),
        node_table.clone(),
        clock.clone(),
        stop_waiting.clone(),
    ));
    let query_backlog = Arc::new(Backlog::new(config.max_in_flight));
    tasks.add(backlog::run(
        query_backlog.clone(),
        node_table.clone(),
        clock.clone(),
        stop_waiting.clone(),
    ));

    let (renewer, orders) = Renewer::channel(clock.clone());
    tasks.add(renewal::task::run(nodes.clone(), orders, clock.clone(), shutdown.clone()));
    let watching = data_loss::run(
        nodes.clone(),
        node_table.clone(),
        renewer.clone(),
        clock.clone(),
        shutdown.clone(),
    );
    tasks.add(watching);

    // Without a restart delay, a job could start before its records were back.
    let known_records = delay.map(|_| settings.known_records.clone());
    if let Some(known) = known_records.clone() {
        let node_table = node_table.clone();
        tasks.add(write_back::run(
            nodes.clone(),
            node_table,
            known,
            clock.clone(),
            shutdown.clone(),
        ));
    }

    tasks.add(erratic_nodes::run(
        nodes.clone(),
        node_table.clone(),
        clock.clone(),
        stop_waiting.clone(),
    ));

    let open_work = OpenWork {
        leases: AtomicUsize::new(0),
        held,
        transferred_until: AtomicU64::new(0),
        cut_off_until: AtomicU64::new(0),
        minimum_holds: Default::default(),
        nodes: nodes.clone(),
        cleanups,
        balance: balance_seen,
    };
    let epoch = Epoch {
        nodes,
        addresses,
        quorum,
        default_params: config.params(quorum, config.ttl, config.keeping.in_force()).ok(),
        default_wait: config.wait(),
        config,
        delay,
        hazards: Hazards::new(),
        logged: Logged::new(settings.has_warned_of_data.clone()),
        clock,
        random,
        closing,
        wake_waiters: stop_waiting.child_token(),
        stop_waiting,
        replaced: AtomicBool::new(false),
        shutdown,
        open_work,
        backlog,
        query_backlog,
        wakeups,
        waiter_hints,
        attempts: AttemptCounts::new(),
        node_table,
        lists_in_use,
        leftovers,
        known_records,
        verdicts: Default::default(),
        executor: settings.executor.clone(),
    };
    let epoch = Arc::new(epoch);

    settings.executor.register(LastReleases::of(&epoch));
    settings.executor.spawn_all(tasks.futures);
    (epoch, renewer)
}
