//! Asks the operator before a command does something that can lose records or replicas.
//!
//! Invariant: only `--yes`, or "y" or "yes" typed on a terminal, counts as a yes. Piped input is never read.

use std::io::{BufRead, IsTerminal as _, Write as _};

use anyhow::{Context as _, ensure};
use clap::Args;

/// The longest reply that is read.
const REPLY_BYTES_MAX: u64 = 1024;

/// The flag of every command that asks a question. The command first prints what would be lost.
#[derive(Args, Clone, Copy)]
pub struct ConfirmFlag {
    /// Do not ask for confirmation.
    #[arg(long, short = 'y')]
    pub yes: bool,
}

impl ConfirmFlag {
    /// Fails unless the operator agrees. A script must give `--yes`.
    pub(crate) fn require_confirmation(self, question: &str) -> anyhow::Result<()> {
        if self.yes {
            return Ok(());
        }
        ensure!(
            is_interactive_terminal(),
            "nothing was changed: there is no terminal to ask on; confirm with --yes"
        );
        write!(std::io::stderr(), "{question} [y/N] ").context("cannot ask for confirmation")?;
        let agreed = read_yes_or_no(std::io::stdin().lock()).context("cannot read the answer")?;
        ensure!(agreed, "nothing was changed");
        Ok(())
    }

    /// Like `require_confirmation`, but scripts continue without `--yes`.
    pub(crate) fn confirm_if_interactive(self, question: &str) -> anyhow::Result<()> {
        if self.will_prompt() {
            self.require_confirmation(question)?;
        }
        Ok(())
    }

    /// Whether the question is shown, so that it is worth looking up what would be lost.
    pub(crate) fn will_prompt(self) -> bool {
        !self.yes && is_interactive_terminal()
    }
}

fn is_interactive_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn read_yes_or_no(input: impl BufRead) -> std::io::Result<bool> {
    let mut reply = Vec::new();
    input.take(REPLY_BYTES_MAX).read_until(b'\n', &mut reply)?;
    reply.make_ascii_lowercase();
    Ok(matches!(reply.trim_ascii(), b"y" | b"yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_yes_confirms() {
        for reply in ["y\n", "Y\r\n", " yes \n"] {
            assert!(read_yes_or_no(reply.as_bytes()).unwrap(), "{reply:?}");
        }
        for reply in ["", "\n", "n\n", "yesterday\n", "\ny\n"] {
            assert!(!read_yes_or_no(reply.as_bytes()).unwrap(), "{reply:?}");
        }
    }
}
