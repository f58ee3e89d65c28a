//! Connections and their messages. Messages are in order on each connection, and in no order across
//! connections. They may be late or lost, or executed after the client has given up the connection.

use std::collections::VecDeque;

use redquorum::protocol::lock::in_doubt::{Cleanup, CleanupId};
use redquorum::protocol::lock::message::{
    CallId, ConnectionId, NotSent, Operation, Reply, Unknown,
};
use redquorum::protocol::lock::verdict::Verdict;
use redquorum::protocol::lock::{Instant, NodeId};
use redquorum::protocol::nodes::judge::Readings;
use redquorum::protocol::nodes::ledger::{HeldBack, Readback};
use redquorum::protocol::nodes::rank::NodeName;
use redquorum::protocol::nodes::restart::{Eligibility, LossWatch};
use redquorum::protocol::nodes::set_batching::SetBatching;
use redquorum::protocol::primitives::once::Acks;

use super::server::Presence;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::client::confirmations::Confirmations;
use crate::simulation::client::probes::Probed;
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::draw::PerMille;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::node_client::{NodeClient, Request};

/// One client's access to one node.
#[derive(Debug)]
pub struct Link {
    pub connection: Option<usize>,
    pub connected_at: TrueTime,
    /// The server of its last connection. It changes only if the node is a group.
    pub server: usize,
    /// The node was silent for some time, and gets no new requests.
    pub suspect: bool,
    /// Since when the node has accepted calls, on the client's clock.
    pub usable_since: Instant,
    /// The node's name, once it was connected.
    pub name: Option<NodeName>,
    /// The client knows the node by another marker than other clients do.
    pub other_marker: bool,
    /// Per mille of the mean latency.
    pub speed: u64,
    pub task: NodeClient,
    pub probed: Probed,
    /// Whether an earlier connection ended with an unanswered call, and the node has not confirmed
    /// that it closed it.
    pub left: bool,
    pub loss_watch: LossWatch,
    /// Whether a request for a lock has found the node disconnected.
    pub has_missed_lock: bool,
}

/// One connection. Requests arrive in order, and so do replies.
#[derive(Debug)]
pub struct Connection {
    pub client: usize,
    pub node: usize,
    pub server: usize,
    /// Set if the node is a group.
    pub confirmations: Option<Box<Confirmations>>,
    /// The client has given it up.
    pub closed: bool,
    /// Whether the network has cut it: no more replies arrive, and the client will notice.
    pub broken: bool,
    /// Requests are stuck on the way.
    pub stalled: bool,
    /// Replies vanish on the way.
    pub mute: bool,
    /// The node believes that the client listens on this connection.
    pub listens: bool,
    /// The node has not noticed that the connection ended.
    pub is_known_to_node: bool,
    /// How many requests were sent; the last of them that can still be executed.
    sent: u32,
    last_executable: u32,
    /// Requests that have arrived at the node.
    pub arrived: u32,
    pub last_arrival: TrueTime,
    pub last_reply: TrueTime,
    /// Calls without a reply, in the order of sending.
    pub outstanding: VecDeque<usize>,
    stuck: Vec<usize>,
    /// Whether the first of a request's two commands has been executed. Requests that arrive
    /// meanwhile wait in `behind`.
    pub divided: bool,
    pub behind: Vec<usize>,
    pub set_batching: SetBatching,
    watched: bool,
}

/// The purpose of a call, and the receiver of its reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Lease {
        driver: usize,
        call: CallId,
    },
    Settlement {
        cleanup: CleanupId,
    },
    Line {
        waiter: usize,
        call: CallId,
        generation: u32,
    },
    /// A hand-over that follows a release. No caller waits for its reply.
    Nobody,
    /// Operation `index` of a broadcast.
    Broadcast {
        number: usize,
        index: usize,
    },
}

/// The [`Call::owner`] of an inspection or an auxiliary request.
pub const NO_OWNER: usize = usize::MAX;

