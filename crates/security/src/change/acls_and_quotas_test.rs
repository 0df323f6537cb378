//! Tests the rules for changes of ACLs and quotas.

use chronik_types::resource_configs::ResourceKind;

use super::test_cluster::{Cluster, kafka};
use super::*;
use crate::acl::{Operation, PatternType, Permission, ResourceType};
use crate::acl_filter::PatternFilter;
use crate::quota::{EntityQuotas, QuotaEntity};

impl Cluster {
    fn acls<T>(
        &mut self,
        change: fn(T) -> SecurityChange,
        items: impl IntoIterator<Item = T>,
    ) -> SecurityChangeResults {
        self.run(kafka("billing"), items.into_iter().map(change).collect())
    }

    fn acl_count(&self) -> usize {
        self.0.resource_configs.of_kind(ResourceKind::Acl).len()
    }
}

fn acl(name: impl ToString) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Literal,
        resource_name: name.to_string(),
        principal: "User:billing".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

#[test]
fn an_invalid_acl_fails_alone_and_a_duplicate_succeeds() {
    let mut cluster = Cluster::open();
    let other_cluster = Acl {
        resource_type: ResourceType::Cluster,
        ..acl("other")
    };
    let untyped = Acl {
        principal: "billing".to_owned(),
        ..acl("t")
    };
    let results = cluster.acls(
        SecurityChange::AddAcl,
        [
            acl("t"),
            acl("t"),
            acl(""),
            acl("n".repeat(1025)),
            other_cluster,
            untyped,
        ],
    );
    assert_eq!(
        results[..2],
        [
            Ok(SecurityChangeEffect::with_effect(true)),
            Ok(SecurityChangeEffect::default())
        ]
    );
    let refusals = [
        InvalidAcl::EmptyResourceName,
        InvalidAcl::TooLong {
            field: "resource name",
        },
        InvalidAcl::WrongClusterName,
        InvalidAcl::PrincipalWithoutType {
            principal: "billing".to_owned(),
        },
    ];
    assert_eq!(
        results[2..],
        refusals.map(|why| Err(SecurityRefusalCause::Invalid.with_message(why)))
    );
    assert_eq!(cluster.acl_count(), 1);
}

#[test]
fn filters_remove_what_they_match_and_nothing_else() {
    let prefixed = |name| Acl {
        pattern_type: PatternType::Prefixed,
        ..acl(name)
    };
    let all = [
        acl("*"),
        prefixed("a"),
        acl("a*"),
        acl("ab"),
        prefixed("ab"),
        prefixed("abc"),
    ];
    for (pattern, name, expected) in [
        (PatternFilter::Any, Some("ab"), &[3, 4][..]),
        (PatternFilter::Match, Some("ab"), &[0, 1, 3, 4]),
        (PatternFilter::Only(PatternType::Literal), Some("*"), &[0]),
        (PatternFilter::Only(PatternType::Prefixed), None, &[1, 4, 5]),
    ] {
        let mut cluster = Cluster::open();
        cluster.acls(SecurityChange::AddAcl, all.clone());
        let filter = AclFilter {
            pattern,
            resource_name: name.map(str::to_owned),
            ..AclFilter::default()
        };
        let expected: Vec<_> = expected.iter().map(|index| all[*index].clone()).collect();
        for result in cluster.acls(SecurityChange::RemoveAcls, [filter.clone(), filter]) {
            assert_eq!(result.unwrap().removed, expected);
        }
        assert_eq!(cluster.acl_count(), all.len() - expected.len());
    }
}

#[test]
fn removals_are_bounded_and_then_fail_as_a_whole() {
    let mut cluster = Cluster::open();
    cluster.acls(SecurityChange::AddAcl, (0..CHANGES_MAX).map(acl));
    cluster.acls(SecurityChange::AddAcl, [acl("t")]);
    let in_vain = AclFilter {
        resource_type: Some(ResourceType::Group),
        ..AclFilter::default()
    };
    for filters in [
        vec![acl("t").into(), AclFilter::default()],
        vec![in_vain; CHANGES_MAX],
    ] {
        assert!(
            cluster
                .acls(SecurityChange::RemoveAcls, filters)
                .iter()
                .all(Result::is_err)
        );
    }
    cluster.acls(
        SecurityChange::RemoveAcls,
        (0..CHANGES_MAX).map(|name| acl(name).into()),
    );
    assert_eq!(cluster.acl_count(), 1);
}

#[test]
fn a_full_cluster_takes_an_acl_only_in_place_of_another() {
    let mut cluster = Cluster::open();
    let long = |number: usize| Acl {
        host: "h".repeat(1000),
        ..acl(format!("{number:01000}"))
    };
    let results = cluster.acls(SecurityChange::AddAcl, (0..8200).map(long));
    assert!(
        results[8199]
            .as_ref()
            .unwrap_err()
            .message
            .contains("16 MiB")
    );
    let swap = vec![
        SecurityChange::RemoveAcls(long(0).into()),
        SecurityChange::AddAcl(long(9000)),
        SecurityChange::AddAcl(long(9001)),
    ];
    assert!(matches!(
        cluster.run(kafka("billing"), swap)[..],
        [Ok(_), Ok(_), Err(_)]
    ));
}

#[test]
fn changes_of_one_quota_add_up_unless_they_are_only_validated() {
    let mut cluster = Cluster::open();
    let entity = QuotaEntity::new([("user", None)]).unwrap();
    let changes = ["producer_byte_rate", "consumer_byte_rate"]
        .map(|key| SecurityChange::Quota(QuotaChange::new(&entity, [(key, Some(5.0))]).unwrap()));
    let batch = SecurityChangeBatch {
        validate_only: true,
        ..SecurityChangeBatch::new(kafka("billing"), changes.into())
    };
    assert_eq!(batch.plan(&cluster.0).resources, []);
    cluster.run(batch.actor, batch.changes);
    assert_eq!(
        EntityQuotas::all(&cluster.0.resource_configs)
            .next()
            .unwrap()
            .values
            .len(),
        2
    );
}
