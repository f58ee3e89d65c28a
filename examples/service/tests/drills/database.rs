//! A PostgreSQL server for one drill.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use harness::Poller;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::DEADLINE;
use crate::process::Process;

/// An archive of a new data folder. Creating one takes more CPU time than a whole drill.
static EMPTY_DATA: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let folder = new_folder();
    let init = script().arg("init").arg(folder.path()).output().expect("the script starts");
    assert!(init.status.success(), "{init:?}");
    Command::new("tar")
        .args(["-cf", "-", "data"])
        .current_dir(&folder)
        .output()
        .expect("tar starts")
        .stdout
});

fn script() -> Command {
    Command::new(harness::top().join("scripts/postgres.sh"))
}

/// TMPDIR may be too long for a socket's path, or closed to the server's user.
fn new_folder() -> TempDir {
    TempDir::new_in("/tmp").expect("a folder")
}

pub struct Database {
    server: Option<Process>,
    folder: TempDir,
}

impl Database {
    pub async fn start() -> Self {
        let folder = new_folder();
        let tar = Command::new("tar")
            .args(["-xf", "-"])
            .current_dir(&folder)
            .stdin(Stdio::piped())
            .spawn();
        let mut tar = tar.expect("tar starts");
        tar.stdin.take().expect("a pipe").write_all(&EMPTY_DATA).expect("tar reads");
        assert!(tar.wait().expect("a status").success());

        let mut database = Self { server: None, folder };
        database.recover().await;
        database
    }

    /// Ends the server without a checkpoint.
    pub fn crash(&mut self) {
        self.server = None;
    }

    pub async fn recover(&mut self) {
        let server = Process::start(script().arg("run").arg(self.folder.path()), Signal::QUIT);
        self.server.insert(server).prints("ready to accept connections").await;
    }

    pub fn url(&self) -> String {
        format!("host={} user=postgres", self.folder.path().display())
    }

    pub async fn connect(&self) -> Client {
        let (client, connection) =
            tokio_postgres::connect(&self.url(), NoTls).await.expect("a connection");
        tokio::spawn(connection);
        client
    }

    /// Runs statements, and returns the first column of their rows as text.
    pub async fn run(&self, sql: &str) -> Vec<String> {
        let messages = self.connect().await.simple_query(sql).await.expect(sql);
        let first_column = |message| match message {
            SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or("NULL").to_owned()),
            _ => None,
        };
        messages.into_iter().filter_map(first_column).collect()
    }

    /// Waits until a query returns true.
    pub async fn until(&self, sql: &str) {
        let (client, mut poller) = (self.connect().await, Poller::new(DEADLINE));
        while !client.query_one(sql, &[]).await.expect(sql).get::<_, bool>(0) {
            assert!(poller.again().await, "still false: {sql}");
        }
    }
}
