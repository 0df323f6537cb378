//! The rights that rows of the API table can ask for.

use chronik_security::acl::{Operation, ResourceType};

/// An operation on a type of resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Right {
    pub operation: Operation,
    pub resource_type: ResourceType,
}

macro_rules! rights {
    ($($name:ident: $operation:ident $resource_type:ident;)*) => {
        $(pub const $name: Right = Right {
            operation: Operation::$operation,
            resource_type: ResourceType::$resource_type,
        };)*
    };
}

rights! {
    READ_TOPIC: Read Topic;
    WRITE_TOPIC: Write Topic;
    CREATE_TOPIC: Create Topic;
    DELETE_TOPIC: Delete Topic;
    ALTER_TOPIC: Alter Topic;
    DESCRIBE_TOPIC: Describe Topic;
    DESCRIBE_CONFIGS_TOPIC: DescribeConfigs Topic;
    ALTER_CONFIGS_TOPIC: AlterConfigs Topic;
    READ_GROUP: Read Group;
    DELETE_GROUP: Delete Group;
    DESCRIBE_GROUP: Describe Group;
    DESCRIBE_CONFIGS_GROUP: DescribeConfigs Group;
    ALTER_CONFIGS_GROUP: AlterConfigs Group;
    WRITE_TRANSACTIONAL_ID: Write TransactionalId;
    DESCRIBE_TRANSACTIONAL_ID: Describe TransactionalId;
    CREATE_CLUSTER: Create Cluster;
    DELETE_CLUSTER: Delete Cluster;
    ALTER_CLUSTER: Alter Cluster;
    DESCRIBE_CLUSTER: Describe Cluster;
    DESCRIBE_CONFIGS_CLUSTER: DescribeConfigs Cluster;
    ALTER_CONFIGS_CLUSTER: AlterConfigs Cluster;
    CLUSTER_ACTION: ClusterAction Cluster;
    IDEMPOTENT_WRITE: IdempotentWrite Cluster;
}
