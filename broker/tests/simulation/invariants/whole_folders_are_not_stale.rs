//! Invariant: a data folder is found stale only if it has gone back to an older state, however often it has moved.

use crate::host::Host;

pub fn check(host: &Host) -> Result<(), String> {
    let is_stale = (host.running.iter()).any(|running| *running.folder.watch_stale().borrow());
    match is_stale && !host.has_gone_back {
        true => Err(format!("the whole folder of broker {} is stale", host.id)),
        false => Ok(()),
    }
}
