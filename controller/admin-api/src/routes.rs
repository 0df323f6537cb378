//! The table of the core's routes, by the role that they need. The router, the guard, OpenAPI and the manual come from
//! it and from the tables of the features.

use axum::Router;
use chronik_controller_core::route_table::{RouteRequirements, RouteTable};
use chronik_rest::{AuthRequirement, openapi};
use chronik_rest_types::{PartitionState, Problem};
use chronik_security::user::UserRole;
use serde_json::Value;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::access_table::RouteAccessTable;
use crate::api::AdminApiState;
use crate::{
    acls, backup, balancer, cluster, cluster_configs, controllers, events, groups, health, offsets,
    operations, placement, quotas, recovery, security, session, stats, topics, transactions,
    upgrade, users,
};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Chronik controller",
        description = "Admin API of a Chronik cluster. Any controller accepts any request."
    ),
    // Only a query parameter uses `PartitionState`, and that does not add its schema. `openapi::build_document` adds
    // the errors that routes share, which refer to `Problem`.
    components(schemas(PartitionState, Problem)),
    tags(
        (name = "cluster", description = "Controllers, brokers, gateways"),
        (name = "topics", description = "Topics, partitions, configs"),
        (name = "stats", description = "Rates, sizes and lag, and their last hour"),
        (name = "groups", description = "Groups of consumers, and their offsets"),
        (name = "transactions", description = "Transactions of producers"),
        (name = "placement", description = "Placement of replicas and leaders, and moves of replicas"),
        (name = "recovery", description = "Ways out of a loss of replicas or metadata"),
        (name = "tier", description = "The tier, and topics that come from its bucket"),
        (name = "mirrors", description = "Copies of the topics of other clusters"),
        (name = "security", description = "Users, ACLs, quotas")
    )
)]
struct ApiDoc;

/// The core's routes below `/v1`.
pub fn core_routes() -> RouteTable<AdminApiState> {
    RouteTable::new(vec![
        (
            AuthRequirement::Nothing,
            OpenApiRouter::default()
                .routes(routes!(session::delete_session))
                .routes(routes!(session::describe_sign_on))
                .routes(routes!(session::start_sign_on)),
        ),
        (
            AuthRequirement::Code,
            OpenApiRouter::default().routes(routes!(session::finish_sign_on)),
        ),
        (
            AuthRequirement::Password,
            OpenApiRouter::default().routes(routes!(session::create_session)),
        ),
        (AuthRequirement::Login, any_user_routes()),
        (AuthRequirement::Role(UserRole::Read), read_role_routes()),
        (
            AuthRequirement::Role(UserRole::Operate),
            operate_role_routes(),
        ),
        (
            AuthRequirement::Role(UserRole::Administer),
            administer_role_routes(),
        ),
    ])
}

/// All routes below `/v1`, their access requirements, and their OpenAPI description as JSON.
pub fn merge_route_tables(
    own: RouteTable<()>,
    of_features: Vec<RouteTable<()>>,
) -> (Router, RouteAccessTable, Value) {
    let mut router = OpenApiRouter::with_openapi(ApiDoc::openapi());
    let mut needs = RouteRequirements::new();
    for table in std::iter::once(own).chain(of_features) {
        let (routes, their_needs) = table.into_parts();
        router = router.merge(routes);
        needs.extend(their_needs);
    }
    let (router, description) = router.split_for_parts();
    let mut document = openapi::build_document(&description);
    for ((method, path), need) in &needs {
        openapi::add_required_role(&mut document["paths"][path][method], need.name());
    }
    (router, RouteAccessTable(needs), document)
}

/// Without a role, the lists show only what is `VisibleResources` to the user.
fn any_user_routes() -> OpenApiRouter<AdminApiState> {
    OpenApiRouter::default()
        .routes(routes!(session::describe_identity))
        .routes(routes!(topics::list_topics))
        .routes(routes!(stats::list_groups))
        .routes(routes!(groups::describe_group))
}

