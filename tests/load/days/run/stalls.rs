//! Makes nodes stall again and again.

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::testing::MemoryNode;
use redquorum::testing::hooks::Link;
use tokio::time::{sleep, sleep_until};

use super::Day;
use crate::history::{Fault, Stalls, Time, ms};

impl Day {
    /// `routes` has each client's way to each node.
    pub(super) async fn stall(self, fault: Fault, stalls: Stalls, routes: Vec<Vec<MemoryNode>>) {
        sleep_until(self.began + fault.during.start).await;
        let until = fault.during.end;
        let stall_node = async |node: usize| match stalls {
            Stalls::Throttling => self.throttle(&routes[0][node], until).await,
            Stalls::PacketLoss => {
                let lose =
                    |client: usize| self.lose_packets(client, node, &routes[client][node], until);
                join_all((0..routes.len()).map(lose)).await;
            }
        };
        join_all(fault.nodes.iter().map(|node| stall_node(*node))).await;
    }

    async fn throttle(&self, node: &MemoryNode, until: Time) {
        while self.now() + ms(90) < until {
            node.hang();
            sleep(ms(90)).await;
            node.heal();
            sleep(ms(10)).await;
        }
    }

    async fn lose_packets(&self, client: usize, node: usize, route: &MemoryNode, until: Time) {
        let mut random = StdRng::seed_from_u64(self.seed ^ (client << 8 | node) as u64);
        let set_link = |link| {
            if !self.history().is_killed(client, self.now()) {
                route.set_link(link);
            }
        };
        while self.now() < until {
            // TCP's retransmission timeout doubles if the second packet is lost too.
            let stall = ms(if random.random_bool(0.8) { 200 } else { 600 });
            set_link(Link::Silent);
            sleep(stall.min(until - self.now())).await;
            set_link(Link::Open);
            sleep(ms(random.random_range(20..=400))).await;
        }
    }
}
