//! Histories of one server: the operations, the time that passes, the changes by others, and the
//! expected results.
//!
//! [`Store`] computes the expected results. `permissions.rs` has the rules for users that lack a
//! right. The scripts themselves are not read here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use redquorum::node::store::{PollRecord, QueueRecord, Store};
use redquorum::protocol::lock::fencing::{Carry, Counter, END, Fence, FencingToken, Retention};
use redquorum::protocol::lock::message::{
    ClientId, Holder, HolderValue, Key, Operation, Owner, Reply,
};
use redquorum::protocol::lock::{Instant, Ttl};
use redquorum::protocol::waiting::MAX_QUEUED_WAITERS;
use redquorum::testing::hooks::script_command;

mod legacy;

use crate::permissions::{DENIED, DENIED_ERROR, Denied};
use crate::ttls::{BLIND, Nature, natures};

/// The clients that listen on their channels. Others count as dead.
pub const LISTENING: [u8; 2] = [1, 2];

/// From this history on, scripts often have to read whole values.
const READ_WHOLE: u64 = 850;

/// The most clients in one queue in these histories.
const MOST: u64 = 3;

/// The most dead entries that are passed over at a time in these histories.
const MAX_SKIPPED_ENTRIES: u64 = 2;

/// The time at which all histories begin: microseconds since 1970, in the last millisecond of a
/// second.
const BEGINNING: u64 = 1_800_000_000_999_456;

/// These differ from each other, and from sums of the times that pass, by more than the real time
/// of a history.
const TTLS: [u64; 3] = [60_700, 120_900, 240_800];
const HAND_OVERS: [u64; 2] = [20_600, 40_400];

/// In microseconds: first those around the time for which a waiting client counts as alive.
const PASSING: [u64; 9] =
    [7, 544, 1_000_000, 2_999_000, 3_000_000, 3_001_000, 10_000_000, 31_000_000, 130_000_000];

/// More commands than any script needs here.
const FAR_TOO_MANY: u64 = 300;

/// Two owners for each of three clients.
const OWNERS: u8 = 6;

/// The main subject of a history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theme {
    Line,
    Fencing,
    Lives,
}

/// A history, ready to be sent.
pub struct History {
    pub steps: Vec<Step>,
    /// The texts of the scripts that run in it.
    pub scripts: BTreeSet<Vec<u8>>,
    /// The wake-ups that are published: the channel and what is said.
    pub wake_ups: Vec<(Vec<u8>, Vec<u8>)>,
}

/// One step, and the data of the server after it.
pub struct Step {
    pub what: String,
    pub sent: Sent,
    pub kept: KeepAlive,
}

pub enum Sent {
    /// Commands that others send.
    Foreign(Vec<Vec<Vec<u8>>>),
    /// Microseconds pass.
    Pass(u64),
    /// A script, in the words of its command, and the expected reply for each of its operations.
    Script { words: Vec<Vec<u8>>, replies: Vec<(Operation, Answer)> },
}

/// What a script answers.
#[derive(Clone, Debug)]
pub enum Answer {
    This(Reply),
    /// An error that says this.
    Error(&'static str),
}

/// Everything that a server keeps, by name.
pub type KeepAlive = BTreeMap<Vec<u8>, Kept>;

/// The data under one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Kept {
    pub data: Data,
    /// Its life in ms, if it ends.
    pub left: Option<u64>,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Data {
    /// The first 64 bytes of a text.
    Text(Vec<u8>),
    /// Members and their scores, in order.
    Ordered(Vec<(Vec<u8>, u64)>),
    Fields(BTreeMap<Vec<u8>, Vec<u8>>),
    Other,
}

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |text: &Vec<u8>| text.escape_ascii().to_string();
        match self {
            Self::Text(value) => f.write_str(&text(value)),
            Self::Ordered(members) => f
                .debug_map()
                .entries(members.iter().map(|(member, score)| (text(member), score)))
                .finish(),
            Self::Fields(fields) => f
                .debug_map()
                .entries(fields.iter().map(|(field, value)| (text(field), text(value))))
                .finish(),
            Self::Other => f.write_str("data of another type"),
        }
    }
}

pub fn keys() -> [Key; 2] {
    [Key::new(*b"k"), Key::new(*b"{tag}:x")]
}

