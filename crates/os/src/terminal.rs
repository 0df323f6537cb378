//! The terminal and the standard output of a command.
//!
//! Invariant: the terminal's settings are restored when `SingleKeys` is dropped.

use std::io::{stdin, stdout};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

/// While it exists, standard input passes on each key at once, and does not echo it.
pub struct SingleKeys {
    saved: Termios,
}

impl SingleKeys {
    /// `None` if standard input is no terminal.
    pub fn enable() -> Option<SingleKeys> {
        let saved = tcgetattr(stdin()).ok()?;
        let mut changed = saved.clone();
        changed.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
        changed.special_codes[SpecialCodeIndex::VMIN] = 1;
        // Ctrl-Z and Ctrl-\ would leave the shell with these settings.
        for code in [SpecialCodeIndex::VSUSP, SpecialCodeIndex::VQUIT] {
            changed.special_codes[code] = libc::_POSIX_VDISABLE;
        }
        tcsetattr(stdin(), OptionalActions::Now, &changed).ok()?;
        Some(SingleKeys { saved })
    }
}

impl Drop for SingleKeys {
    fn drop(&mut self) {
        // A terminal that is gone needs no restoring.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.saved);
    }
}

/// The bytes that are in the pipe of standard output, and that its reader has not taken.
pub fn unread_output_bytes() -> std::io::Result<u64> {
    // For the writing end of a pipe, Linux reports them through the first call, and macOS through the second.
    let queued = rustix::io::ioctl_fionread(stdout())?;
    let size = rustix::fs::fstat(stdout())?.st_size;
    Ok(queued.max(size.unsigned_abs()))
}

/// Whether standard output has lost its reader. Unlike a write, this works without anything to print.
pub fn is_output_closed() -> bool {
    let out = stdout();
    let mut state = [PollFd::new(&out, PollFlags::empty())];
    poll(&mut state, Some(&Timespec::default())).is_ok_and(|count| count > 0)
}
