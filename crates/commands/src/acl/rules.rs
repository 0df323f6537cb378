//! Turns the flags of `chronik acl add` and `remove` into ACLs.
//!
//! Invariant: every resource that is named gets an ACL, or the command fails.

use std::collections::BTreeSet;

use chronik_rest_types::Acl;
use chronik_security::acl::{CLUSTER, Operation, PatternType, Permission, ResourceType, WILDCARD};
use chronik_security::principal::with_principal_type;
use clap::{ArgGroup, Args};

pub const NO_RESOURCE: &str =
    "name a resource with --topic, --group, --transactional-id or --cluster";

#[derive(Args)]
#[command(group = ArgGroup::new("what").required(true).multiple(true))]
pub struct AclRuleFlags {
    /// The user's name, Group:NAME for all tokens that name this group, or '*' for all clients, even those without a
    /// login. Can be repeated.
    #[arg(long = "user", value_name = "NAME", required = true)]
    pub principals: Vec<String>,
    /// What a producer needs: write to the topics, and use the transactional ids. To let it create the topics too, add
    /// --operation create.
    #[arg(long, group = "what", requires = "topics")]
    pub producer: bool,
    /// What a consumer needs: read the topics, as a member of the groups.
    #[arg(long, group = "what", requires = "topics", requires = "groups")]
    pub consumer: bool,
    /// One of read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action,
    /// idempotent-write, all. Can be repeated or comma-separated.
    #[arg(long = "operation", value_name = "OPERATION", value_delimiter = ',', num_args = 1.., group = "what")]
    pub operations: Vec<Operation>,
    /// A topic, or '*' for all. Can be repeated.
    #[arg(long = "topic", value_name = "NAME")]
    pub topics: Vec<String>,
    /// A group, or '*' for all. Can be repeated.
    #[arg(long = "group", value_name = "NAME")]
    pub groups: Vec<String>,
    /// A transactional id, or '*' for all. Can be repeated.
    #[arg(long = "transactional-id", value_name = "ID")]
    pub transactional_ids: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    pub cluster: bool,
    /// The names are prefixes: they cover every name that starts with them.
    #[arg(long)]
    pub prefix: bool,
    /// Deny instead of allow. A denial wins over every ACL that allows.
    #[arg(long)]
    pub deny: bool,
    /// Only for clients with this IP address, or in a network such as 10.0.0.0/8. Can be repeated.
    #[arg(long = "host", value_name = "ADDRESS", default_value = WILDCARD)]
    pub hosts: Vec<String>,
}

impl AclRuleFlags {
    pub(crate) fn acls(&self) -> Result<Vec<Acl>, String> {
        let mut acls = Vec::new();
        for (resource_type, name) in self.resources() {
            let operations = self.operations_for_resource_type(resource_type);
            if operations.is_empty() {
                return Err(format!(
                    "the preset has no operation for {resource_type} '{name}'; use --operation"
                ));
            }
            for operation in operations {
                acls.extend(self.acls_per_principal_and_host(resource_type, name, operation));
            }
        }
        if acls.is_empty() {
            return Err(NO_RESOURCE.to_owned());
        }
        Ok(acls)
    }

    /// Also takes a name with a colon as a whole principal, because Kafka's tools can store any type.
    pub(crate) fn acls_to_remove(&self) -> Result<Vec<Acl>, String> {
        let acls = self.acls()?;
        let mut all = acls.clone();
        for text in self.principals.iter().filter(|text| text.contains(':')) {
            let as_user = with_principal_type(text);
            let of_user = acls
                .iter()
                .filter(|acl| acl.principal == as_user && as_user != *text);
            all.extend(of_user.map(|acl| Acl {
                principal: text.clone(),
                ..acl.clone()
            }));
        }
        Ok(all)
    }

    fn resources(&self) -> impl Iterator<Item = (ResourceType, &str)> {
        let lists = [
            (ResourceType::Topic, &self.topics),
            (ResourceType::Group, &self.groups),
            (ResourceType::TransactionalId, &self.transactional_ids),
        ];
        lists
            .into_iter()
            .flat_map(|(resource_type, names)| {
                names.iter().map(move |name| (resource_type, name.as_str()))
            })
            .chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER)))
    }

    /// The presets leave out DESCRIBE, which READ and WRITE imply. So removing one preset leaves the other whole.
    fn operations_for_resource_type(&self, resource_type: ResourceType) -> BTreeSet<Operation> {
        let mut operations = BTreeSet::from_iter(self.operations.iter().copied());
        if self.producer
            && matches!(
                resource_type,
                ResourceType::Topic | ResourceType::TransactionalId
            )
        {
            operations.insert(Operation::Write);
        }
        if self.consumer && matches!(resource_type, ResourceType::Topic | ResourceType::Group) {
            operations.insert(Operation::Read);
        }
        operations
    }

    fn acls_per_principal_and_host(
        &self,
        resource_type: ResourceType,
        name: &str,
        operation: Operation,
    ) -> Vec<Acl> {
        let is_prefix = self.prefix && resource_type != ResourceType::Cluster;
        let pattern_type = if is_prefix {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        };
        let permission = if self.deny {
            Permission::Deny
        } else {
            Permission::Allow
        };
        let mut acls = Vec::new();
        for principal in &self.principals {
            acls.extend(self.hosts.iter().map(|host| Acl {
                principal: with_principal_type(principal),
                host: host.clone(),
                permission: permission.to_string(),
                operation: operation.to_string(),
                resource_type: resource_type.to_string(),
                pattern_type: pattern_type.to_string(),
                resource_name: name.to_owned(),
                mirror: None,
                unmatched: None,
            }));
        }
        acls
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    fn add(flags: &str) -> Result<String, String> {
        let line = format!("add --user User:u {flags}");
        let matches =
            AclRuleFlags::augment_args(Command::new("add")).try_get_matches_from(line.split(' '));
        let rules =
            AclRuleFlags::from_arg_matches(&matches.map_err(|error| error.to_string())?).unwrap();
        let acls = rules.acls()?;
        assert!(acls.iter().all(|acl| acl.principal == "User:u"));
        let shown = acls.iter().map(|acl| {
            format!(
                "{} {} {}",
                acl.operation, acl.pattern_type, acl.resource_name
            )
        });
        Ok(Vec::from_iter(shown).join(", "))
    }

    #[test]
    fn presets_and_operations_become_acls() {
        for (flags, expected) in [
            (
                "--producer --topic t --transactional-id x",
                "WRITE LITERAL t, WRITE LITERAL x",
            ),
            (
                "--consumer --topic t --group g",
                "READ LITERAL t, READ LITERAL g",
            ),
            (
                "--producer --operation create,write --topic t",
                "WRITE LITERAL t, CREATE LITERAL t",
            ),
            (
                "--operation all --topic t --cluster --prefix",
                "ALL PREFIXED t, ALL LITERAL kafka-cluster",
            ),
        ] {
            assert_eq!(add(flags).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn flags_that_make_no_acl_are_refused() {
        for (flags, part) in [
            ("--topic t", "--operation"),
            ("--operation read", "name a resource"),
            ("--operation reed --topic t", "not one of ALL, READ"),
            ("--consumer --topic t", "--group"),
            ("--producer --topic t --group g", "no operation for GROUP"),
        ] {
            let error = add(flags).unwrap_err();
            assert!(error.contains(part), "{flags}: {error}");
        }
    }
}