/// The name of the additional data of a key.
pub fn helper(key: &Key, what: &str) -> Vec<u8> {
    let tagged = key.as_bytes().starts_with(b"{");
    let (open, close): (&[u8], &[u8]) = if tagged { (b"", b"") } else { (b"{", b"}") };
    [open, key.as_bytes(), close, b":redquorum:", what.as_bytes()].concat()
}

/// The channel on which a client is woken.
pub fn channel(client: ClientId) -> Vec<u8> {
    [b"redquorum:wake:", &client.to_hex()[..]].concat()
}

pub fn client(byte: u8) -> ClientId {
    ClientId::from_bytes([byte; 16])
}

/// The client to which an owner usually belongs.
fn client_of(owner: Owner) -> ClientId {
    client(1 + (owner.to_hex()[1] - b'0') % 3)
}

pub fn owner(byte: u8) -> Owner {
    Owner::from_bytes([byte; 16])
}

/// What the harness does to a server while one script runs.
#[derive(Default)]
pub struct Staging {
    /// Commands that are answered with an error, on one key, or on all keys if that is empty.
    pub denied: Vec<&'static str>,
    pub denied_key: Vec<u8>,
    /// What the error says, if it does not say that the right is missing.
    pub error: Option<&'static str>,
    /// Before the first of these commands on it, this key is deleted.
    pub ends_before: &'static str,
    pub ending: Vec<u8>,
    /// `PEXPIRE` takes no condition.
    pub old: bool,
}

/// An unusual behaviour while a script runs.
#[derive(Clone, Copy, Debug)]
enum Unusual {
    Denied(Denied),
    Nature(Nature),
}

impl Unusual {
    fn answer(self, drawing: &mut Drawing, operation: &Operation) -> Option<Answer> {
        match self {
            Self::Denied(denied) => drawing.without(denied, operation),
            Self::Nature(nature) => drawing.under(nature, operation),
        }
    }

    fn staging(self, operation: &Operation) -> Staging {
        match self {
            Self::Denied(denied) => denied.staging(operation.key()),
            Self::Nature(nature) => nature.staging(operation),
        }
    }
}

/// Draws a history from the seed, for a server that compares lives or for one that does not.
pub fn draw(seed: u64, compares: bool) -> History {
    let theme = [Theme::Line, Theme::Line, Theme::Fencing, Theme::Lives][(seed % 4) as usize];
    let mut drawn = Drawing::new(seed, compares);
    for _ in 0..30 {
        drawn.step(theme);
    }
    let by_release = seed % 8 > 3;
    match (theme, seed / 8 % 3) {
        (Theme::Lives, 0) => drawn.gives_an_end(),
        (Theme::Lives, _) => drawn.asks_for_less(),
        (Theme::Line, 0) => drawn.renames_its_claim(),
        (Theme::Line, 1) => drawn.meets_the_dead(by_release),
        (Theme::Line, _) => drawn.wakes_nobody(by_release),
        (Theme::Fencing, _) => drawn.lengthens_a_counter(),
    }
    if theme == Theme::Line {
        drawn.yields();
    }
    match theme {
        Theme::Line => drawn.skips_a_waiter_without_record(by_release),
        Theme::Fencing => drawn.meets_a_legacy_counter(),
        Theme::Lives => {}
    }
    drawn.history
}

pub struct Drawing {
    chance: StdRng,
    pub store: Store,
    /// Whether the server compares lives: `PEXPIRE key ttl GT`.
    pub compares: bool,
    /// Microseconds since 1970.
    pub now: u64,
    often_denied: Denied,
    /// Data with the name of a key's counter that is not a counter: a text, or `None` for a list.
    pub spoiled: BTreeMap<Key, Option<Vec<u8>>>,
    history: History,
}

impl Drawing {
    fn new(seed: u64, compares: bool) -> Self {
        let mut store = Store::default();
        store.set_max_queued(MOST);
        store.set_max_skipped(MAX_SKIPPED_ENTRIES);
        LISTENING.iter().for_each(|byte| store.subscribe(client(*byte)));
        let history = History { steps: Vec::new(), scripts: BTreeSet::new(), wake_ups: Vec::new() };
        Self {
            chance: StdRng::seed_from_u64(seed),
            store,
            compares,
            now: BEGINNING,
            often_denied: match seed {
                0..READ_WHOLE => DENIED[(seed / 4) as usize % DENIED.len()],
                _ => Denied::ReadStart,
            },
            spoiled: BTreeMap::new(),
            history,
        }
    }

