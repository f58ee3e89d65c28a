//! What to do about a finding: advice, then the price of any commands, then those commands.

use super::change::{Change, Setting};
use super::server::{ServerInfo, is_unknown};
use crate::config::endpoint::Endpoint;
use crate::output::advice::RESTART;

/// Advice that many findings share. The text output prints each once, below all findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// No fix offers `CONFIG REWRITE`. It fails on a mounted file, and a flag overrides its result.
    /// It also copies `--loadmodule` flags into the file, so that Redis 8's official image no
    /// longer starts (redis/redis#14178).
    Persist,
    Restart,
}

impl Note {
    pub fn text(self) -> String {
        match self {
            Self::Persist => {
                "The commands above change only the running server. So that a restart does not \
                 undo them, make the same change in its configuration file or flags afterwards. \
                 Avoid CONFIG REWRITE: a server with modules may not start after it"
                    .to_owned()
            }
            Self::Restart => capitalise(RESTART),
        }
    }
}

/// What to do about a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fix {
    advice: String,
    price: String,
    commands: Vec<String>,
    notes: Vec<Note>,
}

impl Fix {
    /// A fix without commands.
    pub fn advise(advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), price: String::new(), commands: vec![], notes: vec![] }
    }

    /// Adds a command line that makes `changes` in order, and their price. The advice must say when
    /// to run it.
    pub fn run(mut self, endpoint: &Endpoint, server: &ServerInfo, changes: &[Change]) -> Self {
        let commands = changes.iter().map(|change| change.command(endpoint, server));
        let commands: Vec<_> = match changes {
            [_] => commands.collect(),
            // Without `-e`, an error reply would not stop the chain.
            _ => commands.map(|it| it.replacen("redis-cli", "redis-cli -e", 1)).collect(),
        };
        self.commands.push(commands.join(" && "));
        self.with_price(changes)
    }

    /// Adds the command for `setting`, or says where to put it if the server has no `CONFIG`.
    pub fn configure(self, endpoint: &Endpoint, server: &ServerInfo, setting: Setting) -> Self {
        let change = [Change::Set(setting)];
        if !server.refused.iter().any(|(name, why)| *name == "CONFIG GET" && is_unknown(why)) {
            return self.run(endpoint, server, &change).note(Note::Persist);
        }

        let advice = format!(
            "this server has no CONFIG command, so set \"{}\" at your provider, or in its \
             configuration file, and restart it",
            setting.line()
        );
        self.and(&advice).with_price(&change).note(Note::Restart)
    }

    fn with_price(mut self, changes: &[Change]) -> Self {
        for change in changes {
            append_sentence(&mut self.price, change.price());
        }
        self
    }

    /// Appends a sentence to the advice.
    pub fn and(mut self, sentence: &str) -> Self {
        append_sentence(&mut self.advice, sentence);
        self
    }

    /// For advice that offers other nodes. Clients with different lists can hold the same lock.
    pub fn changes_nodes(self) -> Self {
        self.and("running clients need --next-nodes to change nodes safely")
    }

    /// For advice that offers a longer TTL, which the other clients' restart delay does not cover.
    pub fn raises_ttl(self) -> Self {
        self.and("before you raise a TTL, set it as --restart-delay on all running clients")
    }

    pub fn note(mut self, note: Note) -> Self {
        self.notes.push(note);
        self
    }

    pub fn advice(&self) -> &str {
        &self.advice
    }

    /// What the advised change costs. Never empty if there are commands.
    pub fn price(&self) -> &str {
        &self.price
    }

    /// Shell commands that can be pasted unchanged.
    pub fn commands(&self) -> &[String] {
        &self.commands
    }

    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// The advice, the price and the notes as one text, for a finding that is read by itself.
    pub fn full_text(&self) -> String {
        let mut text = self.advice.clone();
        if !self.price.is_empty() {
            append_sentence(&mut text, &format!("cost: {}", self.price));
        }
        for note in &self.notes {
            append_sentence(&mut text, &note.text());
        }
        text
    }
}

fn append_sentence(text: &mut String, sentence: &str) {
    if text.is_empty() {
        text.push_str(sentence);
    } else {
        text.push_str(". ");
        text.push_str(&capitalise(sentence));
    }
}

fn capitalise(sentence: &str) -> String {
    let mut characters = sentence.chars();
    let first = characters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(characters).collect()
}
