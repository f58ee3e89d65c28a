//! A pool of workers books each invoice exactly once. One worker dies during its work. Another one
//! is paused until another client has its lock.
//!
//! ```text
//! cargo run --features testing --example invoices
//! ```
//!
//! The lock keeps two workers from doing the same work. The database keeps an invoice from being
//! booked twice: it compares the fencing token in the statement that writes. An effect outside of
//! the database, such as a payment at a bank, needs the same: the other side compares the token, or
//! the invoice's number as an idempotency key.

mod common;

use std::error::Error;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redquorum::{FencingToken, Redlock};
use rusqlite::{Connection, params};
use tokio::time::sleep;

const INVOICES: i64 = 30;
const WORKERS: [(&str, Fate); 4] = [
    ("worker-a", Fate::Lives),
    ("worker-b", Fate::Dies),
    ("worker-c", Fate::StandsStill),
    ("worker-d", Fate::Lives),
];

/// Long compared with the work, which takes milliseconds. If a worker dies, its invoice waits for
/// this time.
const TTL: Duration = Duration::from_millis(500);

/// What happens to a worker during its second invoice.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Lives,
    Dies,
    StandsStill,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    common::simulate_time();
    common::exit_code(example().await)
}

async fn example() -> Result<(), Box<dyn Error + Send + Sync>> {
    let builder = common::builder().ttl(TTL);
    let books = Books::open()?;

    let mut workers = Vec::new();
    for (name, fate) in WORKERS {
        // Each has a client of its own, as it would have on a machine of its own.
        let redlock = builder.clone().build().await?;
        workers.push((name, tokio::spawn(work(name, redlock, books.clone(), fate))));
    }
    for (name, worker) in workers {
        if let Some(number) = worker.await?? {
            println!(
                "invoice {number}, left by {name}, was booked by {}",
                books.booked_by(number)?
            );
        }
    }

    let once = books.booked_once()?;
    println!("{once} of {INVOICES} invoices are booked exactly once");
    if once == INVOICES { Ok(()) } else { Err("an invoice was left out or booked twice".into()) }
}

/// Books invoices until none is open. Returns the number of the invoice that it did not finish, if
/// there is one.
async fn work(
    name: &'static str,
    redlock: Redlock,
    books: Books,
    fate: Fate,
) -> Result<Option<i64>, Box<dyn Error + Send + Sync>> {
    let (mut begun, mut left) = (0, None);
    loop {
        let open = books.open_invoices()?;
        if open.is_empty() {
            redlock.close(Duration::from_secs(1)).await;
            return Ok(left);
        }
        for number in open {
            // A real worker uses `try_run_to_completion`. Here a guard without renewal acts out a
            // crash and a pause. If it is refused, it takes the next invoice, and tries this one
            // again in the next round.
            let request = redlock.lock(format!("invoice:{number}")).fenced().without_keep_alive();
            let guard = match request.without_waiting().await {
                Ok(guard) => guard,
                Err(error) if error.is_contention() => continue,
                Err(error) if !error.is_retryable() || redlock.is_closing() => {
                    return Err(error.into());
                }
                // Mostly too few nodes: the invoice stays open, and is booked later.
                Err(error) => {
                    println!("{name} cannot work at present: {error}");
                    sleep(TTL).await;
                    continue;
                }
            };
            let token = guard.fencing_token().ok_or("a fenced lock has a token")?;

            // The list is older than the lock. Only a read under the lock says whether there is
            // work.
            if books.begin(number, token)? {
                begun += 1;
                sleep(Duration::from_millis(5)).await;
                if begun == 2 && fate == Fate::Dies {
                    println!("{name} dies over invoice {number}");
                    // A process that dies releases nothing: the lock ends with its TTL.
                    std::mem::forget(guard);
                    return Ok(Some(number));
                }
                if begun == 2 && fate == Fate::StandsStill {
                    println!("{name} stands still over invoice {number}");
                    while books.open_invoices()?.contains(&number) {
                        sleep(TTL).await;
                    }
                }
                if !books.book(number, token, name)? {
                    println!("{name} comes too late for invoice {number}, and books nothing");
                    left = Some(number);
                }
            }
            // Releases in the background. It does not touch another holder's keys.
            drop(guard);
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// The database, which decides. The table `bookings` could have one invoice twice; `book` prevents
/// that.
#[derive(Clone)]
struct Books(Arc<Mutex<Connection>>);

impl Books {
    fn open() -> rusqlite::Result<Self> {
        let database = Connection::open_in_memory()?;
        database.execute_batch(
            "CREATE TABLE invoices (number INTEGER PRIMARY KEY, token INTEGER NOT NULL, booked INTEGER NOT NULL);
             CREATE TABLE bookings (invoice INTEGER NOT NULL, worker TEXT NOT NULL);",
        )?;
        for number in 1..=INVOICES {
            database.execute("INSERT INTO invoices VALUES (?1, 0, 0)", [number])?;
        }
        Ok(Self(Arc::new(Mutex::new(database))))
    }

    fn open_invoices(&self) -> rusqlite::Result<Vec<i64>> {
        let database = self.0.lock().expect("no worker panics");
        let mut query =
            database.prepare("SELECT number FROM invoices WHERE NOT booked ORDER BY number")?;
        query.query_map([], |row| row.get(0))?.collect()
    }

    /// Stores the holder's token at the invoice. From then on earlier holders cannot book it.
    /// Returns whether the invoice is open.
    fn begin(&self, number: i64, token: FencingToken) -> rusqlite::Result<bool> {
        let rows = self.0.lock().expect("no worker panics").execute(
            "UPDATE invoices SET token = ?2 WHERE number = ?1 AND token <= ?2 AND NOT booked",
            params![number, token.as_u64() as i64],
        )?;
        Ok(rows == 1)
    }

    /// Books the invoice in one transaction, if no other holder has begun it since. Returns whether
    /// it did.
    fn book(&self, number: i64, token: FencingToken, worker: &str) -> rusqlite::Result<bool> {
        let mut database = self.0.lock().expect("no worker panics");
        let transaction = database.transaction()?;
        let rows = transaction.execute(
            "UPDATE invoices SET booked = 1 WHERE number = ?1 AND token = ?2 AND NOT booked",
            params![number, token.as_u64() as i64],
        )?;
        if rows == 1 {
            transaction.execute("INSERT INTO bookings VALUES (?1, ?2)", params![number, worker])?;
        }
        transaction.commit()?;
        Ok(rows == 1)
    }

    fn booked_by(&self, number: i64) -> rusqlite::Result<String> {
        let database = self.0.lock().expect("no worker panics");
        database
            .query_row("SELECT worker FROM bookings WHERE invoice = ?1", [number], |row| row.get(0))
    }

    fn booked_once(&self) -> rusqlite::Result<i64> {
        let database = self.0.lock().expect("no worker panics");
        database.query_row(
            "SELECT count(*) FROM invoices WHERE (SELECT count(*) FROM bookings WHERE invoice = number) = 1",
            [],
            |row| row.get(0),
        )
    }
}
