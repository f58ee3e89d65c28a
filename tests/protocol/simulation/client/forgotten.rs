//! What a client learns about its earlier connections: that the node has closed them, or that
//! nothing listens at its address. Either one bounds the cleanups for unanswered sets.

use redquorum::protocol::lock::NodeId;

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::connection_id;

impl World {
    /// On a new connection, asks whether the node has closed the earlier ones, if any of them left
    /// a call unanswered.
    pub fn ask_about_earlier(&mut self, connection: usize) {
        let (client, node) =
            (self.connections[connection].client, self.connections[connection].node);
        let link = self.link_of(client, node);
        if self.links[link].left {
            let way = self.way(connection);
            self.schedule(self.now + way, Event::AskedOfEarlier { connection, pause: 50 * MILLI });
        }
    }

    /// That query reaches the node.
    pub fn asked_of_earlier(&mut self, connection: usize, pause: u64) {
        let line = &self.connections[connection];
        let (client, node) = (line.client, line.node);
        if line.closed || line.broken {
            return;
        }
        let forgotten = !self.may_be_read(client, node, connection);
        let answers = self.servers[line.server].answers() && !line.mute && !line.stalled;
        if answers && (forgotten || self.injected_bug == Some(Bug::ForgottenTooSoon)) {
            let way = self.way(connection);
            let at = self.reply_arrival(connection, way);
            return self.schedule(at, Event::ToldOfEarlier(connection));
        }
        self.schedule(self.now + pause, Event::AskedOfEarlier { connection, pause: 2 * pause });
    }

    /// Whether something that a client sent over an earlier connection may still be executed.
    pub fn may_be_read(&self, client: usize, node: usize, before: usize) -> bool {
        let earlier = self.connections[..before].iter().enumerate();
        let mut earlier = earlier.filter(|(_, line)| (line.client, line.node) == (client, node));
        earlier.any(|(number, line)| {
            let unread = &self.servers[line.server].unread;
            line.is_known_to_node
                || line.arrives_still()
                || line.divided
                || unread.iter().any(|call| self.calls[*call].connection == number)
        })
    }

    /// Whether a node may still execute a command that creates this owner's key.
    pub fn may_still_be_set(&self, owner: usize, node: usize) -> bool {
        let calls = self.calls.iter().enumerate().filter(|(_, call)| call.owner == owner);
        let mut unexecuted =
            calls.filter(|(_, call)| call.operation.creates() && call.reply.is_none());
        unexecuted.any(|(number, call)| {
            let (line, number) = (&self.connections[call.connection], self.carrier(number));
            let waits =
                self.servers[line.server].unread.contains(&number) || line.behind.contains(&number);
            line.node == node && (line.brings(call) || waits)
        })
    }

    /// The client learns that the node has closed all connections before this one.
    pub fn told_of_earlier(&mut self, connection: usize) {
        let line = &self.connections[connection];
        if line.closed {
            return;
        }
        let (client, node) = (line.client, line.node);
        note!(self, "c{client}: {} has forgotten all before #{connection}", NodeId::new(node));
        self.counters.add(Seen::EarlierForgotten);
        let (link, now) = (self.link_of(client, node), self.cleanup_now(client));
        self.links[link].left = false;
        self.clients[client].cleanup_queue.handle_connections_closed(
            NodeId::new(node),
            connection_id(connection),
            now,
        );
        self.see_cleanups_change(client, node);
        self.drive_cleanup_queue(client);
    }

    /// A client finds nothing listening at a node's address.
    pub fn nobody_listens(&mut self, client: usize, node: usize) {
        self.counters.add(Seen::NobodyListened);
        let now = self.cleanup_now(client);
        self.clients[client].cleanup_queue.handle_gone(NodeId::new(node), now);
        self.see_cleanups_change(client, node);
    }

    /// Updates the recorded end times of a client's cleanups for one node.
    fn see_cleanups_change(&mut self, client: usize, node: usize) {
        let actor = &mut self.clients[client];
        for number in &actor.pending_cleanups {
            let witness = &mut actor.cleanups[*number];
            if witness.node == node {
                witness.ends =
                    actor.cleanup_queue.ends(super::cleanups::id(*number)).unwrap_or(witness.ends);
            }
        }
    }
}
