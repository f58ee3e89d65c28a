//! The guide's web service, compiled from the page and run as a process on real servers.

use std::io::{self, BufRead, BufReader, Lines, Write};
use std::net::TcpStream;
use std::process::{ChildStdout, Command, Stdio};

use harness::ServerSet;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::Running;
use crate::samples::{GUIDE, compile, first_program};

const PREFIX: &str = "locks:billing:";
const KEY: &str = "locks:billing:invoice:4711";
const STARTED: &str = "paying invoice 4711";
const FINISHED: &str = "paid invoice 4711";

/// The service's source, on a port that the system chooses.
fn source() -> String {
    first_program(GUIDE).replace("127.0.0.1:3000", "127.0.0.1:0")
}

/// A running instance of the service.
struct Instance {
    process: Running,
    output: Lines<BufReader<ChildStdout>>,
    address: String,
}

impl Instance {
    /// Returns once the instance listens.
    fn start(folder: &TempDir, servers: &ServerSet) -> Self {
        let mut program = Command::new(folder.path().join("main"));
        program.env("REDQUORUM_NODES", servers.urls().join(",")).env("REDQUORUM_PREFIX", PREFIX);
        let mut process = Running(program.stdout(Stdio::piped()).spawn().expect("started"));
        let mut output = BufReader::new(process.0.stdout.take().expect("a pipe")).lines();
        let line = output.next().expect("a line").expect("text");
        let address = line.strip_prefix("listening on ").expect("an address").to_owned();
        Self { process, output, address }
    }

    fn next_line(&mut self) -> String {
        self.output.next().expect("another line").expect("text")
    }

    /// Sends a request to pay the invoice. Dropping the connection hangs up.
    fn ask_to_pay(&self) -> TcpStream {
        let mut connection = TcpStream::connect(&self.address).expect("connected");
        let request = "POST /invoices/4711/pay HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n";
        connection.write_all(request.as_bytes()).expect("sent");
        connection
    }
}

/// Waits for the response, checks its status, and returns its body.
#[track_caller]
fn body(connection: TcpStream, status: u16) -> String {
    let response = io::read_to_string(connection).expect("a response");
    assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
    response.split_once("\r\n\r\n").expect("a body").1.to_owned()
}

#[test]
#[ignore = "make compat"]
fn the_service_pays_in_turn_and_finishes_abandoned_work_at_shutdown() {
    let servers = ServerSet::with_prefix(3, PREFIX);
    let folder = compile(&source());
    let mut instance = Instance::start(&folder, &servers);

    for connection in [instance.ask_to_pay(), instance.ask_to_pay()] {
        assert_eq!(body(connection, 200), "paid\n");
    }
    assert_eq!([(); 4].map(|()| instance.next_line()), [STARTED, FINISHED, STARTED, FINISHED]);

    let connection = instance.ask_to_pay();
    assert_eq!(instance.next_line(), STARTED);
    drop(connection);
    kill_process(Pid::from_child(&instance.process.0), Signal::TERM).expect("signalled");

    assert_eq!(instance.next_line(), FINISHED);
    assert!(instance.process.0.wait().expect("a status").success());
    assert_eq!(servers.values(KEY), [None, None, None]);
}

/// The handler does not wait here, which would take 30 s for each error.
#[test]
#[ignore = "make compat"]
fn the_service_tells_a_held_lock_from_an_outage() {
    let servers = ServerSet::with_prefix(1, PREFIX);
    let folder =
        compile(&source().replace(".run_to_completion(", ".without_waiting().run_to_completion("));
    let instance = Instance::start(&folder, &servers);

    servers.command(&["SET", KEY, "6f1c0b9e4d7a42e8b35c9a0d1e2f3a4b5c6d7e8f", "EX", "600"]);
    let held = body(instance.ask_to_pay(), 423);
    assert!(held.contains("invoice:4711"), "{held}");

    servers[0].kill9();
    let outage = body(instance.ask_to_pay(), 503);
    assert!(!outage.contains(servers[0].host()), "{outage}");
}
