//! Compares the database and the provider's log with each other, and with what callers were told.

use std::collections::{BTreeMap, BTreeSet};

use crate::caller::CENTS;
use crate::fleet::Fleet;

/// The call that each row stands for.
const RECORDED_CALLS: &str = "
    SELECT format('/charges %s cents for top-up %s/%s', cents, account, id) FROM top_ups;
    SELECT format('/charges %s cents for order %s', cents, id) FROM orders;
    SELECT format('/quotes/%s ', product) FROM prices;
    SELECT format('/warehouse %s of shipment %s', item, id) FROM shipments, unnest('{label,parcel}'::text[]) item;
    SELECT format('/messages %s', message) FROM outbox;
    SELECT format('/invoices invoice of %s for account %s', period, account) FROM invoices";

impl Fleet {
    /// Lets the background work finish, stops the instances, and checks that purchases 1 to
    /// `purchases` are booked once. Exactly `repeats` calls must have been repeated, each with its
    /// first idempotency key.
    pub async fn audit(&mut self, purchases: usize, repeats: usize) {
        self.backlog_clears().await;
        self.terminate().await;
        self.await_exits().await;

        let ids: Vec<_> = (1..=purchases).map(|id| id.to_string()).collect();
        for booked in [
            "SELECT id FROM top_ups ORDER BY 1",
            "SELECT id FROM orders ORDER BY 1",
            "SELECT product FROM prices ORDER BY 1",
            "SELECT split_part(message, ' ', 4)::int FROM outbox WHERE message LIKE 'confirmation%' ORDER BY 1",
        ] {
            assert_eq!(self.database.run(booked).await, ids, "{booked}");
        }
        assert_eq!(
            self.database.run("SELECT sum(balance) FROM accounts").await,
            [(purchases * CENTS).to_string()]
        );

        let mut keys = BTreeMap::new();
        let mut repeated = Vec::new();
        for call in self.provider.calls() {
            assert!(
                call.idempotency_key.is_some() || call.request.starts_with("/quotes"),
                "{call:?}"
            );
            if let Some(first_key) = keys.insert(call.request.clone(), call.idempotency_key.clone())
            {
                assert_eq!(call.idempotency_key, first_key, "{}", call.request);
                repeated.push(call.request);
            }
        }
        assert_eq!(repeated.len(), repeats, "repeated calls: {repeated:?}");

        let distinct: BTreeSet<_> = keys.values().flatten().collect();
        assert_eq!(
            distinct.len(),
            keys.values().flatten().count(),
            "different calls share a key: {keys:?}"
        );
        let recorded = BTreeSet::from_iter(self.database.run(RECORDED_CALLS).await);
        assert_eq!(recorded, keys.into_keys().collect());
    }
}
