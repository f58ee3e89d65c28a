//! Three instances of the service, with their nodes, database and provider.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use harness::{Poller, Port, ServerSet, eventually};
use rustix::process::Signal;

use crate::DEADLINE;
use crate::caller::{Caller, ask, purchase};
use crate::database::Database;
use crate::process::Process;
use crate::provider::Provider;

/// How many accounts are to be billed, and how many messages [`Fleet::add_messages`] adds.
pub const BACKLOG: usize = 30;
/// The calls that the provider holds in [`Fleet::busy`].
pub const IN_FLIGHT: usize = 5;
pub const READY: &str = "ready; try: ";

pub struct Fleet {
    pub instances: Vec<Process>,
    pub nodes: ServerSet,
    pub database: Database,
    pub provider: Arc<Provider>,
    /// For the instances that start from now on.
    pub schedule: String,
    ports: [Port; 3],
}

impl Fleet {
    /// An empty database, no instance, and no job that is due.
    pub async fn new() -> Self {
        let nodes = ServerSet::durable(5);
        nodes.iter().for_each(|node| node.set_old_marker("locks:shop:"));
        Self {
            instances: Vec::new(),
            nodes,
            database: Database::start().await,
            provider: Provider::start().await,
            ports: [(); 3].map(|()| Port::reserve().expect("a port")),
            schedule: "0 0 0 1 1 * 2099".into(),
        }
    }

    /// Instance 0 is in the middle of every kind of work, and the other two stand by.
    ///
    /// Purchase 1 has been acknowledged. The provider holds back its replies to a message, an
    /// invoice, and the three requests of purchase 2, whose callers are returned.
    pub async fn busy() -> (Self, Vec<Caller>) {
        let mut fleet = Self::new().await;
        fleet.scale_to(1).await;
        fleet.complete(1).await;
        fleet.outbox_empties().await;
        fleet.terminate().await;
        fleet.await_exits().await;

        fleet.add_backlog().await;
        fleet.provider.hold_next(IN_FLIGHT);
        fleet.scale_to(1).await;
        let mut callers = Vec::new();
        for request in purchase(2) {
            callers.push(Caller::send(fleet.port(0), &request).await.expect("a connection"));
        }
        eventually(DEADLINE, "all work reaches the provider", || fleet.provider.holds_all()).await;
        fleet.scale_to(3).await;
        (fleet, callers)
    }

    /// Adds messages and accounts. Instances that start from now on have one tick, which is about
    /// to come.
    pub async fn add_backlog(&mut self) {
        self.add_messages().await;
        let accounts = format!(
            "INSERT INTO accounts SELECT generate_series(1, {BACKLOG}), 0 ON CONFLICT DO NOTHING"
        );
        self.database.run(&accounts).await;
        let tick = jiff::Timestamp::now() + Duration::from_secs(2);
        self.schedule = tick.strftime("%S %M %H %d %m * %Y").to_string();
        // A drill that crosses midnight would otherwise bill two days.
        self.database
            .run(&format!("UPDATE billing SET first_open_day = '{}'", tick.strftime("%F")))
            .await;
    }

    pub async fn add_messages(&self) {
        let messages = format!("SELECT n || ' of ' || now() FROM generate_series(1, {BACKLOG}) n");
        self.database.run(&format!("INSERT INTO outbox (message) {messages}")).await;
    }

    pub fn port(&self, instance: usize) -> u16 {
        self.ports[instance].number()
    }

    pub fn launch(&self, instance: usize) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_redquorum-service"));
        command.env_clear().envs([
            ("LISTEN", format!("127.0.0.1:{}", self.port(instance))),
            ("DATABASE_URL", self.database.url()),
            ("REDQUORUM_NODES", self.nodes.urls().join(",")),
            ("PROVIDER_URL", self.provider.url.clone()),
            ("INVOICE_SCHEDULE", self.schedule.clone()),
        ]);
        Process::start(&mut command, Signal::KILL)
    }

    pub async fn scale_to(&mut self, count: usize) {
        for instance in self.instances.len()..count {
            self.instances.push(self.launch(instance));
        }
        self.all_print(READY).await;
    }

    pub async fn all_print(&mut self, text: &str) {
        for instance in &mut self.instances {
            instance.prints(text).await;
        }
    }

    /// Sends TERM to all instances, and waits until they have noticed.
    pub async fn terminate(&mut self) {
        self.instances.iter().for_each(|instance| instance.signal(Signal::TERM));
        self.all_print("shutting down").await;
    }

    pub async fn await_exits(&mut self) {
        for mut instance in self.instances.drain(..) {
            instance.exits_cleanly().await;
        }
    }

    pub async fn rolling_deploy(&mut self) {
        for instance in 0..self.instances.len() {
            self.instances[instance].signal(Signal::TERM);
            self.instances[instance].exits_cleanly().await;
            self.instances[instance] = self.launch(instance);
            self.instances[instance].prints(READY).await;
        }
    }

    /// Repeats each request of a purchase until it is acknowledged.
    pub async fn complete(&self, id: usize) {
        futures::future::join_all(
            purchase(id).iter().map(|request| self.repeat_until(request, 200)),
        )
        .await;
    }

    /// Asks the last instance, which no drill pauses or kills.
    pub async fn repeat_until(&self, request: &str, status: u16) {
        let mut poller = Poller::new(DEADLINE);
        while ask(self.port(self.instances.len() - 1), request).await != Some(status) {
            assert!(poller.again().await, "{request} never gets status {status}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub async fn outbox_empties(&self) {
        self.database.until("SELECT count(*) = 0 FROM outbox WHERE receipt IS NULL").await;
    }

    pub async fn backlog_clears(&self) {
        self.outbox_empties().await;
        self.database.until(&format!("SELECT count(*) = {BACKLOG} FROM invoices")).await;
    }
}
