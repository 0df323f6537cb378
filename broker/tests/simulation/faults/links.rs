//! Faults of the network between brokers.

use chronik_types::id::BrokerId;
use rand::RngExt;

use super::{Faults, random_broker};
use crate::fault_kinds::LinkFault;
use crate::trace::event;
use crate::world::World;

impl Faults {
    pub(super) fn strike_links(&mut self, fault: LinkFault, until_ms: u64, world: &mut World) {
        let (one, other, cluster) = (
            random_broker(world),
            random_broker(world),
            world.cluster.clone(),
        );
        let (network, brokers) = (&cluster.network, &cluster.plan.brokers);
        match fault {
            LinkFault::Isolation => self.isolate(&[one], until_ms, world),
            LinkFault::IsolationOfRack => {
                self.isolate(&cluster.plan.rack_mates(one), until_ms, world);
            }
            LinkFault::LowRate => {
                let bytes_per_ms = world.random.random_range(50..1_000);
                let ends = if world.random.random() {
                    brokers.clone()
                } else {
                    vec![one]
                };
                let fault =
                    format!("the links to {ends:?} carry {bytes_per_ms} bytes per millisecond");
                let set_rates = move |world: &mut World, rate| {
                    for &from in &world.cluster.plan.brokers {
                        ends.iter()
                            .for_each(|to| world.cluster.network.set_rate(from, *to, rate));
                    }
                };
                set_rates(world, Some(bytes_per_ms));
                self.lasts(until_ms, fault, move |world| set_rates(world, None));
            }
            _ if one == other => {}
            LinkFault::CutOneWay => self.cut(one, other, until_ms, world),
            LinkFault::CutBothWays => {
                self.cut(one, other, until_ms, world);
                self.cut(other, one, until_ms, world);
            }
            LinkFault::Refusal => self.refuse(one, other, until_ms, world),
            LinkFault::BrokenConnection => {
                let is_silent = world.random.random();
                event!("a connection between {one} and {other} breaks (silently: {is_silent})");
                network.break_one(one, other, is_silent);
            }
            LinkFault::Reset => {
                event!("connections between {one} and {other} are reset");
                network.reset(one, other);
            }
            LinkFault::Latency => {
                let extra_ms = world.random.random_range(20..600);
                self.delay(one, other, extra_ms, until_ms, world);
            }
        }
    }

    /// Cuts these brokers off from all others. They still reach each other, the controllers and the clients.
    pub(super) fn isolate(&mut self, isolated: &[BrokerId], until_ms: u64, world: &World) {
        for &other in &world.cluster.plan.brokers {
            for &one in isolated.iter().filter(|_| !isolated.contains(&other)) {
                self.cut(one, other, until_ms, world);
                self.cut(other, one, until_ms, world);
            }
        }
    }

    pub(super) fn delay(
        &mut self,
        from: BrokerId,
        to: BrokerId,
        extra_ms: u64,
        until_ms: u64,
        world: &World,
    ) {
        world.cluster.network.set_slow(from, to, extra_ms);
        let fault = format!("{extra_ms} ms of extra latency from {from} to {to}");
        self.lasts(until_ms, fault, move |world| {
            world.cluster.network.set_slow(from, to, 0)
        });
    }

    pub(super) fn cut(&mut self, from: BrokerId, to: BrokerId, until_ms: u64, world: &World) {
        world.cluster.network.cut(from, to);
        let fault = format!("packets from {from} to {to} are dropped");
        self.lasts(until_ms, fault, move |world| {
            world.cluster.network.heal(from, to)
        });
    }

    pub(super) fn refuse(&mut self, from: BrokerId, to: BrokerId, until_ms: u64, world: &World) {
        world.cluster.network.refuse(from, to);
        let fault = format!("connections from {from} to {to} are refused");
        self.lasts(until_ms, fault, move |world| {
            world.cluster.network.heal(from, to)
        });
    }
}
