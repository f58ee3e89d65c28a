//! The clients' login, and its rotation. A server starts with both passwords, so a restart forgets
//! neither.

use std::fs;
use std::path::Path;
use std::thread;

use rand::RngExt;
use redquorum::{Credentials, RedlockBuilder};

use super::history::{Fault, Kind, Target};
use super::ms;
use super::nodes::{NODES, Nodes};
use super::run::Torture;

const USER: &str = "locks";

const PASSWORDS: [&str; 2] = ["first-password", "second-password"];

/// The file from which the clients read their password.
const FILE: &str = "password";

pub fn server_arguments() -> [String; 8] {
    let [first, second] = PASSWORDS.map(|password| format!(">{password}"));
    ["--user", USER, "on", &first, &second, "~*", "&*", "+@all"].map(str::to_owned)
}

pub fn hand_out_first(folder: &Path) {
    hand_out(folder, PASSWORDS[0]);
}

fn hand_out(folder: &Path, password: &str) {
    let draft = folder.join("next-password");
    fs::write(&draft, password).expect("a file");
    fs::rename(draft, folder.join(FILE)).expect("renamed");
}

/// Makes a client follow the password, if the run has one.
pub fn log_in(builder: RedlockBuilder, folder: &Path) -> RedlockBuilder {
    let file = folder.join(FILE);
    if !file.exists() {
        return builder;
    }
    builder.credentials_interval(ms(200)).credentials_provider(move |_| {
        std::future::ready(
            fs::read_to_string(&file).map(|password| Credentials::new(USER, password)),
        )
    })
}

impl Torture {
    /// Gives the clients a password that the servers refuse for a while. Returns the number of
    /// nodes that this keeps from voting.
    pub fn rotate_password(&mut self) -> usize {
        let Nodes::Servers(servers) = &self.nodes else {
            unreachable!("containers have no password")
        };
        let current = fs::read_to_string(self.folder.join(FILE)).expect("a password");
        let next =
            PASSWORDS.into_iter().find(|password| *password != current).expect("another one");
        let from = self.time.now();
        for server in servers.iter() {
            server.command(&["ACL", "SETUSER", USER, &format!("<{next}")]);
        }
        hand_out(&self.folder, next);
        thread::sleep(ms(self.random.random_range(500..1_500)));
        for server in servers.iter() {
            server.command(&["ACL", "SETUSER", USER, &format!(">{next}")]);
        }
        let to = self.time.now();
        let faults = (0..NODES).map(|node| Fault {
            kind: Kind::RotatedPassword,
            target: Target::Node(node),
            from,
            to,
        });
        self.faults.extend(faults);
        0
    }
}
