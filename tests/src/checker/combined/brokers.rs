//! The steps with the faults of the plain checker, and with brokers that are cut off, cloned, outdated or lost.

use std::path::PathBuf;
use std::time::Duration;

use super::Finding;
use super::episode::{Episode, LARGE, MIRROR};
use super::site::{HELD, Site};
use crate::checker::fleet::Fleet;
use crate::checker::judge::Kind;
use crate::checker::mistakes::folders::QUIET;
use crate::checker::schedule::{
    Direction, Fault, FaultFamily, RunSize, Scope, Step, Target, covering_plan,
};
use crate::wait::{holds, measure_over, quietly_within};

const FAMILIES: [FaultFamily; 6] = [
    FaultFamily::Kill,
    FaultFamily::Pause,
    FaultFamily::Network,
    FaultFamily::Disk,
    FaultFamily::Move,
    FaultFamily::Bucket,
];
/// Long enough for about four faults.
const FAULTS_FOR: Duration = Duration::from_secs(16);
/// How long a clone runs beside its broker.
const CLONED_FOR: Duration = Duration::from_secs(10);

impl Episode<'_> {
    /// Both clusters get faults at the same time, while the application writes.
    pub fn faults(&mut self) -> Result<(), Finding> {
        let [large, small] = [0, 1].map(|at| {
            let count = |role| self.sites[at].fleet.names(role).len();
            let run_size = RunSize {
                controllers: count("controller"),
                brokers: count("broker"),
                gateways: count("gateway"),
                partitions: self.sent_records.topics[0].partitions,
            };
            // Only the large cluster has a relay to the bucket, and brokers to move to.
            let families = if at == LARGE {
                &FAMILIES[..]
            } else {
                &FAMILIES[..4]
            };
            covering_plan(self.random.any(), FAULTS_FOR, run_size, families)
        });
        self.write_during(|this| {
            for (index, step) in large.iter().enumerate() {
                for (site, step) in this.sites.iter_mut().zip([Some(step), small.get(index)]) {
                    if let Some(Step {
                        fault, begin, end, ..
                    }) = step
                    {
                        let hit = match fault {
                            Fault::KillInTurn => {
                                let kill = |fleet: &mut Fleet, name: &str| {
                                    fleet.kill(HELD, &[name.to_owned()])
                                };
                                Ok(site.fleet.restart_in_turn(
                                    HELD,
                                    end.saturating_sub(*begin),
                                    kill,
                                ))
                            }
                            _ => site.fleet.strike(HELD, fault, true),
                        };
                        (this.say)(&format!("  in {}: {fault:?}: {hit:?}", site.name));
                    }
                }
                measure_over(step.end.saturating_sub(step.begin));
                this.sites.iter_mut().for_each(|site| site.start());
                measure_over(Duration::from_millis(this.random.below(2000)));
            }
            Ok(())
        })
    }

    /// Half of the time, a service of either cluster crashes just before the operator's next command.
    pub fn jolt(&mut self) {
        if self.random.below(2) == 0 {
            let site = &mut self.sites[self.random.index(2)];
            let names = site.choose("", 1, &mut self.random);
            (self.say)(&format!("  {names:?} of {} crashes", site.name));
            site.kill(&names);
            site.start();
        }
    }

    /// Clients are not served for as long as health has not noticed.
    pub fn outage(&mut self) -> Result<(), Finding> {
        let at = self.any_site();
        let site = &mut self.sites[at];
        let target = Target::Named("gateway-1".to_owned());
        let fault = match self.random.below(4) {
            0 => Fault::KillAll("broker".to_owned()),
            1 => Fault::Reset {
                target,
                from: Scope::Brokers,
            },
            _ => Fault::Cut {
                target,
                from: Scope::Brokers,
                direction: Direction::Both,
            },
        };
        (self.say)(&format!("  {fault:?}"));
        site.fleet.strike(HELD, &fault, true)?;
        self.expect_true_health(at)?;
        self.sites[at].start();
        Ok(())
    }

    /// A copy of a broker's folder is started beside it, and must not take its place.
    pub fn clone_broker(&mut self) -> Result<(), Finding> {
        let at = self.any_site();
        let (broker, copy) = self.copy_a_broker(at)?;
        self.write_during(|this| {
            let site = &mut this.sites[at];
            let (_clone, address) = site.fleet.start_clone(&broker, &copy);
            let (rest, path) = (
                site.fleet.rest(),
                format!("/v1/brokers/{}", broker.trim_start_matches("broker-")),
            );
            let is_displaced = || holds(rest.get(&path)?["rpc_address"] == *address, "");
            quietly_within(CLONED_FOR, is_displaced).map_or(Ok(()), |()| {
                Err(Finding {
                    kind: Kind::Displaced,
                    what: format!(
                        "in {}, a clone has registered as {broker} while that was running",
                        site.name
                    ),
                })
            })
        })
    }

    /// A broker's volume is set back to a snapshot. The cluster has to notice that by itself.
    pub fn stale(&mut self) -> Result<(), Finding> {
        let (broker, copy) = self.copy_a_broker(LARGE)?;
        self.write()?;
        self.sites[LARGE].hold_still()?;
        self.write_during(|this| {
            let site = &mut this.sites[LARGE];
            site.kill(std::slice::from_ref(&broker));
            site.set_aside(&broker)?;
            site.fleet.put_back(&broker, &copy)?;
            site.start();
            Ok(site.fleet.wait_until_ready(&broker, site.patience)?)
        })
    }

    /// Two disks of the large cluster are lost, or the only one of a small standby. A copy that fails is made again.
    pub fn recovery(&mut self) -> Result<(), Finding> {
        let at = if self.source == LARGE {
            self.any_site()
        } else {
            LARGE
        };
        let site = &mut self.sites[at];
        site.hold_still()?;
        measure_over(QUIET);
        let brokers = site.choose("broker", 2, &mut self.random);
        (self.say)(&format!("  {brokers:?} lose their disks"));
        let mut epochs = Vec::new();
        for broker in &brokers {
            epochs.push(site.insist(|| site.fleet.epoch_of(broker))?);
        }
        site.kill(&brokers);
        for broker in &brokers {
            site.set_aside(broker)?;
        }
        site.start();
        for (broker, before) in brokers.iter().zip(epochs) {
            site.insist(|| {
                holds(
                    site.fleet.epoch_of(broker)? > before,
                    format!("{broker} has not registered"),
                )
            })?;
        }
        let flag = if at == LARGE { "" } else { " --allow-empty" };
        site.until_mended(|problems| {
            if problems.iter().any(|kind| kind == "partitions-offline") {
                site.run(&format!("partition recover --all --yes{flag}"));
            }
            if problems == ["mirrors-stalled"] {
                // The next round tries again.
                let _ = delete_failed_copies(site);
            }
            site.delete_kept_logs(problems);
        })?;
        if at == self.source {
            Ok(())
        } else {
            Ok(self.copy_failed_topics_again()?)
        }
    }

    pub fn copy_failed_topics_again(&mut self) -> Result<(), String> {
        let standby = &mut self.sites[1 - self.source];
        standby.backups.clear();
        standby.insist(|| {
            let waited = standby.run(&format!("mirror wait {MIRROR}"));
            delete_failed_copies(standby)?;
            holds(waited.success, waited.stderr)
        })
    }

    /// Kills a broker, and runs `check` while other replicas lead, or after its start if it is the only broker.
    pub fn check_without(
        &mut self,
        at: usize,
        broker: &str,
        check: impl FnOnce(&Self) -> Result<(), Finding>,
    ) -> Result<(), Finding> {
        self.sites[at].kill(&[broker.to_owned()]);
        if at != LARGE {
            self.sites[at].start();
        }
        check(self)?;
        let site = &mut self.sites[at];
        site.start();
        site.fleet.wait_until_ready(broker, site.patience)?;
        Ok(())
    }

    /// Returns a broker and a copy of its folder, when it is in service again.
    fn copy_a_broker(&mut self, at: usize) -> Result<(String, PathBuf), String> {
        let site = &mut self.sites[at];
        let mut brokers = site.choose("broker", 1, &mut self.random);
        let mut copies = site.copy_folders(&brokers)?;
        Ok((brokers.remove(0), copies.remove(0)))
    }
}

fn delete_failed_copies(standby: &Site) -> Result<(), String> {
    let copies = standby.get(&format!("/v1/mirrors/{MIRROR}/topics"))?;
    for copy in copies["topics"].as_array().into_iter().flatten() {
        if copy["progress"]["failed_count"].as_u64() > Some(0) {
            let name = copy["name"].as_str().unwrap_or_default();
            standby.run(&format!("topic delete {name} --yes"));
        }
    }
    Ok(())
}