/// One operation in flight, with its reply.
#[derive(Debug)]
pub struct Call {
    pub connection: usize,
    /// Its place among the requests of the connection, from 1. The sets of a batch share one.
    pub place: u32,
    pub batch: Option<usize>,
    pub sent: TrueTime,
    pub owner: usize,
    pub operation: Operation,
    pub purpose: Purpose,
    pub cleanup: Option<Cleanup>,
    /// The node's reply, once executed.
    pub reply: Option<Reply>,
    /// Whether the node really granted: it set the key, or extended an existing one.
    pub truly_granted: bool,
    /// Whether it is a release that has found its key evicted, and its entry in the ledger.
    pub ends_evicted_lock: bool,
    /// What a group's primary reported about its replicas, if the call waits for them.
    pub acks: Option<Acks>,
    /// What the client has asked for behind it, and what the server had then.
    pub readback: Readback,
    pub readings: Option<Readings>,
    /// Its reply, while that is held back.
    pub held_back: Option<HeldBack<Request>>,
}

impl Connection {
    /// Whether a request is on its way that will be executed.
    pub fn arrives_still(&self) -> bool {
        self.arrived < self.sent.min(self.last_executable)
    }

    /// The node's process is gone, so requests that are still in flight will never be executed.
    pub fn loses_what_is_under_way(&mut self) {
        self.last_executable = self.last_executable.min(self.arrived);
    }

    /// Whether this request is in flight and will be executed.
    pub fn brings(&self, call: &Call) -> bool {
        call.place > self.arrived && call.place <= self.last_executable
    }
}

pub fn connection_id(connection: usize) -> ConnectionId {
    ConnectionId(connection as u64 + 1)
}

impl World {
    pub fn link_of(&self, client: usize, node: usize) -> usize {
        client * self.plan.nodes + node
    }

    pub fn is_usable(&self, client: usize, node: usize) -> bool {
        let link = &self.links[self.link_of(client, node)];
        link.connection.is_some() && !link.suspect
    }

    /// Sends one operation to a node. Returns its connection, or why it was not sent.
    pub fn send(
        &mut self,
        client: usize,
        node: usize,
        owner: usize,
        operation: Operation,
        purpose: Purpose,
        cleanup: Option<Cleanup>,
    ) -> Result<ConnectionId, NotSent> {
        let connection = self.admit(client, node, operation.creates(), cleanup.is_some())?;
        self.confirm_before_request(connection);
        self.probe_first(client, node);
        if owner != NO_OWNER {
            self.demand(
                Invariant::OwnerIsRetired,
                invariants::owner_is_retired(&self.owners[owner], &operation),
            );
            self.witness_healing(purpose, &operation);
            self.witness_take_over(node, &operation);
            self.witness_send(client, node, owner, connection, &operation);
        }
        self.operations += 1;

        let call = self.calls.len();
        note!(
            self,
            "c{client} → {} #{connection}: {} o{owner}",
            NodeId::new(node),
            operation.name()
        );
        let (sent, reply) = (self.now, None);
        self.calls.push(Call {
            connection,
            place: 0,
            batch: None,
            sent,
            owner,
            operation,
            purpose,
            cleanup,
            reply,
            truly_granted: false,
            ends_evicted_lock: false,
            acks: None,
            readback: Readback::default(),
            readings: None,
            held_back: None,
        });
        if !self.join_batch(call) {
            self.write(call);
        }
        Ok(connection_id(connection))
    }

    /// Writes a call as the next request of its connection.
    pub fn write(&mut self, call: usize) {
        let connection = self.calls[call].connection;
        let line = &mut self.connections[connection];
        line.sent += 1;
        line.outstanding.push_back(call);
        self.calls[call].place = line.sent;
        self.calls[call].readback = self.readback(call);
        if self.calls[call].operation.creates() {
            self.ambush(connection);
        }
        self.put_on_the_way(call);
        self.watch(connection);
    }

    /// Whether a request may be sent. Requests that delete keys have twice the backlog limit of
    /// those that set them, so that undos always keep up.
    fn admit(
        &mut self,
        client: usize,
        node: usize,
        creates: bool,
        is_first_release: bool,
    ) -> Result<usize, NotSent> {
        let narrow = creates || self.injected_bug == Some(Bug::FullNodeWaits);
        let most = if narrow { self.plan.backlog } else { 2 * self.plan.backlog };
        let link = &self.links[self.link_of(client, node)];
        let refusal = match link.connection {
            None => (Seen::RefusedAsDown, NotSent::Down(self.messages.lost.clone())),
            Some(_) if creates && self.is_refused(client, node) => {
                (Seen::RefusedAsUnsafe, NotSent::Unsafe)
            }
            Some(_) if link.suspect && !is_first_release => {
                (Seen::RefusedAsSuspect, NotSent::Suspect)
            }
            Some(connection) if self.connections[connection].outstanding.len() >= most => {
                (Seen::RefusedByBacklog, NotSent::Backlog)
            }
            Some(connection) => return Ok(connection),
        };
        let link = self.link_of(client, node);
        self.links[link].has_missed_lock |= creates && matches!(refusal.1, NotSent::Down(_));
        note!(self, "c{client} ↛ {}: {}", NodeId::new(node), refusal.1);
        self.counters.add(refusal.0);
        Err(refusal.1)
    }

