//! Fsyncs do not grow with the number of partitions, and do not wait for each other.

mod counts;
mod hollow;
mod overlap;
