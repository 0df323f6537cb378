//! The table of Apache Kafka's broker configs that have a meaning here, and that clients cannot change.

use super::Type;

macro_rules! configs {
    ($($name:literal, $value_type:ident, $documentation:literal;)*) => {
        &[$(($name, Type::$value_type, $documentation)),*]
    };
}

/// Name, type and documentation, ordered by name. A config is shown only if a service returns a setting with its name.
pub(super) const READ_ONLY: &[(&str, Type, &str)] = configs! {
    "advertised.listeners", List, "Address at which clients reach this broker: an endpoint of a gateway";
    "allow.everyone.if.no.acl.found", Boolean, "Whether everyone may use a resource that no ACL covers";
    "auto.create.topics.enable", Boolean, "Whether a missing topic is created when a client requests it";
    "auto.leader.rebalance.enable", Boolean, "Whether leadership returns to the preferred replicas automatically";
    "broker.heartbeat.interval.ms", Int, "Milliseconds between two heartbeats of a broker to the controllers";
    "broker.id", Int, "Id of this broker";
    "broker.rack", String, "Rack of this broker; replicas of a partition are spread over racks";
    "broker.session.timeout.ms", Int, "Milliseconds without a heartbeat after which a broker is fenced";
    "connection.failed.authentication.delay.ms", Int, "Milliseconds before a failed login is answered";
    "connections.max.idle.ms", Long, "Milliseconds after which an idle connection of a client is closed";
    "connections.max.reauth.ms", Long, "Time within which SASL clients must log in again; 0: no limit";
    "default.replication.factor", Int, "Replicas of a topic that is created without a replication factor";
    "fetch.max.bytes", Int, "Maximum number of bytes that one fetch returns";
    "group.consumer.assignment.interval.ms", Int, "Default of a group's consumer.assignment.interval.ms";
    "group.consumer.assignors", List, "Assignors of groups with the consumer protocol; the first is the default";
    "group.consumer.heartbeat.interval.ms", Int, "Default of a group's consumer.heartbeat.interval.ms";
    "group.consumer.max.assignment.interval.ms", Int, "Highest consumer.assignment.interval.ms of a group";
    "group.consumer.max.heartbeat.interval.ms", Int, "Highest consumer.heartbeat.interval.ms of a group";
    "group.consumer.max.session.timeout.ms", Int, "Highest consumer.session.timeout.ms of a group";
    "group.consumer.max.size", Int, "Maximum number of members of a group with the consumer protocol";
    "group.consumer.migration.policy", String,
        "In which directions a group with members changes between the classic and the consumer protocol";
    "group.consumer.min.assignment.interval.ms", Int, "Lowest consumer.assignment.interval.ms of a group";
    "group.consumer.min.heartbeat.interval.ms", Int, "Lowest consumer.heartbeat.interval.ms of a group";
    "group.consumer.min.session.timeout.ms", Int, "Lowest consumer.session.timeout.ms of a group";
    "group.consumer.session.timeout.ms", Int, "Default of a group's consumer.session.timeout.ms";
    "group.initial.rebalance.delay.ms", Int, "Milliseconds for which an empty group waits for more members";
    "group.max.session.timeout.ms", Int, "Longest session timeout that a member may request, in milliseconds";
    "group.max.size", Int, "Maximum number of members of a group";
    "group.min.session.timeout.ms", Int, "Shortest session timeout that a member may request, in milliseconds";
    "group.share.assignment.interval.ms", Int, "Default of a group's share.assignment.interval.ms";
    "group.share.assignors", List, "Assignors of share groups";
    "group.share.delivery.count.limit", Int, "Default of a group's share.delivery.count.limit";
    "group.share.heartbeat.interval.ms", Int, "Default of a group's share.heartbeat.interval.ms";
    "group.share.max.assignment.interval.ms", Int, "Highest share.assignment.interval.ms of a group";
    "group.share.max.delivery.count.limit", Int, "Highest share.delivery.count.limit of a group";
    "group.share.max.heartbeat.interval.ms", Int, "Highest share.heartbeat.interval.ms of a group";
    "group.share.max.partition.max.record.locks", Int, "Highest share.partition.max.record.locks of a group";
    "group.share.max.record.lock.duration.ms", Int, "Highest share.record.lock.duration.ms of a group";
    "group.share.max.session.timeout.ms", Int, "Highest share.session.timeout.ms of a group";
    "group.share.max.size", Int, "Maximum number of members of a share group";
    "group.share.min.assignment.interval.ms", Int, "Lowest share.assignment.interval.ms of a group";
    "group.share.min.delivery.count.limit", Int, "Lowest share.delivery.count.limit of a group";
    "group.share.min.heartbeat.interval.ms", Int, "Lowest share.heartbeat.interval.ms of a group";
    "group.share.min.partition.max.record.locks", Int, "Lowest share.partition.max.record.locks of a group";
    "group.share.min.record.lock.duration.ms", Int, "Lowest share.record.lock.duration.ms of a group";
    "group.share.min.session.timeout.ms", Int, "Lowest share.session.timeout.ms of a group";
    "group.share.partition.max.record.locks", Int, "Default of a group's share.partition.max.record.locks";
    "group.share.record.lock.duration.ms", Int, "Default of a group's share.record.lock.duration.ms";
    "group.share.session.timeout.ms", Int, "Default of a group's share.session.timeout.ms";
    "inter.broker.protocol.version", String,
        "The release of Apache Kafka that consoles may assume. Brokers do not use Kafka's protocol among themselves";
    "listener.security.protocol.map", String, "Name and protocol of the listener that the client uses";
    "log.cleaner.backoff.ms", Long, "Milliseconds between two checks of compacted topics";
    "log.cleaner.dedupe.buffer.size", Long, "Bytes for the keys of all compactions; null: a share of the memory budget";
    "log.dirs", List, "Data folder of this broker";
    "log.retention.check.interval.ms", Long, "Milliseconds between two checks for segments that can be deleted";
    "log.retention.hours", Int, "Age in hours above which segments are deleted; log.retention.ms takes precedence";
    "log.roll.hours", Int, "Age in hours at which a segment is closed; log.roll.ms takes precedence";
    "max.incremental.fetch.session.cache.slots", Int, "Maximum number of fetch sessions in one gateway";
    "max.request.partition.size.limit", Int, "Maximum number of partitions in a response to DescribeTopicPartitions";
    "node.id", Int, "Id of this broker";
    "num.partitions", Int, "Partitions of a topic that is created without a number of partitions";
    "offset.metadata.max.bytes", Int, "Longest metadata of a committed offset, in bytes";
    "offsets.commit.timeout.ms", Int, "Milliseconds that an offset commit may take";
    "offsets.retention.check.interval.ms", Long, "Milliseconds between two checks for expired offsets";
    "offsets.retention.minutes", Int,
        "Minutes for which committed offsets are kept while no member of the group needs them";
    "offsets.topic.num.partitions", Int, "Partitions of __consumer_offsets when it is created";
    "offsets.topic.replication.factor", Short, "Replicas of __consumer_offsets when it is created";
    "offsets.topic.segment.bytes", Int, "Size in bytes at which a segment of __consumer_offsets is closed";
    "process.roles", List, "Roles of this node, as clients see it";
    "queued.max.request.bytes", Long, "Bytes of unanswered requests in one gateway; null: a share of the memory budget";
    "quota.window.num", Int, "Number of samples over which the use of a quota is measured";
    "quota.window.size.seconds", Int, "Seconds that each of these samples covers";
    "remote.log.manager.copy.max.bytes.per.second", Long, "Limit for all uploads to the bucket; null: no limit";
    "remote.log.manager.task.interval.ms", Long, "Milliseconds between two checks for records to upload";
    "remote.log.storage.system.enable", Boolean, "Whether this broker has a bucket";
    "replica.lag.time.max.ms", Long, "Milliseconds behind the log end after which a replica leaves the ISR";
    "sasl.enabled.mechanisms", List, "SASL mechanisms of the listener that the client uses";
    "sasl.oauthbearer.clock.skew.seconds", Int, "Seconds by which the times in a token may differ from the clock";
    "sasl.oauthbearer.expected.audience", List, "The audience that a token of the provider in [oauth] must have";
    "sasl.oauthbearer.expected.issuer", String, "The issuer that a token of the provider in [oauth] must have";
    "sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, "Milliseconds between two reads of a provider's keys";
    "sasl.oauthbearer.jwks.endpoint.url", String, "URL of the public keys of the provider in [oauth]";
    "sasl.oauthbearer.sub.claim.name", String, "The claim with the user's name in a token of the provider in [oauth]";
    "sasl.server.max.receive.size", Int, "Largest request during a login, in bytes";
    "share.coordinator.write.timeout.ms", Int, "Milliseconds that storing an acknowledgement may take";
    "socket.request.max.bytes", Int, "Largest request, in bytes";
    "ssl.client.auth", String, "Whether the listener that the client uses asks for a certificate";
    "ssl.principal.mapping.rules", String,
        "How the listener that the client uses turns a certificate into a user's name";
    "telemetry.max.bytes", Int, "Largest push of a client's metrics, in bytes";
    "transaction.max.timeout.ms", Int, "Longest transaction timeout that a producer may request, in milliseconds";
    "transaction.state.log.min.isr", Int, "In-sync replicas that a write to __transaction_state needs";
    "transaction.state.log.num.partitions", Int, "Partitions of __transaction_state when it is created";
    "transaction.state.log.replication.factor", Short, "Replicas of __transaction_state when it is created";
    "transaction.state.log.segment.bytes", Int, "Size in bytes at which a segment of __transaction_state is closed";
    "transactional.id.expiration.ms", Int, "Milliseconds for which an unused transactional id is kept";
};
