//! Reads a mirror's source cluster over the Kafka protocol.
