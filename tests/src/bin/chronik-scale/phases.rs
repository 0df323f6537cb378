//! The phases of one run. Each prints a line with its time and the controllers' longest stall in it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chronik_client::rpc;
use chronik_proto::v1;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::BrokerId;
use tokio::task::JoinSet;

use crate::controllers::{COUNT, Controllers};
use crate::members::{Member, World};
use crate::{Arguments, Shape, partitions, pause};

const PHASE_DEADLINE: Duration = Duration::from_secs(600);
const PARTITIONS_PER_REQUEST: usize = 10_000;
const CHANGE_COUNT: usize = 100;
/// Enough for a snapshot, and for the log before it to be removed, with the default settings.
const ENTRIES_FOR_SNAPSHOT: usize = 6_400;
const LISTS: [&str; 10] = [
    "/metrics",
    "/v1/cluster",
    "/v1/brokers",
    "/v1/topics?page_size=100",
    "/v1/topics",
    "/v1/stats/topics?page_size=100",
    "/v1/partitions?page_size=100",
    "/v1/reassignments",
    "/v1/cluster/health",
    "/v1/cluster/backup",
];

struct Run<'a> {
    arguments: &'a Arguments,
    shape: Shape,
    controllers: Controllers,
    world: Arc<World>,
    operator: Arc<Member>,
    http: reqwest::Client,
    /// By id, from 1.
    brokers: Vec<JoinSet<()>>,
    killed_controller: usize,
    /// Lines below that of the present phase.
    details: Vec<String>,
    stall: Duration,
    memory_mib: u64,
}

/// Returns the longest stall, and the peak memory in MiB.
pub async fn run(arguments: &Arguments, shape: Shape) -> Result<(Duration, u64)> {
    let controllers = Controllers::start(!arguments.no_balancer)?;
    let world = Arc::new(World {
        controllers: controllers.rpc.to_vec(),
        ..World::default()
    });
    let mut run = Run {
        arguments,
        shape,
        controllers,
        operator: Member::new(&world, 0),
        world,
        http: reqwest::Client::builder()
            .tls_backend_preconfigured(chronik_tls::client_config_without_roots())
            .no_proxy()
            .build()?,
        brokers: Vec::new(),
        killed_controller: 0,
        details: Vec::new(),
        stall: Duration::ZERO,
        memory_mib: 0,
    };
    println!(
        "{:<32} seconds  stall ms  its CPU ms   MiB  lost sessions  moves",
        ""
    );
    run.phase("members register", Run::register).await?;
    run.phase("topics are created", Run::create_topics).await?;
    run.phase("single partitions change", Run::change_partitions)
        .await?;
    run.phase("scrapes and lists", Run::list).await?;
    run.phase("all watchers need an image", Run::reconnect)
        .await?;
    run.phase("a broker fails", Run::stop_broker).await?;
    run.phase("it returns, and one is added", Run::add_brokers)
        .await?;
    run.phase("the leading controller fails", Run::fail_over)
        .await?;
    run.phase("it catches up by a snapshot", Run::install_snapshot)
        .await?;
    Ok((run.stall, run.memory_mib))
}