    pub fn now(&self) -> Instant {
        Instant::from_nanos(1_000 * self.now)
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        *from.choose(&mut self.chance).expect("something to choose from")
    }

    fn happens(&mut self, per_cent: u32) -> bool {
        self.chance.random_ratio(per_cent, 100)
    }

    fn step(&mut self, theme: Theme) {
        let key = keys()[usize::from(self.happens(20))].clone();
        match self.chance.random_range(0..100) {
            0..18 => self.pass(theme),
            18..28 => self.foreign(&key),
            28..33 if theme == Theme::Fencing => self.counter(&key),
            28..32 if theme == Theme::Line => self.turn(key),
            _ => {
                let (operation, second) = self.operation(key, theme);
                let unusual = self.unusual();
                self.ask_batch(unusual, operation, second);
            }
        }
    }

    fn push(&mut self, what: String, sent: Sent) {
        let kept = self.kept();
        self.history.steps.push(Step { what, sent, kept });
    }

    fn pass(&mut self, theme: Theme) {
        let often = if theme == Theme::Line { 75 } else { 30 };
        match self.chance.random_range(0..100) {
            // Beyond all retentions.
            0..2 => self.pass_one_of(&[400_000_000_000]),
            drawn if drawn < often => self.pass_one_of(&PASSING[..6]),
            _ => self.pass_one_of(&PASSING),
        }
    }

    fn pass_one_of(&mut self, times: &[u64]) {
        let mut passing = self.pick(times);
        // No life may end so close to this time that the real time of the history makes a
        // difference.
        let lives: Vec<u64> = self.kept().values().filter_map(|kept| kept.left).collect();
        while lives.iter().any(|left| (1_000 * left).abs_diff(passing) < 1_500_000) {
            passing += 3_000_000;
        }
        self.now += passing;
        self.push(format!("{passing} µs pass"), Sent::Pass(passing));
    }

    /// Another client or an administrator changes a key.
    fn foreign(&mut self, key: &Key) {
        let now = self.now();
        let name = key.as_bytes();
        let hex = &owner(self.chance.random_range(0..OWNERS)).to_hex()[..];
        let long = [hex, b" and more than any owner has, by far: longer"].concat();
        let commands = match self.chance.random_range(0..8) {
            0 => {
                self.store.put_other_type(key, now);
                vec![words([b"DEL", name]), words([b"RPUSH", name, b"data"])]
            }
            1..4 => {
                self.store.remove(key);
                vec![words([b"DEL", name])]
            }
            _ => {
                // Another client's value may look like an owner, and then counts as one.
                let value = self.pick(&[&b"someone"[..], b"", hex, hex, hex, &long]);
                let ttl = self.happens(50).then(|| Duration::from_millis(TTLS[1]));
                self.store.put_foreign(key, value, ttl, now);
                let mut command = words([b"SET", name, value]);
                if let Some(ttl) = ttl {
                    command.extend(words([b"PX", ttl.as_millis().to_string().as_bytes()]));
                }
                vec![command]
            }
        };
        self.push(format!("others change {key}"), Sent::Foreign(commands));
    }

    /// An administrator changes a fencing counter.
    fn counter(&mut self, key: &Key) {
        let name = helper(key, "fence");
        self.store.remove_counter(key);
        self.spoiled.remove(key);
        let mut commands = vec![words([b"DEL", &name])];
        match self.chance.random_range(0..8) {
            0 => {}
            1 => {
                self.spoiled.insert(key.clone(), None);
                commands.push(words([b"RPUSH", &name, b"data"]));
            }
            2 => {
                let text = self.pick(&[&b""[..], b"17", b"none"]);
                self.spoiled.insert(key.clone(), Some(text.to_vec()));
                commands.push(words([b"SET", &name, text]));
            }
            _ => {
                // Zero is no number of a counter: scripts answer it where there is none.
                let number = if self.happens(20) {
                    self.pick(&[END, END + 7])
                } else {
                    self.number(key).max(1)
                };
                let life = 86_400_000 * self.chance.random_range(1..4);
                self.store.put_counter(key, Counter { number, expires: self.now / 1_000 + life });
                commands.push(words([b"ZADD", &name, number.to_string().as_bytes(), b"n"]));
                commands.push(words([b"PEXPIRE", &name, life.to_string().as_bytes()]));
            }
        }
        self.push(format!("others change the counter of {key}"), Sent::Foreign(commands));
    }

