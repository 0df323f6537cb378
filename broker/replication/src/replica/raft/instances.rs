//! Lets a resting leader wait for room to open its Raft instance.

use chronik_service::memory::Held;

use crate::replica::Replica;

impl Replica {
    /// Waits until a resting leader has room to open its instance for new records. Keep the result until it has.
    pub(in crate::replica) async fn room_to_open(&self) -> Option<Held> {
        match self.engine.peek(|_| ()).is_none() && self.engine.leads_at_rest() {
            true => Some(self.engine.instances.reserve().await),
            false => None,
        }
    }
}
