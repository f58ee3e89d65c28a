//! The servers of one group. Nothing coordinates them: any replica may be promoted, moved or
//! restarted at any time.

use std::time::Duration;

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::Owner;
use redquorum::protocol::nodes::group::{Counters, Link, Reading, Request, Term};
use redquorum::protocol::nodes::restart::Id;

/// A change of the topology, or another event that raises a primary's counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Promote(usize),
    /// The first server connects to the second, which also demotes a primary.
    Follow(usize, usize),
    /// Like `Follow`, but the link has only begun a full synchronisation.
    Join(usize, usize),
    /// The replica finishes that.
    Synchronise(usize),
    /// The replica receives and acknowledges nothing more.
    Cut(usize),
    /// The replica restarts from a snapshot of the first primary's history.
    Restore(usize),
    /// The primary notices which of its links are dead.
    Prune(usize),
    /// The primary serves a whole backup.
    Backup(usize),
}

/// A replica's connection, as its primary lists it.
#[derive(Clone, Copy, Debug)]
pub struct Listed {
    pub id: u64,
    pub started: Instant,
    /// `None` once the replica has left: the link is listed, but acknowledges nothing.
    pub replica: Option<usize>,
    pub is_syncing: bool,
}

#[derive(Clone, Debug)]
pub struct Server {
    pub is_primary: bool,
    /// A replica has the replication ID of the primary that it last followed.
    pub counters: Counters,
    pub links: Vec<Listed>,
    pub started: Instant,
    pub record: Option<Term>,
    /// The expiry is an absolute time, and is replicated as such.
    pub key: Option<(Owner, Instant)>,
    pub clock_ahead: Duration,
}

#[derive(Clone, Debug)]
pub struct Group {
    pub servers: Vec<Server>,
    /// Whether a link stays listed after its replica has left, as in a partition, until
    /// [`Change::Prune`].
    keeps_dead_links: bool,
    /// The source of link IDs and replication IDs.
    serial: u64,
}

pub fn first_history() -> Id {
    Id::of(b"first")
}

impl Group {
    /// Server 0 and its replicas, which have been running since the beginning of time.
    pub fn new(size: usize, keeps_dead_links: bool) -> Self {
        let server = Server {
            is_primary: false,
            counters: Counters { history: first_history(), syncs: 0, full_syncs: 0, syncing: 0 },
            links: Vec::new(),
            started: Instant::default(),
            record: Some(Term { history: first_history(), links: 0, since: 0, verified: None }),
            key: None,
            clock_ahead: Duration::ZERO,
        };
        let mut servers = vec![server; size];
        let link = |replica| Listed {
            id: replica as u64,
            started: Instant::default(),
            replica: Some(replica),
            is_syncing: false,
        };
        servers[0].is_primary = true;
        servers[0].links = (1..size).map(link).collect();
        Self { servers, keeps_dead_links, serial: size as u64 }
    }

    pub fn primary_of(&self, replica: usize) -> Option<usize> {
        self.servers
            .iter()
            .position(|server| server.links.iter().any(|link| link.replica == Some(replica)))
    }

    pub fn allows(&self, change: Change) -> bool {
        let is_primary = |server: usize| self.servers[server].is_primary;
        match change {
            Change::Promote(server) | Change::Restore(server) => !is_primary(server),
            Change::Follow(server, primary) | Change::Join(server, primary) => {
                server != primary && is_primary(primary)
            }
            Change::Synchronise(server) => self
                .servers
                .iter()
                .flat_map(|it| &it.links)
                .any(|it| it.replica == Some(server) && it.is_syncing),
            Change::Cut(server) => self.primary_of(server).is_some(),
            Change::Prune(server) => {
                self.servers[server].links.iter().any(|link| link.replica.is_none())
            }
            Change::Backup(server) => is_primary(server),
        }
    }

