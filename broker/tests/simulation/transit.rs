//! The path between clients and brokers. Requests of one client reach a broker in order. A response comes back unless
//! the broker's process ends first.

use std::collections::BTreeMap;

use chronik_types::id::{BrokerId, RaftGroupId};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::requests::{Ask, Request, RequestOutcome, Response};
use crate::world::{World, WriteRoute};

/// Requests and responses in flight, by arrival time and by the order in which they were sent.
#[derive(Default)]
pub struct Transit {
    latency_max_ms: u64,
    count: u64,
    now_ms: u64,
    requests: BTreeMap<(u64, u64), (BrokerId, Request)>,
    responses: BTreeMap<(u64, u64), Response>,
    write_routes: BTreeMap<RaftGroupId, WriteRoute>,
    /// Arrival time of each client's last request to a broker.
    last: BTreeMap<(usize, BrokerId), u64>,
}

impl Transit {
    pub fn new(latency_max_ms: u64) -> Transit {
        Transit {
            latency_max_ms,
            ..Transit::default()
        }
    }

    /// Sends a request and returns its id.
    pub fn send(
        &mut self,
        client: usize,
        broker: BrokerId,
        group: RaftGroupId,
        ask: Ask,
        random: &mut StdRng,
    ) -> u64 {
        self.count += 1;
        let id = self.count;
        let is_write = matches!(ask, Ask::Produce(..) | Ask::End(_));
        let route =
            (self.write_routes.get(&group)).filter(|it| is_write && self.now_ms < it.until_ms);
        let broker = route.map_or(broker, |route| route.broker);
        let last = self.last.entry((client, broker)).or_insert(0);
        let at_ms = (self.now_ms + random.random_range(0..=self.latency_max_ms)).max(*last);
        *last = at_ms;
        let request = Request { id, group, ask };
        self.requests.insert((at_ms, id), (broker, request));
        id
    }

    /// Delivers requests that are due, and collects the responses that brokers have given.
    pub fn step(&mut self, world: &mut World) {
        let (now_ms, hosts, random) = (world.now_ms, &world.hosts, &mut world.random);
        self.now_ms = now_ms;
        self.write_routes.clone_from(&world.write_routes);
        while let Some(entry) = self.requests.first_entry()
            && entry.key().0 <= now_ms
        {
            let (broker, request) = entry.remove();
            // The request is lost if no process runs there. A paused process gets it late.
            if let Some(running) = hosts.get(&broker).and_then(|host| host.running.as_ref()) {
                running.requests.send(request).ok();
            }
        }
        for host in hosts.values() {
            let Some(running) = &host.running else {
                continue;
            };
            let responses = std::mem::take(&mut *running.responses.lock());
            for response in responses {
                self.count += 1;
                let at_ms = now_ms + random.random_range(0..=self.latency_max_ms);
                self.responses.insert((at_ms, self.count), response);
            }
        }
    }

    /// The responses that have arrived by now.
    pub fn arrived(&mut self) -> Vec<(u64, RequestOutcome)> {
        let mut arrived = Vec::new();
        while let Some(entry) = self.responses.first_entry()
            && entry.key().0 <= self.now_ms
        {
            let response = entry.remove();
            arrived.push((response.id, response.outcome));
        }
        arrived
    }
}
