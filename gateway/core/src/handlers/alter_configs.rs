//! AlterConfigs, versions 0 to 2: the older form, which replaces all configs of a resource.

use super::config_changes::{ConfigAlteration, ResourceAlteration, SET, alter_resources};
use crate::authorization::needs::alter_configs::{
    ALTER_CONFIGS_CLUSTER, ALTER_CONFIGS_GROUP, ALTER_CONFIGS_TOPIC, WRITE_TOPIC,
};
use crate::protocol::messages as m;
use crate::protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use crate::services::RequestContext;

pub async fn handle(
    context: RequestContext,
    request: m::AlterConfigsRequest,
) -> m::AlterConfigsResponse {
    let resources = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter().map(|config| ConfigAlteration {
            name: config.name,
            operation: SET,
            value: config.value,
        });
        ResourceAlteration {
            key: (resource.resource_type, resource.resource_name),
            configs: configs.collect(),
            resets_others: true,
        }
    });
    let needs = [
        ALTER_CONFIGS_TOPIC,
        ALTER_CONFIGS_GROUP,
        ALTER_CONFIGS_CLUSTER,
        WRITE_TOPIC,
    ];
    let outcomes =
        alter_resources(&context, needs, resources.collect(), request.validate_only).await;
    let responses = outcomes.into_iter().map(|(identity, (code, message))| {
        message!(AlterConfigsResourceResponse {
            error_code: code.code(),
            error_message: message,
            resource_type: identity.0,
            resource_name: identity.1,
        })
    });
    message!(m::AlterConfigsResponse {
        responses: responses.collect()
    })
}
