//! The server versions that `scripts/servers.sh matrix` has installed.

use std::path::PathBuf;

use crate::server::{Server, Version, server_binary};

/// A server program whose version suits a test: the default one if possible, or else the newest in
/// the matrix.
pub fn server_where(suits: impl Fn(Version) -> bool) -> Option<PathBuf> {
    let list =
        std::fs::read_to_string(crate::top().join("target/servers/matrix.txt")).unwrap_or_default();
    let matrix = list.lines().rev().filter_map(|line| Some(PathBuf::from(line.split_once(' ')?.1)));
    let mut programs =
        [server_binary()].into_iter().chain(matrix.filter(|program| program.is_file()));
    programs.find(|program| suits(Server::builder().binary(program).start().version()))
}
