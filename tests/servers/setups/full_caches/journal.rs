//! A file in which several processes record when they rely on a lock.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use redquorum::LockGuard;
use serde_json::{Value, json};

pub struct Journal {
    path: PathBuf,
    file: File,
    /// Only the process that has created the file removes it.
    is_owner: bool,
    old_ledger_since: OnceCell<u64>,
}

#[derive(Debug, Default)]
pub struct Tally {
    pub holds: usize,
    /// How many different locks were held.
    pub names: usize,
    /// The holds whose validity has passed without an end.
    pub crashes: usize,
    pub overlaps: usize,
    pub fallen_tokens: usize,
    /// The holds that began after [`Journal::note_old_ledger`], and were lost.
    pub losses: usize,
}

/// Times are Unix microseconds.
struct Hold {
    name: String,
    is_reader: bool,
    token: Option<u64>,
    from: u64,
    /// A holder that is killed counts until its validity ends, since its writes may be under way.
    until: u64,
    has_ended: bool,
    is_lost: bool,
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_micros() as u64
}

impl Journal {
    pub fn new() -> Self {
        let name = format!("redquorum-journal-{:016x}", rand::random::<u64>());
        let mut journal = Self::open(std::env::temp_dir().join(name));
        journal.is_owner = true;
        journal
    }

    pub fn open(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let file = File::options().create(true).append(true).open(&path).expect("a file");
        Self { path, file, is_owner: false, old_ledger_since: OnceCell::new() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the ID for [`end`](Self::end).
    pub fn begin(&self, name: &str, is_reader: bool, locks: &[LockGuard]) -> u64 {
        let (id, from) = (rand::random::<u64>(), now());
        let remaining = locks.iter().map(LockGuard::remaining).min().unwrap_or_default();
        let until = from + remaining.as_micros() as u64;
        let token = locks[0].fencing_token().map(|token| token.as_u64());
        self.append(&json!({
            "id": id, "name": name, "is_reader": is_reader, "token": token,
            "from": from, "until": until,
        }));
        id
    }

    pub fn end(&self, id: u64) {
        self.append(&json!({ "id": id, "ended": now() }));
    }

    /// Records that a hold has turned out to be lost, after its end.
    pub fn lose(&self, id: u64) {
        self.append(&json!({ "id": id, "ended": now(), "is_lost": true }));
    }

    /// Records that the ledger is one restart delay old.
    pub fn note_old_ledger(&self) {
        self.old_ledger_since.get_or_init(now);
    }

    fn append(&self, entry: &Value) {
        (&self.file).write_all(format!("{entry}\n").as_bytes()).expect("written");
    }

    /// The holds in the order of their beginning, without those that began too late to be valid.
    fn holds(&self) -> Vec<Hold> {
        let text = std::fs::read_to_string(&self.path).expect("readable");
        let mut holds: HashMap<u64, Hold> = HashMap::new();
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let entry: Value = serde_json::from_str(line).expect("JSON");
            let number = |field: &str| entry[field].as_u64().expect("a number");
            if let Some(hold) = holds.get_mut(&number("id")) {
                hold.until = hold.until.min(number("ended"));
                hold.has_ended = true;
                hold.is_lost = entry["is_lost"] == true;
                continue;
            }
            let hold = Hold {
                name: entry["name"].to_string(),
                is_reader: entry["is_reader"] == true,
                token: entry["token"].as_u64(),
                from: number("from"),
                until: number("until"),
                has_ended: false,
                is_lost: false,
            };
            holds.insert(number("id"), hold);
        }

        let mut holds: Vec<_> = holds.into_values().filter(|hold| hold.from < hold.until).collect();
        holds.sort_by_key(|hold| hold.from);
        holds
    }

    pub fn tally(&self) -> Tally {
        let holds = self.holds();
        let mut tally = Tally {
            holds: holds.len(),
            names: holds.iter().map(|hold| &hold.name).collect::<HashSet<_>>().len(),
            crashes: holds.iter().filter(|hold| !hold.has_ended && hold.until < now()).count(),
            ..Tally::default()
        };

        for (index, hold) in holds.iter().enumerate() {
            let earlier = || holds[..index].iter().filter(|other| other.name == hold.name);
            let overlaps = |it: &Hold| hold.from < it.until && !(hold.is_reader && it.is_reader);
            let has_higher_token = |it: &Hold| it.token.is_some() && it.token >= hold.token;
            let has_old_ledger = self.old_ledger_since.get().is_some_and(|it| *it < hold.from);
            tally.losses += usize::from(hold.is_lost && has_old_ledger);
            tally.overlaps += usize::from(earlier().any(overlaps));
            tally.fallen_tokens += usize::from(earlier().any(has_higher_token));
        }
        tally
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if self.is_owner {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
