//! The CLI does no harm to servers that also hold an application's data.

use harness::ServerSet;

use crate::holders::paste;
use crate::primitives::{call, json};
use crate::support::*;

#[test]
fn revoke_leaves_an_applications_value_alone_unless_it_is_named() {
    let servers = ServerSet::start(3);
    servers.command(&["SET", "quota:42", "17", "EX", "600"]);

    let refused = err(&call(&servers, "revoke quota:42", 64));
    assert!(["\"17\"", "--prefix", "--holder"].iter().all(|text| refused.contains(text)), "{refused}");
    assert_eq!(servers.values("quota:42"), vec![Some("17".to_owned()); 3]);

    call(&servers, "revoke --holder 17 quota:42", 0);
    assert_eq!(servers.values("quota:42"), vec![Some("revoked:17".to_owned()); 3]);
}

/// A session token looks just like the value of another library's lock.
#[test]
fn revoke_shows_how_to_restore_a_value_that_may_be_no_lock() {
    let servers = ServerSet::start(3);
    let token = "9f86d081884c7d659a2feaa0c55ad015";
    servers.command(&["SET", "session", token, "EX", "600"]);

    let printed = out(&call(&servers, "revoke session", 0));
    assert_eq!(servers.values("session"), vec![Some(format!("revoked:{token}")); 3]);
    assert_eq!(json(&servers, "revoke session")["restore_commands"].as_array().unwrap().len(), 3);

    let (before, restoring) = printed.split_once("restore").expect("advice");
    assert!(before.contains(token), "{printed}");
    for _ in 0..2 {
        paste(restoring);
        assert_eq!(servers.values("session"), vec![Some(token.to_owned()); 3]);
    }
    assert!(servers.iter().all(|server| server.pttl("session").is_some_and(|ttl| ttl.as_secs() <= 600)));
}

#[test]
fn status_doubts_an_applications_value_before_it_shows_how_to_delete_it() {
    let servers = ServerSet::start(3);
    for (value, is_doubted) in [("17", true), (&"F".repeat(32), false)] {
        servers.command(&["SET", "total", value]);
        assert_eq!(out(&call(&servers, "status total", 0)).contains("application's data"), is_doubted);
    }
}