    fn put_on_the_way(&mut self, call: usize) {
        let connection = self.calls[call].connection;
        if self.connections[connection].stalled {
            return self.connections[connection].stuck.push(call);
        }
        let way = self.way(connection);
        self.arrive_after(call, way);
    }

    /// Lets a request arrive, never before those sent earlier on its connection.
    fn arrive_after(&mut self, call: usize, way: u64) {
        let line = &mut self.connections[self.calls[call].connection];
        let at = self.now + way;
        line.last_arrival = line.last_arrival.max(at);
        let at = if self.injected_bug == Some(Bug::OrderNotKept) { at } else { line.last_arrival };
        self.schedule(at, Event::Arrive(call));
    }

    /// How long one message takes on this connection.
    pub fn way(&mut self, connection: usize) -> u64 {
        let line = &self.connections[connection];
        let mean =
            self.plan.latency * self.links[self.link_of(line.client, line.node)].speed / 1_000;
        let usual = mean * self.draw.between(500, 1_500) / 1_000;
        if self.plan.slow > PerMille(0) && self.draw.happens(self.plan.slow) {
            return usual * self.draw.between(2, 30);
        }
        usual
    }

    /// A request reaches its node.
    pub fn arrive(&mut self, call: usize) {
        let Call { connection, place, .. } = self.calls[call];
        let line = &mut self.connections[connection];
        if place > line.last_executable {
            note!(
                self,
                "lost on #{connection}: {} o{}",
                self.calls[call].operation.name(),
                self.calls[call].owner
            );
            return;
        }
        line.arrived = line.arrived.max(place);
        self.read_request(call);
    }

    /// A node replies. The reply travels back, unless the connection has ended or loses it.
    pub fn respond(&mut self, call: usize) {
        let connection = self.calls[call].connection;
        self.read_back(call);
        self.replicate_eventually(self.connections[connection].server);
        let line = &self.connections[connection];
        if line.closed || line.broken || line.mute {
            return;
        }
        let way = self.way(connection);
        let at = self.reply_arrival(connection, way);
        self.schedule(at, Event::Answer(call));
    }

    /// When a reply that is sent now arrives. It does not overtake earlier ones on its connection.
    pub fn reply_arrival(&mut self, connection: usize, way: u64) -> TrueTime {
        let last = &mut self.connections[connection].last_reply;
        *last = (*last).max(self.now + way);
        *last
    }

    /// A reply reaches its client.
    pub fn answer(&mut self, call: usize) {
        let connection = self.calls[call].connection;
        if self.connections[connection].closed {
            return;
        }
        let replies = match self.batch_of(call) {
            Some(batch) => self.replies_of_batch(connection, batch),
            None => {
                let no_script = Reply::Refused(self.messages.no_script.clone());
                let reply = self.calls[call].reply.clone().expect("the node has replied");
                vec![(call, (reply != no_script).then_some(reply))]
            }
        };
        let is_resent = |(call, reply): &(usize, Option<Reply>)| reply.is_none().then_some(*call);
        let resent: Vec<_> = replies.iter().filter_map(is_resent).collect();
        let mut counted = self.cover(call, replies);
        counted.retain(|(call, _)| !resent.contains(call));
        if counted.is_empty() && resent.is_empty() {
            return;
        }

        let line = &mut self.connections[connection];
        let (client, node) = (line.client, line.node);
        let is_counted = |call: &usize| counted.iter().any(|(counted, _)| counted == call);
        line.outstanding.retain(|call| !is_counted(call) && !resent.contains(call));
        self.becomes_usable(client, node);
        // The sets are repeated first, since a reply can lead to the release of their owners.
        resent.into_iter().for_each(|call| self.resend(call));
        for (call, reply) in counted {
            self.deliver(client, node, call, reply);
        }
    }

