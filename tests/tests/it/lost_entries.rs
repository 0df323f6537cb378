//! Replicas that have lost entries which they had confirmed.
