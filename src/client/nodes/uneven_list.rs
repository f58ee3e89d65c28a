//! Warns of a node list that is written as if its addresses shared their settings, as the seeds of
//! a Sentinel address do.
//!
//! Such a list is valid and may be in use, so it is neither refused nor completed.

use redis::{ConnectionAddr, ConnectionInfo};

/// Checks one address and the `host:port` entries that follow it.
pub(super) fn warn_if_uneven(nodes: &[ConnectionInfo]) {
    let has_tls = |node: &ConnectionInfo| matches!(node.addr(), ConnectionAddr::TcpTls { .. });
    let has_password = |node: &ConnectionInfo| node.redis_settings().password().is_some();
    let has_database = |node: &ConnectionInfo| node.redis_settings().db() != 0;
    let differences = [
        difference(nodes, "TLS", has_tls),
        difference(nodes, "password", has_password),
        difference(nodes, "database", has_database),
    ];
    let differences: Vec<_> = differences.into_iter().flatten().collect();
    if differences.is_empty() {
        return;
    }

    let scheme = if nodes.iter().any(has_tls) { "rediss" } else { "redis" };
    let user = if nodes.iter().any(|node| node.redis_settings().username().is_some()) {
        "USER"
    } else {
        ""
    };
    let login =
        if nodes.iter().any(has_password) { format!("{user}:PASSWORD@") } else { String::new() };
    let database = if nodes.iter().any(has_database) { "/DATABASE" } else { "" };

    tracing::warn!(
        differences = %differences.join("; "),
        "the addresses of a list do not share their settings: write each in full, as in \
         {scheme}://{login}HOST1:PORT{database},{scheme}://{login}HOST2:PORT{database}"
    );
}

/// Names the nodes that lack a setting, if others have it.
fn difference(
    nodes: &[ConnectionInfo],
    setting: &str,
    has_it: fn(&ConnectionInfo) -> bool,
) -> Option<String> {
    let lacking: Vec<_> =
        nodes.iter().filter(|node| !has_it(node)).map(|node| node.addr().to_string()).collect();
    if lacking.is_empty() || lacking.len() == nodes.len() {
        return None;
    }
    Some(format!("no {setting} for {}", lacking.join(", ")))
}