    /// Writes a call again, behind all that its connection has sent since. Its sender does not
    /// learn of that.
    fn resend(&mut self, call: usize) {
        let Call { connection, owner, ref operation, .. } = self.calls[call];
        note!(self, "#{connection} repeats the {} of o{owner}", operation.name());
        if operation.creates() {
            let finding = invariants::owner_is_retired(&self.owners[owner], operation);
            self.demand(Invariant::OwnerIsRetired, finding);
            self.counters.add(Seen::BatchRefusedAndRepeated);
            self.calls[call].sent = self.now;
        } else {
            self.counters.add(Seen::ReleaseResent);
        }

        (self.calls[call].batch, self.calls[call].reply) = (None, None);
        self.write(call);
    }

    /// Any reply clears suspicion.
    pub fn becomes_usable(&mut self, client: usize, node: usize) {
        let link = self.link_of(client, node);
        if self.links[link].suspect && self.injected_bug != Some(Bug::SuspectForEver) {
            self.links[link].suspect = false;
            note!(self, "c{client}: {} is usable again", NodeId::new(node));
            self.node_is_usable(client, node);
        }
    }

    /// The network cuts the connection. With `executes_more`, the first few requests that are still
    /// in flight may yet arrive.
    pub fn break_connection(&mut self, connection: usize, executes_more: bool) {
        let line = &mut self.connections[connection];
        if line.broken || line.closed {
            return;
        }
        line.broken = true;
        let (first, last) = (line.arrived, line.sent);
        line.last_executable = first;
        if executes_more {
            let more = u64::from(last - first);
            let more = if self.draw.chance(500) { more } else { self.draw.between(0, more) };
            self.connections[connection].last_executable += more as u32;
        }
        // A node may believe that a client is connected long after the connection ended on the way.
        let noticed = if self.draw.chance(700) {
            0
        } else {
            self.draw.spread(MILLI, 2 * self.plan.restart_delay())
        };
        self.schedule(self.now + noticed, Event::Deafen(connection));
        let heard = self.draw.between(0, 2 * self.plan.latency);
        note!(self, "#{connection} breaks");
        self.schedule(self.now + heard, Event::Lost(connection));
    }

    /// The client learns, or decides, that a connection is gone. The results of all open calls on
    /// it are unknown.
    pub fn lose_connection(&mut self, connection: usize) {
        let line = &mut self.connections[connection];
        if std::mem::replace(&mut line.closed, true) {
            return;
        }
        let (client, node) = (line.client, line.node);
        let open = std::mem::take(&mut line.outstanding);
        let link = self.link_of(client, node);
        self.links[link].connection = None;
        self.links[link].task.disconnect();
        self.links[link].loss_watch.handle_interruption();
        note!(
            self,
            "c{client}: #{connection} to {} is gone, {} open",
            NodeId::new(node),
            open.len()
        );
        if !open.is_empty() {
            self.links[link].left = true;
            self.counters.add(Seen::ConnectionLost);
        }
        let again = self.draw.between(self.plan.latency, 100 * MILLI);
        self.schedule(self.now + again, Event::Connect(link));
        self.release_stuck(connection, true);
        for call in open {
            if self.batch_of(call).is_some() {
                self.counters.add(Seen::BatchReplyLost);
            }
            let lost = Reply::Unknown(Unknown::ConnectionLost(self.messages.lost.clone()));
            self.deliver(client, node, call, lost);
        }
    }

    /// Delivers the requests that were stuck: at once if the connection works again, late if it has
    /// ended.
    pub fn release_stuck(&mut self, connection: usize, late: bool) {
        self.connections[connection].stalled = false;
        let stuck = std::mem::take(&mut self.connections[connection].stuck);
        let longest = 2 * self.plan.restart_delay();
        let lateness = if late && !stuck.is_empty() { self.draw.spread(MILLI, longest) } else { 0 };
        for call in stuck {
            let way = self.way(connection);
            self.arrive_after(call, way + lateness);
        }
    }