    /// A number of a counter, or for one.
    fn number(&mut self, key: &Key) -> u64 {
        let ahead = self.now + 10_000_000;
        let stored = self
            .store
            .counter(key, self.now())
            .map_or(5, |counter| counter.number)
            .clamp(2, END - 2);
        self.pick(&[
            0,
            1,
            stored - 1,
            stored,
            stored + 1,
            self.now - 1_000_000_000,
            self.now,
            ahead - 1,
            ahead,
            ahead + 1,
            self.now + 3_600_000_000,
            self.now + 315_360_000_000_000,
            END - 2,
            END - 1,
        ])
    }

    fn token(&mut self, key: &Key) -> FencingToken {
        FencingToken::new(self.number(key).max(1))
    }

    /// One client holds the key, and another waits for some time. It gets its turn if it still
    /// lives.
    fn turn(&mut self, key: Key) {
        let [holder, waiter, other] =
            [0, 1, 2].map(|client| owner(client + 3 * u8::from(self.happens(50))));
        let hand_over = Ttl::unchecked(Duration::from_millis(HAND_OVERS[0]));
        let queue = |who: Owner, polls| {
            let client = client_of(who);
            let (rename_from, score) = (None, None);
            Operation::Queue {
                key: key.clone(),
                owner: who,
                client,
                polls,
                rename_from,
                yields: false,
                score,
                hand_over,
            }
        };
        self.delete(&key);
        let ttl = Ttl::unchecked(Duration::from_millis(TTLS[0]));
        self.ask(Operation::Claim { key: key.clone(), owner: holder, ttl, fence: None });
        let polls = self.happens(25);
        self.ask(queue(waiter, polls));
        self.pass_one_of(&PASSING[..6]);
        if self.happens(50) {
            let client = client_of(holder);
            self.ask(Operation::HandOver { key, owner: holder, client, hand_over });
        } else {
            self.delete(&key);
            self.ask(queue(other, polls));
        }
    }

    /// Asks for an extension by less than the remaining life, as a user who may not read that life.
    /// Each history about lives has one, since chance alone draws it too seldom.
    fn asks_for_less(&mut self) {
        let [key, _] = keys();
        let owner = owner(self.chance.random_range(0..OWNERS));
        let less = Ttl::unchecked(Duration::from_millis(TTLS[0]));
        let claim = self.claim_of(owner);
        self.ask_if(vec![], claim);
        let unusual = vec![Unusual::Nature(BLIND)];
        self.ask_if(unusual, Operation::Extend { key, owner, ttl: less, carry: None });
    }

    /// The counter is above the token of an extension. So only its life has to be lengthened, which
    /// the user may not do.
    fn lengthens_a_counter(&mut self) {
        let [key, _] = keys();
        let owner = owner(self.chance.random_range(0..OWNERS));
        let claim = self.claim_of(owner);
        self.ask_if(vec![], claim);
        let stored = Counter { number: self.now + 5, expires: self.now / 1_000 + 86_400_000 };
        self.store.put_counter(&key, stored);
        self.spoiled.remove(&key);
        let name = helper(&key, "fence");
        let commands = vec![
            words([b"DEL", &name]),
            words([b"ZADD", &name, stored.number.to_string().as_bytes(), b"n"]),
            words([b"PEXPIRE", &name, b"86400000"]),
        ];
        self.push(format!("the counter of {key} is high"), Sent::Foreign(commands));
        let carry = Carry {
            token: FencingToken::new(self.now),
            retention: Retention::new(Duration::from_secs(172_800)),
        };
        let ttl = Ttl::unchecked(Duration::from_millis(TTLS[0]));
        let unusual = vec![Unusual::Denied(Denied::LengthenCounter)];
        self.ask_if(unusual, Operation::Extend { key, owner, ttl, carry: Some(carry) });
    }

