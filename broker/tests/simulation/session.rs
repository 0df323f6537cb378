//! A broker's connection to the simulated controllers, in place of `chronik_client` and its gRPC calls: the session,
//! the reports, and an image of its own.
//!
//! Invariant: a broker learns only what has travelled to it, and starts with the image that it had saved.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_broker_core::reporter::{
    CatchUpReport, PartitionReportSink, PendingReport, ReportError,
};
use chronik_client::{CALL_TIMEOUT, ClusterView, SavedImage};
use chronik_controller_metadata::command::{BrokerSession, Command, RegisterBroker};
use chronik_proto::v1;
use chronik_storage::Storage;
use chronik_types::cluster_image::{ClusterImage, TRANSACTION_VERSION};
use chronik_types::id::BrokerId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::Status;
use uuid::Uuid;

use crate::controller::{CONTROLLER, Controller, SharedController};
use crate::network::Network;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// One for each process. Clones share everything.
#[derive(Clone)]
pub struct ControllerSession {
    pub broker_id: BrokerId,
    pub incarnation: Uuid,
    pub rack: Option<&'static str>,
    pub storage: Storage,
    pub network: Network,
    pub controller: SharedController,
    pub view: watch::Sender<ClusterView>,
    /// The image of `view`, for the parts that do not watch it.
    pub image: Arc<ArcSwap<ClusterImage>>,
    pub saved: SavedImage,
    pub current: Arc<Mutex<Option<BrokerSession>>>,
}

impl ControllerSession {
    /// Registers the broker and sends heartbeats, until it is dropped.
    pub async fn keep(self) {
        loop {
            let current = *self.current.lock();
            let result = match current {
                Some(session) => {
                    self.call_in(session, |controller| controller.heartbeat(session))
                        .await
                }
                None => self.register().await,
            };
            sleep(result.map_or(RETRY_DELAY, |()| HEARTBEAT_INTERVAL)).await;
        }
    }

    /// Ends the session because the broker stops.
    pub async fn leave(&self) {
        let brokers = Vec::from_iter(*self.current.lock());
        let call = self.call(|controller| controller.propose(Command::FenceBrokers { brokers }));
        timeout(HEARTBEAT_INTERVAL, call).await.ok();
    }

    /// Follows the image, until it is dropped.
    pub async fn follow_images(self) {
        loop {
            if self.call(|_| ()).await.is_ok() {
                self.receive_images().await;
            }
            self.view
                .send_if_modified(|view| std::mem::take(&mut view.connected));
            sleep(RETRY_DELAY).await;
        }
    }

    /// Saves each new image after `delay`, until it is dropped.
    pub async fn save_images(self, delay: Duration) {
        let mut view = self.view.subscribe();
        while view.changed().await.is_ok() {
            // The first image is saved at once.
            if self.saved.get().revision > 0 {
                timeout(delay, self.saved.wait_for_save_request())
                    .await
                    .ok();
            }
            sleep(SAVE_DELAY).await;
            self.saved.set(view.borrow_and_update().image.clone());
        }
    }

    /// Returns when the stream of images has ended, or has been silent for too long.
    async fn receive_images(&self) {
        let mut images = self.controller.lock().watch();
        while self.controller.lock().is_up() {
            let image = images.borrow_and_update().clone();
            let delay_ms = self
                .controller
                .lock()
                .image_delays_ms
                .get(&self.broker_id)
                .copied();
            sleep(Duration::from_millis(delay_ms.unwrap_or(0))).await;
            let sent = self.network.travel(CONTROLLER, self.broker_id, 0);
            if !matches!(timeout(CALL_TIMEOUT, sent).await, Ok(Ok(()))) {
                return;
            }
            // Nothing may be written at a level before that is durable.
            if image.level() > self.saved.get().level() {
                self.saved.set(image.clone());
            }
            self.storage.cluster_level().raise(image.level());
            self.image.store(image.clone());
            self.view.send_if_modified(|view| {
                let is_new = !view.connected || view.image.revision != image.revision;
                *view = ClusterView {
                    image,
                    live: true,
                    connected: true,
                };
                is_new
            });
            timeout(HEARTBEAT_INTERVAL, images.changed()).await.ok();
        }
    }

    async fn register(&self) -> Result<(), Status> {
        let broker_id = self.broker_id;
        let command = RegisterBroker {
            broker_id,
            incarnation_id: self.incarnation,
            rpc_address: broker_id.to_string(),
            rpc_ip: None,
            rack: self.rack.map(str::to_owned),
            storage_id: self.storage.storage_id(),
            held: None,
            transaction_version: TRANSACTION_VERSION,
        };
        let epoch = self.call(|controller| controller.register(command)).await?;
        let broker_epoch =
            epoch.ok_or_else(|| Status::already_exists("the broker id is in use"))?;
        *self.current.lock() = Some(BrokerSession {
            broker_id,
            broker_epoch,
        });
        Ok(())
    }

    /// `request` returns whether the session is still valid.
    async fn call_in(
        &self,
        session: BrokerSession,
        request: impl FnOnce(&mut Controller) -> bool,
    ) -> Result<(), Status> {
        if self.call(request).await? {
            return Ok(());
        }
        self.current.lock().take_if(|current| *current == session);
        Err(Status::failed_precondition("the session has ended"))
    }

    /// After an error, the request may have taken effect.
    async fn call<T>(&self, request: impl FnOnce(&mut Controller) -> T) -> Result<T, Status> {
        let round_trip = async {
            self.network.call(self.broker_id, CONTROLLER).await?;
            let response = {
                let mut controller = self.controller.lock();
                controller.is_up().then(|| request(&mut controller))
            };
            self.network.travel(CONTROLLER, self.broker_id, 0).await?;
            response.ok_or_else(|| Status::unavailable("no controller leads"))
        };
        let result = timeout(CALL_TIMEOUT, round_trip).await;
        result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time")))
    }
}

impl PartitionReportSink for ControllerSession {
    fn report(&self, reports: Vec<v1::PartitionReport>, _: CatchUpReport) -> PendingReport {
        let own = self.clone();
        Box::pin(async move {
            let session = (*own.current.lock()).ok_or(ReportError::NotRegistered)?;
            let call = own.call_in(session, |controller| controller.report(session, &reports));
            call.await
                .map_err(|status| ReportError::Unavailable(Box::new(status)))
        })
    }
}