    pub fn apply(&mut self, change: Change, now: Instant) {
        self.serial += 1;
        match change {
            Change::Promote(server) => {
                self.cut(server);
                self.servers[server].is_primary = true;
                self.servers[server].counters.history = Id::of(&self.serial.to_le_bytes());
            }
            Change::Follow(server, primary) => {
                // A real successor also accepts its predecessor's ID for a partial synchronisation,
                // but only from a replica that has acknowledged nothing since the promotion. Such a
                // replica is loyal, so this hides no fault.
                let is_full =
                    self.servers[server].counters.history != self.servers[primary].counters.history;
                self.join(server, primary, is_full, now);
                self.synchronise(server);
            }
            Change::Join(server, primary) => self.join(server, primary, true, now),
            Change::Synchronise(server) => self.synchronise(server),
            Change::Cut(server) => self.cut(server),
            Change::Restore(server) => {
                self.cut(server);
                let server = &mut self.servers[server];
                server.counters =
                    Counters { history: first_history(), syncs: 0, full_syncs: 0, syncing: 0 };
                server.started = now;
            }
            Change::Prune(server) => {
                self.servers[server].links.retain(|link| link.replica.is_some())
            }
            Change::Backup(server) => {
                self.servers[server].counters.syncs += 1;
                self.servers[server].counters.full_syncs += 1;
            }
        }
    }

    fn cut(&mut self, replica: usize) {
        for server in &mut self.servers {
            server
                .links
                .iter_mut()
                .for_each(|link| link.replica = link.replica.filter(|it| *it != replica));
            server.links.retain(|link| link.replica.is_some() || self.keeps_dead_links);
        }
    }

    fn join(&mut self, server: usize, primary: usize, is_full: bool, now: Instant) {
        self.cut(server);
        self.servers[server].is_primary = false;
        self.servers[server].links.clear();
        let leader = &mut self.servers[primary];
        leader.counters.syncs += 1;
        leader.counters.full_syncs += u64::from(is_full);
        leader.links.push(Listed {
            id: self.serial,
            started: now,
            replica: Some(server),
            is_syncing: true,
        });
    }

    fn synchronise(&mut self, server: usize) {
        let Some(primary) = self.primary_of(server) else { return };
        self.servers[server].counters.history = self.servers[primary].counters.history;
        let links = self.servers[primary].links.iter_mut();
        links.filter(|link| link.replica == Some(server)).for_each(|link| link.is_syncing = false);
        self.replicate(primary);
    }

    /// Copies the primary's data to its linked replicas, and returns their number.
    pub fn replicate(&mut self, primary: usize) -> u64 {
        let Server { key, record, .. } = self.servers[primary];
        let replicas: Vec<_> = self.servers[primary]
            .links
            .iter()
            .filter_map(|link| link.replica.filter(|_| !link.is_syncing))
            .collect();
        for replica in &replicas {
            self.servers[*replica].key = key;
            self.servers[*replica].record = record;
        }
        replicas.len() as u64
    }

    /// Executes one round trip of a confirmation. `None` on a replica, which refuses the write.
    pub fn read(
        &mut self,
        index: usize,
        request: Request,
        sent: Instant,
        now: Instant,
    ) -> Option<Reading> {
        let server = Some(&mut self.servers[index]).filter(|server| server.is_primary)?;
        server.record = request.record.or(server.record);
        // `WAIT` returns as soon as it has the requested number.
        let acks = self.replicate(index).min(request.acks);
        let server = &self.servers[index];
        let links = server.links.iter().map(|link| Link {
            id: link.id,
            age: now.since(link.started),
            is_syncing: link.is_syncing,
        });
        let syncing = server.links.iter().filter(|link| link.is_syncing).count() as u64;
        Some(Reading {
            sent,
            received: sent,
            links: request.lists_links.then(|| links.collect()),
            acks,
            replicas: server.links.len() as u64 - syncing,
            counters: Counters { syncing, ..server.counters },
            record: server.record,
            time: now.after(server.clock_ahead).as_nanos() / 1_000,
        })
    }

    /// The uptimes of all replicas with this replication ID, whether or not they are linked.
    pub fn uptimes(&self, history: Id, now: Instant) -> Vec<Duration> {
        let replicas =
            self.servers.iter().filter(|it| !it.is_primary && it.counters.history == history);
        replicas.map(|replica| now.since(replica.started)).collect()
    }
}