    /// The owner's key has no end, as after a PERSIST, and the user may not read that. The server
    /// gives it an end.
    fn gives_an_end(&mut self) {
        let [key, _] = keys();
        let owner = owner(self.chance.random_range(0..OWNERS));
        self.delete(&key);
        let value = owner.to_hex().to_vec();
        self.store.put_foreign(&key, &value, None, self.now());
        self.push(
            format!("{key} has no end"),
            Sent::Foreign(vec![words([b"SET", key.as_bytes(), &value[..]])]),
        );
        let ttl = Ttl::unchecked(Duration::from_millis(TTLS[0]));
        self.ask_if(
            vec![Unusual::Nature(BLIND)],
            Operation::Extend { key, owner, ttl, carry: None },
        );
    }

    /// A waiter claims the key while it is in the queue, and then takes its claim over with another
    /// owner.
    fn renames_its_claim(&mut self) {
        let (earlier, later) = (owner(0), owner(3));
        let claim = self.claim_of(owner(1));
        self.ask_if(vec![], claim);
        self.look(earlier, None);
        let claim = self.claim_of(earlier);
        self.ask_if(vec![], claim);
        self.look(later, Some(earlier));
    }

    /// A waiter gives up its reservation, and another client polls just before or after the key
    /// stops being kept free.
    fn yields(&mut self) {
        let [key, _] = keys();
        self.pass_one_of(&[130_000_000]);
        self.delete(&key);
        self.look(owner(0), None);
        let life = self.pick(&HAND_OVERS);
        let yielding = Operation::Queue {
            key,
            owner: owner(3),
            client: client_of(owner(3)),
            polls: false,
            rename_from: Some(owner(0)),
            yields: true,
            score: Some(0),
            hand_over: Ttl::unchecked(Duration::from_millis(life)),
        };
        self.ask_if(vec![], yielding);
        self.pass_one_of(&[7, 1_000 * (life - 1), 1_000 * life]);
        self.look(owner(4), None);
    }

    /// Before a waiter there are more dead entries than one look or release passes over. They are
    /// of a client that is silent, or of one that does not listen.
    fn meets_the_dead(&mut self, by_release: bool) {
        let claim = self.claim_of(owner(1));
        self.ask_if(vec![], claim);
        let dead = if self.happens(50) { [owner(2), owner(5)] } else { [owner(0), owner(3)] };
        for owner in dead {
            self.look(owner, None);
        }
        if client_of(dead[0]) == client(1) {
            self.pass_one_of(&[3_001_000]);
        }
        let last = self.pick(&[owner(1), owner(4), dead[0]]);
        self.look(last, None);
        let [key, _] = keys();
        if by_release {
            let hand_over = Ttl::unchecked(Duration::from_millis(HAND_OVERS[0]));
            let release =
                Operation::HandOver { key, owner: owner(1), client: client(2), hand_over };
            self.ask_if(vec![], release);
        } else {
            self.delete(&key);
        }
        self.look(last, None);
        self.look(last, None);
    }

    /// The first in the queue is alive, but the user may not wake it.
    fn wakes_nobody(&mut self, by_release: bool) {
        let claim = self.claim_of(owner(1));
        self.ask_if(vec![], claim);
        self.look(owner(0), None);
        self.look(owner(4), None);
        let [key, _] = keys();
        let (client, hand_over) = (client(2), Ttl::unchecked(Duration::from_millis(HAND_OVERS[0])));
        let no_publish = vec![Unusual::Denied(Denied::Publish)];
        if by_release {
            self.ask_if(
                no_publish,
                Operation::HandOver { key, owner: owner(1), client, hand_over },
            );
        } else {
            self.delete(&key);
            let (rename_from, score) = (None, None);
            let look = Operation::Queue {
                key,
                owner: owner(4),
                client,
                polls: false,
                rename_from,
                yields: false,
                score,
                hand_over,
            };
            self.ask_if(no_publish, look);
        }
    }

    /// The operation with which an owner claims the key, after others have deleted it.
    fn claim_of(&mut self, owner: Owner) -> Operation {
        let [key, _] = keys();
        self.delete(&key);
        Operation::Claim {
            key,
            owner,
            ttl: Ttl::unchecked(Duration::from_millis(TTLS[1])),
            fence: None,
        }
    }

