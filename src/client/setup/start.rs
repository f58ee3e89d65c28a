//! From a builder to a running client: validation, the choice of where its tasks run, and the wait
//! for the nodes.

use std::net::{Ipv4Addr, UdpSocket};
use std::panic::catch_unwind;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use uuid::Uuid;

use crate::client::boxed::SyncBoxFuture;
use crate::client::error::BuildError;
use crate::client::nodes::address::collect_list;
use crate::client::nodes::connect::{connected_at_startup, refuse_if_behind};
use crate::client::nodes::epochs::Epochs;
use crate::client::nodes::node_lists::Lists;
use crate::client::setup::prefix::refuse_stray_text;
use crate::client::{Redlock, RedlockBuilder};
use crate::clock::Clock;
use crate::config::{Config, InvalidRequest};
use crate::metrics;
use crate::node::Address;
use crate::protocol::nodes::restart::RestartDelay;
use crate::runtime::executor::Executor;
use crate::runtime::executor::thread::ClientThread;
use crate::runtime::tasks::start::ClientSettings;

/// The name goes into every handshake, and into each line of a server's `CLIENT LIST`.
const MAX_CLIENT_NAME: usize = 512;

/// The contents of a builder, after validation.
pub(crate) struct Validated {
    lists: Lists,
    config: Config,
    delay: Option<RestartDelay>,
    /// The clock of in-memory nodes; `None` for the system clock.
    test_clock: Option<Clock>,
    client_name: String,
}

impl RedlockBuilder {
    pub(crate) fn validate(self) -> Result<Validated, BuildError> {
        if let Some(error) = self.error.or(self.ttl_error) {
            return Err(error);
        }
        let lists =
            Lists::new(collect_list("node", self.nodes)?, collect_list("next node", self.next)?)?;
        self.config.check(lists.quorum)?;
        // No other program can share the locks of in-memory nodes.
        if !self.has_prefix && lists.addresses.iter().any(Address::is_remote) {
            return Err(BuildError::NoPrefix);
        }
        lists.check_prefix(&self.config.prefix)?;
        if !self.config.allow_unusual_prefix {
            refuse_stray_text(&self.config.prefix)?;
        }
        let delay = self.config.delay()?;
        let test_clock = self.clock.or_else(|| lists.addresses.iter().find_map(Address::clock));
        let client_name =
            self.client_name.unwrap_or_else(|| format!("redquorum-{}", Uuid::new_v4()));
        if client_name.len() > MAX_CLIENT_NAME {
            let length = client_name.len();
            return Err(
                InvalidRequest::ClientNameTooLong { length, maximum: MAX_CLIENT_NAME }.into()
            );
        }
        if !client_name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(InvalidRequest::MalformedClientName { name: client_name }.into());
        }
        Ok(Validated { lists, config: self.config, delay, test_clock, client_name })
    }

    /// Starts an async client, which connects in the background.
    pub(crate) fn start(self) -> Result<Redlock, BuildError> {
        let uses_current_runtime = self.uses_current_runtime;
        let mut validated = self.validate()?;
        let current = Handle::try_current().ok();
        if uses_current_runtime
            || validated.test_clock.is_some()
            || current.as_ref().is_some_and(has_own_recorder)
        {
            let needs_io = validated.lists.addresses.iter().any(Address::is_remote);
            let runtime = current.filter(|_| has_drivers(needs_io)).ok_or(BuildError::NoRuntime)?;
            return Ok(validated.start(Executor::on_runtime(runtime)));
        }
        if let Some(runtime) = current {
            let credentials = &mut validated.config.connection.credentials;
            *credentials = credentials.take().map(|provider| provider.on(runtime));
        }
        Ok(validated.start(Executor::owning(start_thread()?)))
    }
}

impl Validated {
    pub(crate) fn start(self, executor: Executor) -> Redlock {
        let Self { lists, config, delay, test_clock, client_name } = self;
        executor.follow_caller();
        let clock = match test_clock {
            Some(clock) => clock,
            None if executor.has_own_thread() => {
                Clock::system_on_own_thread(executor.handle().clone())
            }
            None => Clock::system(executor.handle().clone()),
        };
        let settings = ClientSettings {
            config,
            delay,
            clock,
            executor,
            client_name,
            has_warned_of_data: Arc::default(),
            known_records: Arc::default(),
        };
        Redlock { epochs: Arc::new(Epochs::new(settings, lists)) }
    }
}

impl Redlock {
    /// Waits for a quorum and checks the node lists, unless the client is lazy.
    ///
    /// [Boxed](crate::client::boxed), to shorten the application's build.
    #[inline(never)]
    pub(crate) fn finish_building(&self) -> SyncBoxFuture<'_, Result<(), BuildError>> {
        Box::pin(async {
            let epoch = self.epoch();
            if !epoch.config.is_lazy {
                connected_at_startup(&epoch).await?;
                refuse_if_behind(&epoch).await?;
            }
            Ok(())
        })
    }
}

pub(crate) fn start_thread() -> Result<ClientThread, BuildError> {
    ClientThread::start().map_err(|error| BuildError::NoThread(error.to_string()))
}

/// Whether the runtime's tasks report to a recorder that is set for their thread. `metrics` cannot
/// pass it to another.
fn has_own_recorder(runtime: &Handle) -> bool {
    runtime.runtime_flavor() == RuntimeFlavor::CurrentThread && metrics::has_local_recorder()
}

/// Whether the current runtime has timers and, if needed, I/O. Tokio offers no query for this;
/// using a missing driver panics. Catching that panic here spares each node task its own.
fn has_drivers(needs_io: bool) -> bool {
    let timers = || drop(tokio::time::sleep(Duration::ZERO));
    let sockets = || {
        // If no socket can be created, assume that I/O works. Connecting will report the real
        // error.
        let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)) else { return };
        if socket.set_nonblocking(true).is_ok() {
            drop(tokio::net::UdpSocket::from_std(socket));
        }
    };
    catch_unwind(timers).is_ok() && (!needs_io || catch_unwind(sockets).is_ok())
}
