//! Services of two clusters do not mix.