    /// A look in the queue with all rights.
    fn look(&mut self, owner: Owner, rename_from: Option<Owner>) {
        let [key, _] = keys();
        let hand_over = Ttl::unchecked(Duration::from_millis(HAND_OVERS[0]));
        let (client, polls, score) = (client_of(owner), false, None);
        self.ask_if(
            vec![],
            Operation::Queue {
                key,
                owner,
                client,
                polls,
                rename_from,
                yields: false,
                score,
                hand_over,
            },
        );
    }

    fn delete(&mut self, key: &Key) {
        self.store.remove(key);
        self.push(
            format!("others delete {key}"),
            Sent::Foreign(vec![words([b"DEL", key.as_bytes()])]),
        );
    }

    fn ask(&mut self, operation: Operation) {
        let unusual = self.unusual();
        self.ask_if(unusual, operation);
    }

    /// Asks, with the first of these behaviours that makes a difference.
    fn ask_if(&mut self, unusual: Vec<Unusual>, operation: Operation) {
        self.ask_batch(unusual, operation, None);
    }

    /// The same with a second extension in the script, which the behaviour does not affect.
    fn ask_batch(
        &mut self,
        unusual: Vec<Unusual>,
        operation: Operation,
        second: Option<Operation>,
    ) {
        let most_commands = self.most_commands(&operation);
        let unusual = unusual.into_iter().find_map(|it| Some((it, it.answer(self, &operation)?)));
        let (most_commands, unusual, answer) = match unusual {
            Some((unusual, answer)) => (FAR_TOO_MANY, Some(unusual), answer),
            None => (most_commands, None, self.with_all_rights(&operation)),
        };
        let mut replies = vec![(operation.clone(), answer)];
        replies.extend(second.map(|second| (second.clone(), self.with_all_rights(&second))));
        let operations: Vec<_> = replies.iter().map(|(operation, _)| operation.clone()).collect();
        let told = self.store.take_wake_ups().into_iter().map(|wake_up| {
            let said = [&wake_up.owner.to_hex()[..], wake_up.key.as_bytes()].concat();
            (channel(wake_up.client), said)
        });
        self.history.wake_ups.extend(told);
        let mut words = script_command(&operations);
        if let Some(most) =
            words.iter_mut().find(|word| **word == MAX_QUEUED_WAITERS.to_string().as_bytes())
        {
            *most = MOST.to_string().into_bytes();
        }
        if let Operation::HandOver { .. } | Operation::Queue { .. } = operation {
            let last = words.len()
                - 1
                - usize::from(matches!(operation, Operation::Queue { yields: true, .. }));
            words[last] = MAX_SKIPPED_ENTRIES.to_string().into_bytes();
        }
        self.history.scripts.insert(words[1].clone());
        let staging = unusual.map_or_else(Staging::default, |unusual| unusual.staging(&operation));
        let (seconds, micros) = (self.now / 1_000_000, self.now % 1_000_000);
        words.extend([seconds, micros].map(|part| part.to_string().into_bytes()));
        words.extend([staging.denied.join(" ").into_bytes(), staging.denied_key]);
        words.push(staging.error.unwrap_or(DENIED_ERROR).as_bytes().to_vec());
        words.extend([staging.ends_before.as_bytes().to_vec(), staging.ending]);
        words.extend(
            [u64::from(staging.old), most_commands].map(|part| part.to_string().into_bytes()),
        );
        let what = match unusual {
            Some(unusual) => format!("{operations:?}, {unusual:?}"),
            None => format!("{operations:?}"),
        };
        self.push(what, Sent::Script { words, replies });
    }

    /// The unusual behaviours for the next script, the preferred ones first.
    fn unusual(&mut self) -> Vec<Unusual> {
        match self.chance.random_range(0..100) {
            0..16 => {
                let mut rights = DENIED;
                rights.shuffle(&mut self.chance);
                [self.often_denied].into_iter().chain(rights).map(Unusual::Denied).collect()
            }
            16..40 => {
                let mut natures = natures();
                natures.shuffle(&mut self.chance);
                if self.happens(50) {
                    natures.sort_by_key(|nature| !nature.is_rare());
                }
                natures.into_iter().map(Unusual::Nature).collect()
            }
            _ => Vec::new(),
        }
    }

