//! A controller together with what it keeps for mirrors.

use std::ops::Deref;
use std::sync::Arc;

use chronik_controller_core::controller::Controller;
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, MutexGuard};

use crate::syncs::Syncs;

/// The feature of mirrors. There is one for each controller, and its clones share the state.
#[derive(Clone)]
pub struct MirrorController {
    controller: Controller,
    syncs: Syncs,
    turn: Arc<Mutex<()>>,
}

impl MirrorController {
    /// Also registers the metrics of mirrors.
    pub fn new(controller: Controller, registry: &mut Registry) -> Self {
        let syncs = Syncs::default();
        syncs.register(registry);
        Self {
            controller,
            syncs,
            turn: Arc::default(),
        }
    }

    pub(crate) fn syncs(&self) -> &Syncs {
        &self.syncs
    }

    /// Held while changes of mirror topics are planned and proposed.
    pub(crate) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().await
    }
}

impl Deref for MirrorController {
    type Target = Controller;

    fn deref(&self) -> &Controller {
        &self.controller
    }
}
