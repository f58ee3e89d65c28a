//! How the CLI and [`from_env`](crate::RedlockBuilder::from_env) read their settings. They share
//! this code, since two clients that read one line differently may not exclude each other.
//!
//! Not a public interface.

mod duration;
mod password;
mod path;
mod values;
mod variables;

pub use password::PasswordFile;
pub use path::{exists, locate};
pub use values::{Setting, WaitLimit, WrittenTtl, parse_duration};
pub use variables::{HIDDEN_NODES, KEYS, Variables, variable_name};

pub use crate::config::input::{read_bytes, read_text, secret_in_place_of_path};