    /// A random operation, and for some extensions a second one to batch with it.
    fn operation(&mut self, key: Key, theme: Theme) -> (Operation, Option<Operation>) {
        let now = self.now();
        let holder = self.store.holder(&key, now);
        let holder = holder.and_then(|holder| match holder.value {
            HolderValue::Owner(owner) => Some(owner),
            _ => None,
        });
        let own = holder.filter(|_| self.happens(65));
        let owner = own.unwrap_or_else(|| owner(self.chance.random_range(0..OWNERS)));
        let client = if self.happens(90) {
            client_of(owner)
        } else {
            client(self.chance.random_range(1..4))
        };
        let ttl = Ttl::unchecked(Duration::from_millis(self.pick(&TTLS)));
        let hand_over = Ttl::unchecked(Duration::from_millis(self.pick(&HAND_OVERS)));
        let days = self.chance.random_range(1..4);
        let retention = Retention::new(Duration::from_secs(86_400 * days));
        // A counter at its end is far beyond all real times, so no operation has a token there.
        let spent = self.store.counter(&key, now).is_some_and(|counter| counter.number >= END);
        let carry = Carry { token: self.token(&key), retention };
        let fenced = self.happens(if theme == Theme::Fencing { 80 } else { 10 });
        let carry = (fenced && !spent).then_some(carry);
        let operation = match (theme, self.chance.random_range(0..20)) {
            (_, 0) => Operation::Inspect { key },
            (_, 1) => Operation::Release { key, owner, asks: self.happens(50) },
            (_, 2..4) => Operation::HandOver { key, owner, client, hand_over },
            (_, 4) => {
                let extension = |key: Key| {
                    let carried = carry.filter(|_| key == keys()[0] || days == 1);
                    let spent =
                        self.store.counter(&key, now).is_some_and(|counter| counter.number >= END);
                    Operation::Extend { key, owner, ttl, carry: carried.filter(|_| !spent) }
                };
                let [first, second] = keys().map(extension);
                return if days == 2 { (second, Some(first)) } else { (first, Some(second)) };
            }
            (_, 5) => Operation::Extend { key, owner, ttl, carry },
            (Theme::Line, 6..14) | (_, 6) => {
                let rename_from = self.happens(30).then(|| {
                    let other = self.chance.random_range(0..OWNERS);
                    holder.filter(|_| self.happens(40)).unwrap_or(Owner::from_bytes([other; 16]))
                });
                let score = self.happens(15).then(|| self.now - self.pick(&[0, 1, 5_000_000]));
                let (polls, yields) = (self.happens(25), rename_from.is_some() && self.happens(25));
                Operation::Queue {
                    key,
                    owner,
                    client,
                    polls,
                    rename_from,
                    yields,
                    score,
                    hand_over,
                }
            }
            (Theme::Line, 14) => Operation::Release { key, owner, asks: true },
            (Theme::Line, _) | (_, 7) => Operation::HandOver { key, owner, client, hand_over },
            (Theme::Fencing, 8..12) if !spent => {
                let carry = Carry { token: self.token(&key), retention };
                Operation::Raise { key, owner, carry }
            }
            (_, 8..11) => Operation::Extend { key, owner, ttl, carry },
            (_, 11) => Operation::Release { key, owner, asks: self.happens(50) },
            _ if fenced => {
                let candidate = self.number(&key);
                let advance = Fence::Advance { candidate, retention };
                let carry = carry.filter(|_| self.happens(40)).map(Fence::Carry);
                Operation::Claim { key, owner, ttl, fence: Some(carry.unwrap_or(advance)) }
            }
            _ => Operation::Claim { key, owner, ttl, fence: None },
        };
        (operation, None)
    }

    /// The most commands that the operation may use on the server. The usual cases use few.
    fn most_commands(&mut self, operation: &Operation) -> u64 {
        let (now, key) = (self.now(), operation.key());
        let (free, ours) = (self.store.holder(key, now).is_none(), self.is_ours(operation));
        let waiting = self.store.waiting(key, now) > 0;
        match operation {
            // If a key reads as empty, the script reads it again, since it may be absent.
            Operation::Claim { fence: None, .. } if free => 3,
            Operation::Claim { .. } if free => 5,
            Operation::Release { asks, .. } if ours => 2 + u64::from(*asks),
            Operation::HandOver { .. } if ours && !waiting => 3,
            Operation::HandOver { .. } if free && !waiting => 5,
            // A key of another type is read once more as well.
            Operation::Queue { rename_from: None, .. } if !free => 14,
            _ => FAR_TOO_MANY,
        }
    }

