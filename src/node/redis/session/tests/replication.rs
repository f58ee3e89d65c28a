//! Waiting until a primary's replicas have a record.

use super::*;
use crate::protocol::lock::message::{Auxiliary, Data};
use crate::protocol::nodes::group::ACK_TIMEOUT;
use crate::protocol::nodes::restart::Eligibility;

/// The reply for a record of `value`, from a primary that stores "stored" and has `replicas`, of
/// which two acknowledge.
async fn awaited(value: &str, replicas: usize, is_confirmed: bool) -> Reply {
    let Fixture { node, inbox, settings, mailbox, .. } = &mut Fixture::new();
    settings.address = Address::parse("redis://192.0.2.1?confirm=1").unwrap();
    settings.node_table.publish(settings.node, Eligibility::COUNTS.into());
    if !is_confirmed {
        settings.node_table.set_confirmation(settings.node, Default::default());
    }

    let listed = (0..replicas)
        .map(|n| format!("slave{n}:ip=192.0.2.2,port=1,state=online,offset=7,lag=0\n"));
    let info = bulk(&String::from_iter(listed));
    let (connection, received) =
        connected(move |command| match command.split(' ').next().unwrap() {
            "GETRANGE" => bulk("stored"),
            "WAIT" => ":2".into(),
            _ if command == "INFO stats" => bulk("sync_full:1\nsync_partial_ok:0"),
            _ => info.clone(),
        })
        .await;
    let (mut link, _server) = link().await;
    link.connected.connection = connection;
    inbox.open(NodeName::of(b"name"), false);

    let key = Key::new(*b"k");
    let request = Auxiliary::AwaitReplicas { value: value.as_bytes().into() };
    let call =
        accept(node, inbox, mailbox, Operation::Auxiliary { key: key.clone(), request }).await;
    let other = accept(node, inbox, &Mailbox::new(), Operation::Inspect { key }).await;
    assert!(Replicator::serves(&call) && !Replicator::serves(&other));
    let mut replicator = Replicator::new(settings).unwrap();
    let cx = &mut Context::from_waker(Waker::noop());

    replicator.push(call);
    replicator.poll(&link, cx);
    let blocked = replicator.blocked_until() - TokioInstant::now();
    round_trip().await;
    replicator.poll(&link, cx);

    assert_eq!(blocked, if count(&received, "WAIT") > 0 { ACK_TIMEOUT } else { Duration::ZERO });
    mailbox.take()[0].reply.clone()
}

#[tokio::test(start_paused = true)]
async fn a_record_is_replicated_once_it_is_stored_and_every_replica_has_acknowledged() {
    assert_eq!(awaited("stored", 2, true).await, Reply::Granted);
    assert_eq!(awaited("other", 2, true).await, Reply::Absent);
    let partly = awaited("stored", 3, true).await;
    assert!(matches!(partly, Reply::Data(Data::PartlyReplicated(_))), "{partly:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_primary_is_not_asked_for_its_replicas() {
    assert!(matches!(awaited("stored", 2, false).await, Reply::Refused(_)));
}
