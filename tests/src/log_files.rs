//! Reads the log files of partitions on a broker's disk. Files may disappear in the meantime, the broker's folder may
//! not.

use std::ffi::CString;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::cluster::Cluster;

/// Log folders of all partitions of a broker.
pub fn folders(cluster: &Cluster, broker: &str) -> Vec<PathBuf> {
    let partitions = cluster.data_dir().join(broker).join("storage/partitions");
    // A wrong path must not look like a broker without partitions.
    let entries = std::fs::read_dir(&partitions)
        .unwrap_or_else(|error| panic!("{}: {error}", partitions.display()));
    let folders = entries.map(|entry| entry.expect("the folder is read").path());
    sorted(folders)
}

/// Log files of a broker with this extension, sorted by folder and offset.
pub fn files(cluster: &Cluster, broker: &str, extension: &str) -> Vec<PathBuf> {
    let entries = folders(cluster, broker)
        .into_iter()
        // A folder or file may disappear while it is read.
        .flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten().flatten());
    let files = entries.map(|entry| entry.path());
    sorted(files.filter(|path| path.extension().is_some_and(|found| found == extension)))
}

fn sorted(paths: impl Iterator<Item = PathBuf>) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = paths.collect();
    paths.sort();
    paths
}

/// Size of all partitions' records on a broker's disk, in bytes.
pub fn size(cluster: &Cluster, broker: &str) -> u64 {
    let files = files(cluster, broker, "log").into_iter();
    // A file may have disappeared since it was listed.
    let sizes = files.flat_map(std::fs::metadata);
    sizes.map(|metadata| metadata.len()).sum()
}

/// The bytes of all records on one broker, in the order of `files`.
pub fn content(cluster: &Cluster, broker: &str) -> Vec<u8> {
    let read = |path: PathBuf| {
        std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    files(cluster, broker, "log")
        .into_iter()
        .flat_map(read)
        .collect()
}

/// Size of a broker's WAL files, in bytes.
pub fn wal_size(cluster: &Cluster, broker: &str) -> u64 {
    let folder = cluster.data_dir().join(broker).join("storage/wal");
    let entries = std::fs::read_dir(folder).expect("the broker has a WAL");
    let sizes = entries.flatten().flat_map(|entry| entry.metadata());
    sizes.map(|metadata| metadata.len()).sum()
}

/// Flips one bit in the middle of a file.
pub fn flip_a_bit(path: &Path) {
    let file = std::fs::File::options().read(true).write(true).open(path);
    let file = file.expect("the file is opened");
    let middle = file.metadata().expect("the file has a size").len() / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, middle)
        .expect("the byte is read");
    file.write_all_at(&[byte[0] ^ 16], middle)
        .expect("the byte is written");
}

/// Free space for users on the disk of a folder, in bytes.
pub fn available(folder: &Path) -> u64 {
    let path = CString::new(folder.as_os_str().as_encoded_bytes()).expect("no zero byte");
    // SAFETY: all zeroes are a value of this plain structure.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid for the call, and the path ends with a zero byte.
    let result = unsafe { libc::statvfs(path.as_ptr(), &raw mut found) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
    found.f_bavail * found.f_frsize
}