    /// The result of an operation if the user has all rights.
    pub fn with_all_rights(&mut self, operation: &Operation) -> Answer {
        if self.spoiled.contains_key(operation.key()) {
            match operation {
                Operation::Claim { fence: Some(_), .. } => {
                    return Answer::This(Reply::CounterExhausted);
                }
                Operation::Extend { carry: Some(_), .. } | Operation::Raise { .. }
                    if self.is_ours(operation) =>
                {
                    return Answer::Error("WRONGTYPE");
                }
                _ => {}
            }
        }
        Answer::This(self.store.execute(operation, self.now()))
    }

    pub fn is_ours(&mut self, operation: &Operation) -> bool {
        let holder = self.store.holder(operation.key(), self.now());
        let owner = operation.owner().map(HolderValue::Owner);
        holder.is_some_and(|holder| Some(holder.value) == owner)
    }

    /// Everything that the server keeps now.
    fn kept(&mut self) -> KeepAlive {
        let (now, millis) = (self.now(), self.now / 1_000);
        let mut kept = BTreeMap::new();
        for key in keys() {
            if let Some(Holder { value, remaining }) = self.store.holder(&key, now) {
                let data = text(&value).map_or(Data::Other, Data::Text);
                let left = remaining.map(|left| left.as_millis() as u64);
                kept.insert(key.as_bytes().to_vec(), Kept { data, left });
            }
            if let Some(Counter { number, expires }) = self.store.counter(&key, now) {
                let left = Some(expires.saturating_sub(millis));
                let data = Data::Ordered(vec![(b"n".to_vec(), number)]);
                kept.insert(helper(&key, "fence"), Kept { data, left });
            }
            if let Some(spoiled) = self.spoiled.get(&key) {
                let data = spoiled.clone().map_or(Data::Other, Data::Text);
                kept.insert(helper(&key, "fence"), Kept { data, left: None });
            }
            let QueueRecord { entries, entries_end, last_polls: polls, suspended, last, hash_end } =
                self.store.queue_record(&key, now);
            let member =
                |owner: Owner, client: ClientId| [owner.to_hex(), client.to_hex()].concat();
            if !entries.is_empty() {
                let entries =
                    entries.iter().map(|(owner, client, score)| (member(*owner, *client), *score));
                let left = Some(entries_end.saturating_sub(millis));
                kept.insert(
                    helper(&key, "line"),
                    Kept { data: Data::Ordered(entries.collect()), left },
                );
            }
            let mut fields: BTreeMap<_, _> = polls
                .iter()
                .map(|PollRecord { client, at, relies_on_polling, entries }| {
                    let look =
                        format!("{}{at}{entries}", if *relies_on_polling { "p" } else { "w" });
                    (client.to_hex().to_vec(), look.into_bytes())
                })
                .collect();
            for (client, entries) in suspended {
                fields
                    .insert(client.to_hex().to_vec(), format!("w{:013}{entries}", 0).into_bytes());
            }
            fields.extend(last.map(|(owner, client)| (b"@".to_vec(), member(owner, client))));
            if !fields.is_empty() {
                let left = Some(hash_end.saturating_sub(millis));
                kept.insert(helper(&key, "lives"), Kept { data: Data::Fields(fields), left });
            }
        }
        kept
    }
}

fn words<const N: usize>(words: [&[u8]; N]) -> Vec<Vec<u8>> {
    words.map(<[u8]>::to_vec).to_vec()
}

/// The first 64 bytes of a holder's value on the server. `None` for data of another type.
pub fn text(value: &HolderValue) -> Option<Vec<u8>> {
    match value {
        HolderValue::Owner(owner) => Some(owner.to_hex().to_vec()),
        HolderValue::Foreign(text) => Some(text.to_vec()),
        HolderValue::NotALock | HolderValue::Unnamed => None,
    }
}
