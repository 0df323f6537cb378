//! The broker's settings for the tier.

use chronik_service::settings;

settings! {
    /// Uploads to the bucket, and reads from it.
    pub struct TierSettings {
        /// Time between two checks for records to upload and for local retention.
        check_interval_ms: u64 = 5_000, at_least 1;
        /// Records are uploaded when their segment is sealed, when so many bytes of them wait, or after
        /// `upload-after-ms`. Also the size of the largest objects.
        object_bytes: u64 = 128 * 1024 * 1024, at_least 1024;
        /// Longest time that records wait for their upload. If all disks are lost, so are the records of this time.
        upload_after_ms: u64 = 3_600_000;
        /// The same for compacted topics, if it is shorter. Other records are of little use without schemas and state.
        backup_after_ms: u64 = 60_000;
        /// Uploads at the same time. Each needs up to 40 MiB of memory, and a busy partition uses those that are idle
        /// for more of its parts. Not set: 1 to 16, by `memory-budget-bytes`.
        uploads_max: Option<usize> = None, at_least 1;
        /// Limit for all uploads together, in bytes per second; 0: no limit.
        upload_bytes_per_second: u64 = 0;
        /// Memory for records that were read from the bucket. It is used only while consumers read there.
        /// Not set: a share of `memory-budget-bytes`, at most 256 MiB.
        cache_bytes: Option<usize> = None, at_least 16 * 1024 * 1024;
    }
}
