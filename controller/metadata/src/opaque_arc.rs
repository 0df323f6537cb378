//! A shared pointer that spares the compiler from proving again and again that a large type is `Send` and `Sync`.
//!
//! The compiler repeats that proof, through all fields, in each method of a gRPC service and for many futures. For the
//! controller's shared state, those proofs took most of the time to check the code.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// Like `Arc<T>`, but the proof is made only in `new`. Each access costs a virtual call.
pub struct OpaqueArc<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> OpaqueArc<T> {
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for OpaqueArc<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Deref for OpaqueArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        Borrow::<T>::borrow(&*self.0)
    }
}
