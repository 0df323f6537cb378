//! One default cluster for all tests that only act as its clients.
//!
//! Invariant: those tests stop no process, change no setting of the cluster, and use names that no other one uses.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, mpsc};

use super::{Cluster, Options, Service};
use crate::turn::Turn;

static SHARED: LazyLock<Shared> = LazyLock::new(start);
static KEEPS_FILES: AtomicBool = AtomicBool::new(false);

struct Shared {
    folder: PathBuf,
    services: BTreeMap<String, Service>,
    kafka: Vec<String>,
    rest_addresses: Vec<String>,
}

/// A test's access to the shared cluster. Whatever stops or starts a process needs `&mut Cluster`, which it lacks.
pub struct SharedCluster(Cluster);

impl Cluster {
    /// Joins the shared cluster, and starts it if this is the first test. The test gets its own folder for `file`.
    pub fn shared(name: &str) -> SharedCluster {
        let mut cluster = Self::new(Some(Turn::shared()), name, Options::default());
        cluster.services = SHARED.services.clone();
        cluster.kafka = SHARED.kafka.clone();
        cluster.rest_addresses = SHARED.rest_addresses.clone();
        SharedCluster(cluster)
    }
}

impl SharedCluster {
    /// Ends the test. Asserts that the cluster is sound, and that its controllers agree.
    pub fn leave(self) {
        self.assert_sound();
        self.assert_controllers_agree();
    }
}

impl std::ops::Deref for SharedCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl Drop for SharedCluster {
    fn drop(&mut self) {
        // A `Cluster` kills the services that it lists.
        self.0.services.clear();
        if super::keeps_files() {
            KEEPS_FILES.store(true, Ordering::SeqCst);
            eprintln!("the shared cluster is in {}", SHARED.folder.display());
        }
    }
}

fn start() -> Shared {
    let (started, shared) = mpsc::channel();
    // The processes end with the thread that started them, so it must outlive the first test.
    std::thread::spawn(move || {
        let cluster = Cluster::start_in(None, "shared", Options::default());
        let _ = started.send(Shared {
            folder: cluster.folder.clone(),
            services: cluster.services.clone(),
            kafka: cluster.kafka.clone(),
            rest_addresses: cluster.rest_addresses.clone(),
        });
        loop {
            std::thread::park();
        }
    });
    let shared = shared.recv().expect("the shared cluster starts");
    // SAFETY: atexit has no preconditions.
    unsafe { libc::atexit(remove) };
    shared
}

extern "C" fn remove() {
    for service in SHARED.services.values() {
        service.process.kill_9();
    }
    if !KEEPS_FILES.load(Ordering::SeqCst) {
        let _ = std::fs::remove_dir_all(&SHARED.folder);
    }
}
