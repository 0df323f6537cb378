//! Facts about the system that macOS reports through calls of its own.
//!
//! Invariant: nothing here changes anything.

use std::ffi::CStr;
use std::io;
use std::path::Path;
use std::ptr::null_mut;
use std::time::Duration;

use crate::ProcessStats;

/// The unit of `ru_maxrss`.
pub const PEAK_UNIT_BYTES: usize = 1;

pub fn boot_id() -> Option<String> {
    let bytes = kernel_value(c"kern.bootsessionuuid")?;
    let id = CStr::from_bytes_until_nul(&bytes).ok()?.to_str().ok()?;
    (!id.is_empty()).then(|| id.to_owned())
}

pub fn open_files_max() -> Option<u64> {
    let bytes = kernel_value(c"kern.maxfilesperproc")?;
    Some(u32::from_ne_bytes(bytes.try_into().ok()?).into())
}

pub fn file_system_name(folder: &Path) -> io::Result<String> {
    let name = rustix::fs::statfs(folder)?.f_fstypename;
    let letters = name.into_iter().take_while(|letter| *letter != 0);
    Ok(letters.map(|letter| char::from(letter as u8)).collect())
}

/// The memory, the threads and the start of this process.
pub fn task() -> Option<ProcessStats> {
    let size = size_of::<libc::proc_taskallinfo>() as libc::c_int;
    // SAFETY: all zeros are a valid structure of this type.
    let mut found: libc::proc_taskallinfo = unsafe { std::mem::zeroed() };
    let (pid, room) = (std::process::id().cast_signed(), (&raw mut found).cast());
    // SAFETY: the call writes at most `size` bytes.
    let written = unsafe { libc::proc_pidinfo(pid, libc::PROC_PIDTASKALLINFO, 0, room, size) };
    (written == size).then(|| ProcessStats {
        resident_bytes: Some(found.ptinfo.pti_resident_size),
        virtual_bytes: Some(found.ptinfo.pti_virtual_size),
        threads: u64::try_from(found.ptinfo.pti_threadnum).ok(),
        started: Some(Duration::from_secs(found.pbsd.pbi_start_tvsec)),
        ..ProcessStats::default()
    })
}

fn kernel_value(name: &CStr) -> Option<Vec<u8>> {
    let mut bytes = vec![0_u8; 64];
    let (room, mut size) = (bytes.as_mut_ptr().cast(), bytes.len());
    // SAFETY: the name ends with a zero byte, and the call writes at most `size` bytes.
    let result = unsafe { libc::sysctlbyname(name.as_ptr(), room, &raw mut size, null_mut(), 0) };
    bytes.truncate(size);
    (result == 0).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_reports_every_fact() {
        assert_eq!(boot_id().unwrap().len(), 36);
        assert!(open_files_max().unwrap() > 256);
        assert_eq!(file_system_name(Path::new("/")).unwrap(), "apfs");
        assert!(task().unwrap().resident_bytes.unwrap() > 1 << 20);
    }
}
