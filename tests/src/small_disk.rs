//! A small file system for one broker, so that it runs out of space whatever else writes to the machine's disk.
//!
//! Invariant: it is a tmpfs in a mount namespace of its own, and disappears with the process that holds it. The broker
//! and the test reach it through that process's folder in `/proc`. Needs root, or user namespaces.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::log_files::available;
use crate::process::InteractiveProcess;

const DEADLINE: Duration = Duration::from_secs(120);
const SIZE_BYTES: u64 = 128 << 20;
const MOUNT: &str = r#"mount -t tmpfs -o "size=$2" none "$1" && echo mounted && exec cat"#;

pub struct SmallDisk {
    root: PathBuf,
    /// Takes the space that the broker must not have.
    filler: File,
    _holder: InteractiveProcess,
}

impl SmallDisk {
    /// Restarts a broker that has no partition yet on an empty disk of 128 MiB.
    pub fn give_to(cluster: &mut Cluster, broker: &str) -> Self {
        let mount_point = cluster.file(&format!("{broker}-disk"));
        std::fs::create_dir(&mount_point).expect("the folder is writable");
        let mut command = Command::new("unshare");
        // SAFETY: geteuid has no preconditions.
        let is_root = unsafe { libc::geteuid() } == 0;
        command
            .args((!is_root).then_some("--map-root-user"))
            .args(["--mount", "sh", "-c", MOUNT, "mount"])
            .arg(&mount_point)
            .arg(SIZE_BYTES.to_string());
        let holder =
            InteractiveProcess::spawn("unshare", &mut command, &cluster.file("unshare.log"));
        holder.wait_for_line("the mount", DEADLINE, |line| {
            (line == "mounted").then_some(())
        });
        let root = format!("/proc/{}/root{}", holder.pid(), mount_point.display());
        let root = PathBuf::from(root);

        cluster.stop_service(broker);
        let (link, data) = (cluster.data_dir().join(broker), root.join("data"));
        std::fs::remove_dir_all(&link).expect("the broker has a folder");
        std::fs::create_dir(&data).expect("the disk is writable");
        std::os::unix::fs::symlink(data, link).expect("the folder is writable");
        cluster.start_service(broker);
        cluster.wait_until_ready(broker, DEADLINE);
        Self {
            filler: File::create(root.join("filler")).expect("the disk is writable"),
            root,
            _holder: holder,
        }
    }

    /// The bytes that the broker's files take.
    pub fn used_bytes(&self) -> u64 {
        let filler_bytes = self.filler.metadata().expect("it is open").len();
        SIZE_BYTES - available(&self.root) - filler_bytes
    }

    /// Shrinks or grows the disk, so that this many bytes are free now.
    pub fn leave_free(&self, bytes: u64) {
        let size = (SIZE_BYTES - self.used_bytes()).checked_sub(bytes);
        let size = size.expect("the disk is large enough");
        self.filler.set_len(size).expect("the disk is writable");
        let size = i64::try_from(size).expect("it is small");
        // SAFETY: the descriptor is open for the call.
        let result = unsafe { libc::posix_fallocate(self.filler.as_raw_fd(), 0, size) };
        assert_eq!(result, 0, "{}", std::io::Error::from_raw_os_error(result));
    }
}
