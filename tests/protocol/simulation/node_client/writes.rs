//! How a node's task handles the replies to one write: it applies the readings behind that write,
//! and passes each reply through its connection's `Cover`.

use std::time::Duration;

use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::message::{Operation, Reply};
use redquorum::protocol::nodes::judge::Readings;
use redquorum::protocol::nodes::ledger::{self, Call, HeldBack, Readback};
use redquorum::protocol::nodes::restart::Evidence;

use super::NodeClient;

/// One operation, as the client's `Cover` sees it.
#[derive(Clone, Debug)]
pub struct Request {
    /// The world's number for it.
    pub id: usize,
    pub operation: Operation,
    pub may_repeat: bool,
    pub ends_valid_lock: bool,
}

impl Call for Request {
    fn operation(&self) -> Option<&Operation> {
        Some(&self.operation)
    }

    fn may_repeat(&self) -> bool {
        self.may_repeat
    }

    fn ends_valid_lock(&self) -> bool {
        self.ends_valid_lock
    }

    fn take(&mut self) -> Self {
        self.clone()
    }
}

/// One of the requests that a write's readings have to cover.
#[derive(Debug)]
pub enum Part {
    Answered(Request, Reply),
    /// The server has not executed it, and the client sends it again.
    Resent(Request),
    /// Its reply came with an earlier write, and was held back.
    HeldBack(HeldBack<Request>),
}

impl Part {
    pub fn request(&self) -> &Request {
        match self {
            Self::Answered(request, _) | Self::Resent(request) => request,
            Self::HeldBack(held) => &held.call,
        }
    }
}

pub struct WriteResult {
    /// The replies as they count.
    pub replies: Vec<(Request, Reply)>,
    /// The replies that a later write must cover.
    pub held_back: Vec<HeldBack<Request>>,
    /// Whether the connection must end, so that no reply counts.
    pub leaves: bool,
    pub cause: Option<Evidence>,
}

impl NodeClient {
    /// What to read behind a write with this operation.
    pub fn readback(&self, operation: &Operation) -> Readback {
        let readback = self.judge.readback();
        if readback.is_needed() { readback.behind([operation]) } else { Readback::default() }
    }

    /// Applies the readings behind a write, and then weighs its replies.
    pub fn handle_write(
        &mut self,
        parts: Vec<Part>,
        readings: &Readings,
        now: Instant,
    ) -> WriteResult {
        let demand = self.judge.handle_readings(readings, now);
        self.doubts += u64::from(demand.doubts);
        let operations = parts.iter().map(|part| &part.request().operation);
        if self.cover.handle_readings(&readings.evictions, operations) {
            self.request_probe(now);
        }

        let needed = self.judge.readback();
        let mut replies = Vec::new();
        for part in parts {
            match part {
                Part::Answered(mut request, reply) => {
                    let reply = self.cover.handle_reply(needed, &mut request, reply);
                    replies.extend(reply.map(|reply| (request, reply)));
                }
                Part::Resent(request) => self.cover.handle_resend(&request),
                Part::HeldBack(held) => replies.extend(self.cover.handle_held_back(needed, held)),
            }
        }
        self.cover.end_write();

        let mut held_back = Vec::new();
        if self.cover.holds_replies_back() {
            held_back.extend(self.cover.take_held_back());
        }
        WriteResult { replies, held_back, leaves: demand.leaves, cause: demand.cause }
    }

    /// For how long the ledger keeps this client's tokens.
    pub fn token_retention(&self) -> Duration {
        ledger::token_retention(self.judge.rules().delay.map(|delay| delay.min_age()))
    }
}