/// The state of this cluster, without its users and ACLs.
fn read_role_routes() -> OpenApiRouter<AdminApiState> {
    OpenApiRouter::default()
        .routes(routes!(cluster::describe_cluster))
        .routes(routes!(health::describe_health))
        .routes(routes!(health::may_stop::may_broker_stop))
        .routes(routes!(health::may_stop::may_controller_stop))
        .routes(routes!(cluster::list_controllers))
        .routes(routes!(cluster::list_brokers))
        .routes(routes!(cluster::describe_broker))
        .routes(routes!(cluster::list_gateways))
        .routes(routes!(operations::describe_settings))
        .routes(routes!(cluster_configs::describe_cluster_configs))
        .routes(routes!(operations::describe_drain))
        .routes(routes!(events::list_events))
        .routes(routes!(transactions::list_transactions))
        .routes(routes!(transactions::describe_transaction))
        .routes(routes!(topics::describe_topic))
        .routes(routes!(topics::describe_configs))
        .routes(routes!(groups::configs::describe_group_configs))
        .routes(routes!(offsets::list_offsets))
        .routes(routes!(stats::describe_stats))
        .routes(routes!(stats::list_topic_stats))
        .routes(routes!(stats::describe_history))
        .routes(routes!(placement::list_partitions))
        .routes(routes!(placement::list_reassignments))
        .routes(routes!(balancer::describe_balancer))
        .routes(routes!(upgrade::describe_upgrade))
        .routes(routes!(quotas::list_quotas))
}

/// Daily work on topics, groups and brokers, and searches of disks. None of it reads records.
fn operate_role_routes() -> OpenApiRouter<AdminApiState> {
    OpenApiRouter::default()
        .routes(routes!(operations::alter_settings))
        .routes(routes!(operations::unregister_broker))
        .routes(routes!(operations::drain_broker))
        .routes(routes!(operations::end_drain))
        .routes(routes!(groups::delete_group))
        .routes(routes!(groups::delete_group_offsets))
        .routes(routes!(groups::reset::reset_group))
        .routes(routes!(groups::configs::alter_group_configs))
        .routes(routes!(transactions::abort_transaction))
        .routes(routes!(transactions::hanging::find_hanging_transactions))
        .routes(routes!(transactions::hanging::abort_hanging_transaction))
        .routes(routes!(topics::create_topic))
        .routes(routes!(topics::delete_topic))
        .routes(routes!(topics::may_delete_topic))
        .routes(routes!(topics::alter_configs))
        .routes(routes!(topics::add_partitions))
        .routes(routes!(placement::alter_reassignments))
        .routes(routes!(placement::cancel_reassignments))
        .routes(routes!(placement::elect_leaders))
        .routes(routes!(placement::rebalance))
        .routes(routes!(balancer::alter_balancer))
        .routes(routes!(recovery::partitions::plan_partition_recoveries))
        .routes(routes!(recovery::topics::list_forgotten_topics))
        .routes(routes!(recovery::groups::list_forgotten_groups))
        .routes(routes!(recovery::set_aside::list_set_aside))
        .routes(routes!(recovery::kept_logs::list_kept_logs))
}

/// Rights and credentials, and recoveries. A topic that is recovered under a new name escapes its ACLs.
fn administer_role_routes() -> OpenApiRouter<AdminApiState> {
    OpenApiRouter::default()
        .routes(routes!(
            controllers::add_controller,
            controllers::remove_controller
        ))
        .routes(routes!(users::list_users, users::create_user))
        .routes(routes!(
            users::describe_user,
            users::alter_user,
            users::delete_user
        ))
        .routes(routes!(users::log_out_user))
        .routes(routes!(users::list_group_roles))
        .routes(routes!(users::set_group_role, users::delete_group_role))
        .routes(routes!(acls::list_acls, acls::add_acls))
        .routes(routes!(acls::remove_acls))
        .routes(routes!(acls::explain_acls))
        .routes(routes!(quotas::alter_quota))
        // These include `delete.topic.enable`, and the guards of dead letters.
        .routes(routes!(cluster_configs::alter_cluster_configs))
        .routes(routes!(security::describe_security))
        .routes(routes!(backup::backup_cluster))
        .routes(routes!(upgrade::finalize_upgrade))
        .routes(routes!(recovery::partitions::recover_partitions))
        .routes(routes!(recovery::topics::recover_topics))
        .routes(routes!(recovery::groups::recover_groups))
        .routes(routes!(recovery::set_aside::delete_set_aside))
        .routes(routes!(recovery::kept_logs::delete_kept_logs))
}
