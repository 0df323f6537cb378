//! Progress bars for long work, on standard error.
//!
//! Invariant: only a terminal gets them, and a bar disappears when it is dropped.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::access::Access;

const TICK: Duration = Duration::from_millis(120);

/// Shows a spinner if the total is unknown.
pub fn bar(total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "{spinner} [{bar:24}] {percent:>3}% {elapsed:>3}  {wide_msg}",
        None => "{spinner} {elapsed:>3}  {wide_msg}",
    };
    let style = ProgressStyle::with_template(template).expect("the templates are valid");
    let bar = total
        .map_or_else(ProgressBar::no_length, ProgressBar::new)
        .with_style(style.progress_chars("=> "));
    if !bar.is_hidden() {
        bar.enable_steady_tick(TICK);
    }
    bar
}

/// For one request that may take long. Create it after the client, which may ask for a password.
pub fn spinner(access: &Access, message: &'static str) -> ProgressBar {
    if access.capture.is_active() {
        return ProgressBar::hidden();
    }
    bar(None).with_message(message)
}
