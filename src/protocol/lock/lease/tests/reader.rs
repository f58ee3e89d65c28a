//! Tests of a lease that shares its key with other readers.

use super::*;
use crate::protocol::lock::message::ReaderAction;

#[test]
fn a_reader_uses_reader_commands_and_yields_to_writers_only_while_acquiring() {
    let command = |action| Operation::Reader { key: key(), owner: OWNER, action };
    let gate = Some(Key::new(*b"gate"));
    let ttl = ttl(10_000);
    let mut lease = lease(3);
    lease.share(gate.clone());
    let claims = drain(&mut lease, at(0));
    assert_eq!(claims[0].operation, command(ReaderAction::Claim { ttl, gate }));
    answer_all(&mut lease, &claims, &Reply::Granted, at(1));

    lease.extend(ttl, at(2));
    let extensions = drain(&mut lease, at(2));
    assert_eq!(extensions[0].operation, command(ReaderAction::Extend { ttl }));
    assert!(extensions[0].operation.extends());
    answer(&mut lease, &extensions[0], Reply::Absent, at(3));
    answer_all(&mut lease, &extensions[1..], &Reply::Granted, at(3));
    assert_eq!(
        drain(&mut lease, at(3))[0].operation,
        command(ReaderAction::Claim { ttl, gate: None })
    );

    lease.release(at(4));
    let release = command(ReaderAction::Release { asks: false });
    assert_eq!(drain(&mut lease, at(4))[0].operation, release);
    assert_eq!(lease.plain_release(), release);
}
