//! Asks the operator before a command does something that destroys data or cannot be undone.
//!
//! Invariant: only `--yes`, or "y" or "yes" typed on a terminal, counts as a yes. Piped input is never read.

use std::io::{BufRead, IsTerminal as _, Write as _};

use anyhow::{Context as _, bail, ensure};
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
        if !is_interactive_terminal() {
            // The question says what is at stake, which the author of the script must know.
            crate::output::note(question);
            bail!("nothing was changed: there is no terminal to ask on; confirm with --yes");
        }
        write!(std::io::stderr(), "{question} [y/N] ").context("cannot ask for confirmation")?;
        let agreed = read_yes_or_no(std::io::stdin().lock()).context("cannot read the answer")?;
        ensure!(agreed, "nothing was changed");
        Ok(())
    }

    /// Whether a person is there to answer. Only a question that guards no loss may depend on this.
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