    /// Tries to connect. If the node is down or frozen, it tries again later.
    pub fn connect(&mut self, link: usize) {
        let (client, node) = (link / self.plan.nodes, link % self.plan.nodes);
        if self.links[link].connection.is_some() {
            return;
        }
        let server = self.find_primary(node);
        if self.servers[server].presence == Presence::Down {
            self.nobody_listens(client, node);
        }
        if !self.servers[server].answers() {
            let again = self.draw.between(10 * MILLI, 100 * MILLI);
            return self.schedule(self.now + again, Event::Connect(link));
        }
        let connection = self.connections.len();
        self.connections.push(Connection {
            client,
            node,
            server,
            confirmations: None,
            closed: false,
            broken: false,
            stalled: false,
            mute: false,
            listens: false,
            is_known_to_node: true,
            sent: 0,
            last_executable: u32::MAX,
            arrived: 0,
            last_arrival: self.now,
            last_reply: self.now,
            outstanding: VecDeque::new(),
            stuck: Vec::new(),
            divided: false,
            behind: Vec::new(),
            set_batching: SetBatching::new(
                self.plan.free_sets.is_some(),
                self.plan.free_sets.unwrap_or(0),
            ),
            watched: false,
        });
        // A successor whose clock differs can hide a pause of the client's.
        if server != self.links[link].server && self.groups.skew > 0 {
            self.links[link].probed.known_since = self.now;
        }
        (self.links[link].connection, self.links[link].server) = (Some(connection), server);
        self.name_node(link, client);
        self.subscribe(connection);
        if self.injected_bug != Some(Bug::SuspectForEver) {
            self.links[link].suspect = false;
        }
        note!(self, "c{client}: connected to {} (s{server}) by #{connection}", NodeId::new(node));
        self.shake_hands(link, connection);
        self.begin_confirmations(connection);
        self.node_is_usable(client, node);
        self.ask_about_earlier(connection);
    }

    /// What a node's replies count for, as a client sees it.
    pub fn verdict(&self, client: usize, node: usize) -> Verdict {
        self.verdict_at(client, node, self.client_now(client))
    }

    /// The verdict as of the last probe and confirmation, however old. A request plans by it, since
    /// one that sleeps causes no probe.
    pub fn last_verdict(&self, client: usize, node: usize) -> Verdict {
        self.verdict_at(client, node, Instant::default())
    }

    fn verdict_at(&self, client: usize, node: usize, now: Instant) -> Verdict {
        let mut verdict = match self.injected_bug {
            Some(Bug::MemoryLossUnguarded) => Eligibility::COUNTS.into(),
            _ => self.links[self.link_of(client, node)].task.verdict(now),
        };
        if let Some(confirmation) = self.confirmation(client, node) {
            verdict.eligibility = confirmation.apply(verdict.eligibility, now);
        }
        verdict
    }

    /// A connection listens for wake-ups, if the node can send them.
    fn subscribe(&mut self, connection: usize) {
        let Connection { client, server, .. } = self.connections[connection];
        if self.clients[client].in_queue && !self.clients[client].deaf {
            self.connections[connection].listens = true;
            self.servers[server].store.subscribe(self.clients[client].id);
        }
    }

    /// A node notices that a connection has ended.
    pub fn unsubscribe(&mut self, connection: usize) {
        self.connections[connection].is_known_to_node = false;
        let Connection { client, server, ref mut listens, .. } = self.connections[connection];
        if std::mem::take(listens) {
            self.servers[server].store.unsubscribe(self.clients[client].id);
        }
    }

    fn watch(&mut self, connection: usize) {
        if !std::mem::replace(&mut self.connections[connection].watched, true) {
            self.schedule(self.now + self.plan.suspect_after(), Event::Watch(connection));
        }
    }

    /// Checks a connection with an outstanding reply. A node that has been silent for some time
    /// becomes suspect, and after a longer time its connection is closed.
    pub fn look_at(&mut self, connection: usize) {
        let line = &mut self.connections[connection];
        line.watched = false;
        let oldest = line.outstanding.front().map(|call| self.calls[*call].sent);
        let (Some(oldest), false) = (oldest, line.closed) else { return };
        let (client, node) = (line.client, line.node);
        let link = self.link_of(client, node);
        let silent = self.now - oldest;
        let next = if silent >= self.plan.close_after() {
            self.counters.add(Seen::ConnectionClosed);
            self.break_connection(connection, true);
            return self.lose_connection(connection);
        } else if silent >= self.plan.suspect_after() {
            if !std::mem::replace(&mut self.links[link].suspect, true) {
                self.links[link].loss_watch.handle_interruption();
                note!(self, "c{client}: {} is suspect", NodeId::new(node));
            }
            oldest + self.plan.close_after()
        } else {
            oldest + self.plan.suspect_after()
        };
        self.connections[connection].watched = true;
        self.schedule(next.max(self.now + 1), Event::Watch(connection));
    }
}