impl Run<'_> {
    async fn phase(
        &mut self,
        name: &str,
        work: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let began = Instant::now();
        let result = tokio::time::timeout(PHASE_DEADLINE, work(self))
            .await
            .unwrap_or_else(|late| Err(late.into()));
        let stalls = std::mem::take(&mut *self.controllers.stalls.lock());
        self.stall = self.stall.max(stalls.wall);
        self.memory_mib = self.memory_mib.max(self.controllers.peak_memory_mib());
        println!(
            "{name:<32}{:8.1}{:10}{:12}{:6}{:15}{:7}",
            began.elapsed().as_secs_f64(),
            stalls.wall.as_millis(),
            stalls.cpu.as_millis(),
            self.memory_mib,
            self.world.lost_session_count.swap(0, Relaxed),
            self.world.finished_move_count.swap(0, Relaxed)
        );
        for line in self.details.drain(..) {
            println!("    {line}");
        }
        self.controllers.folder.disable_cleanup(result.is_err());
        result.with_context(|| {
            format!(
                "{name}; the logs are in {}",
                self.controllers.folder.path().display()
            )
        })
    }

    /// Waits for the condition, then for the brokers' reports, then for all watchers.
    async fn settle(&self, condition: impl Fn(&ClusterImage) -> bool) {
        while !condition(&self.world.image()) || !self.world.unsettled.lock().is_empty() {
            pause(10).await;
        }
        self.await_watchers().await;
    }

    async fn await_watchers(&self) {
        let revision = self.world.image().revision;
        for member in self.world.members() {
            while member.revision.load(Relaxed) < revision {
                pause(1).await;
            }
        }
    }

    fn leader(&self) -> usize {
        self.world
            .image()
            .controller_leader
            .expect("members have registered")
            .0 as usize
            - 1
    }

    async fn get(&self, controller: usize, path: &str) -> Result<Vec<u8>> {
        let response = self
            .http
            .get(format!(
                "http://{}{path}",
                self.controllers.rest[controller]
            ))
            .send()
            .await?;
        Ok(response.error_for_status()?.bytes().await?.into())
    }

    async fn register(&mut self) -> Result<()> {
        for controller in 0..COUNT {
            while self.get(controller, "/readyz").await.is_err() {
                pause(50).await;
            }
        }
        tokio::spawn(partitions::follow(self.world.clone()));
        tokio::spawn(partitions::report(self.world.clone()));
        for id in 1..=self.arguments.brokers {
            self.brokers.push(self.world.start_broker(id).await?);
        }
        (0..self.arguments.gateways).for_each(|number| self.world.start_gateway(number));
        self.settle(|image| {
            image.brokers.len() + image.gateways.len() == self.world.members().len()
        })
        .await;
        Ok(())
    }

    async fn create_topics(&mut self) -> Result<()> {
        let Shape {
            topic_count,
            partitions_per_topic,
        } = self.shape;
        let step = PARTITIONS_PER_REQUEST.div_ceil(partitions_per_topic);
        for first in (0..topic_count).step_by(step) {
            let end = topic_count.min(first + step);
            let topics = (first..end).map(|number| v1::NewTopic {
                name: format!("billing.orders.{number:06}"),
                partition_count: partitions_per_topic as i32,
                replication_factor: 3,
                ..Default::default()
            });
            let request = v1::CreateTopicsRequest {
                topics: topics.collect(),
                timeout_ms: 60_000,
                ..Default::default()
            };
            self.operator
                .call(|channel| async { rpc::admin(channel).create_topics(request.clone()).await })
                .await;
            self.settle(|image| image.topics.len() == end).await;
        }
        self.details.push(format!(
            "an encoded image has {} kB",
            chronik_proto::encode_image(&self.world.image()).len() / 1000
        ));
        Ok(())
    }

    /// A leader reports a new epoch, and all watchers receive it. The mean includes samples and the balancer.
    async fn change_partitions(&mut self) -> Result<()> {
        let (leader, image) = (self.leader(), self.world.image());
        let (mut times, mut cpu_times) = (Vec::new(), Vec::new());
        for topic_id in image.topics.keys().cycle().take(CHANGE_COUNT) {
            let image = self.world.image();
            let (id, mut report) =
                partitions::next_report(&image, &image.topics[topic_id].partitions[0])
                    .context("no replica is live")?;
            report.leader_epoch += 1;
            let (began, cpu) = (Instant::now(), self.controllers.cpu_time(leader));
            partitions::send(self.world.clone(), id, vec![report])
                .await
                .context("no report was sent")?;
            self.await_watchers().await;
            times.push(began.elapsed());
            cpu_times.push(self.controllers.cpu_time(leader) - cpu);
        }
        for (what, mut times) in [
            ("until all watchers have it", times),
            ("CPU time of the leader", cpu_times),
        ] {
            times.sort_unstable();
            let mean = times.iter().sum::<Duration>() / CHANGE_COUNT as u32;
            self.details.push(format!(
                "{what}: median {:.1?}, mean {mean:.1?}",
                times[CHANGE_COUNT / 2]
            ));
        }
        Ok(())
    }

    async fn list(&mut self) -> Result<()> {
        for path in LISTS {
            let began = Instant::now();
            let size = self.get(self.leader(), path).await?.len();
            self.details.push(format!(
                "{path}: {} ms, {} kB",
                began.elapsed().as_millis(),
                size / 1000
            ));
        }
        Ok(())
    }

    async fn reconnect(&mut self) -> Result<()> {
        for member in self.world.members() {
            member.revision.store(0, Relaxed);
        }
        self.world.forget_images.send_replace(());
        self.await_watchers().await;
        Ok(())
    }

    /// Ends when the broker's partitions have new leaders, and healing has begun.
    async fn stop_broker(&mut self) -> Result<()> {
        let (id, began) = (BrokerId(self.arguments.brokers), Instant::now());
        self.brokers.pop();
        self.world.brokers.lock().remove(&id);
        self.settle(|image| !image.is_broker_live(id)).await;
        self.details.push(format!(
            "fenced, and all watchers have the new leaders: {:.1?}",
            began.elapsed()
        ));
        let held = self.replica_count(id);
        self.settle(|_| self.arguments.no_balancer || self.replica_count(id) < held.max(1))
            .await;
        Ok(())
    }

    /// Ends when the new broker has its first replicas. The balancer goes on during the later phases.
    async fn add_brokers(&mut self) -> Result<()> {
        let ids = [0, 1].map(|more| BrokerId(self.arguments.brokers + more));
        for id in ids {
            self.brokers.push(self.world.start_broker(id.0).await?);
        }
        self.settle(|image| {
            ids.iter().all(|id| image.is_broker_live(*id))
                && (self.arguments.no_balancer || self.replica_count(ids[1]) > 0)
        })
        .await;
        Ok(())
    }

    fn replica_count(&self, id: BrokerId) -> usize {
        self.world.logs.lock().entry(id).or_default().len()
    }

    async fn fail_over(&mut self) -> Result<()> {
        self.killed_controller = self.leader();
        self.controllers.kill(self.killed_controller);
        self.settle(|_| self.leader() != self.killed_controller)
            .await;
        Ok(())
    }

    async fn install_snapshot(&mut self) -> Result<()> {
        const PARALLEL: usize = 32;
        let fill_log = |operator: Arc<Member>| async move {
            for _ in 0..ENTRIES_FOR_SNAPSHOT / PARALLEL {
                let request = v1::AllocateProducerIdsRequest { count: 1 };
                operator
                    .call(|channel| async move {
                        rpc::admin(channel).allocate_producer_ids(request).await
                    })
                    .await;
            }
        };
        let operator = Member::new(&self.world, self.leader());
        JoinSet::from_iter(std::iter::repeat_n(operator, PARALLEL).map(fill_log))
            .join_all()
            .await;
        let (began, revision) = (Instant::now(), self.world.image().revision);
        self.controllers.spawn(self.killed_controller);
        while self.metric("chronik_controller_image_revision").await < Some(revision) {
            pause(100).await;
        }
        let size = self
            .metric("chronik_controller_raft_snapshot_bytes")
            .await
            .unwrap_or(0);
        ensure!(size > 0, "the controller has caught up without a snapshot");
        self.details.push(format!(
            "start, and a snapshot of {} kB: {:.1?}",
            size / 1000,
            began.elapsed()
        ));
        Ok(())
    }

    /// Of the controller that was killed.
    async fn metric(&self, name: &str) -> Option<u64> {
        let page =
            String::from_utf8(self.get(self.killed_controller, "/metrics").await.ok()?).ok()?;
        page.lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }
}
