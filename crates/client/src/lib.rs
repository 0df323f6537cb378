//! gRPC between services: how connections are made, and the controller client of brokers and gateways.

mod change_traces;
mod controller_client;
mod controllers;
mod image_file;
mod legacy;
mod memory_health;
pub mod names;
mod process_sample;
pub mod rpc;
mod saved_image;
mod security_report;
mod session_thread;

use std::time::Duration;

use chronik_proto::v1;
use chronik_telemetry::build;

pub use change_traces::ChangeTraces;
pub use controller_client::image_watch::{ImageWatchError, fetch_image_at_least};
pub use controller_client::session::{
    COUNTER_HEADER, LAST_EPOCH_HEADER, SessionGrant, SessionHandle, SessionMember,
    SessionRpcClient, is_duplicate_process_refusal, mark_as_duplicate_process, read_number_header,
    request_with_number_header,
};
pub use controller_client::{
    ClusterView, ControllerClient, ControllerClientError, ControllerClientOptions, JoinPolicy,
    UnsupportedLevel, load_folder_level,
};
pub use controllers::{CallError, ControllerChannels, call_error};
pub use image_file::{
    CLUSTER_ID_FILE, ImageFileError, load as load_image, replace_file, replace_private_file,
    save as save_image,
};
pub use memory_health::memory_health;
pub use process_sample::ProcessSampler;
pub use saved_image::SavedImage;
pub use security_report::SecurityReporter;
pub use session_thread::SessionThread;

/// Time limit for a controller to register a member, to accept a report or to open a watch.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// What this process reports about its program.
pub fn own_build() -> v1::Build {
    v1::Build {
        version: build::VERSION.to_owned(),
        commit: build::commit().to_owned(),
    }
}
