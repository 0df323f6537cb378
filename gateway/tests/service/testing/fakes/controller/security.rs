//! The fake controller's changes of users, ACLs and quotas, by the same rules as a real one's.

use chronik_proto::v1;
use chronik_security::change::SecurityChangeBatch;
use tonic::{Request, Response};

use super::{ControllerService, RpcResult, change_image};

#[tonic::async_trait]
impl v1::security_server::Security for ControllerService {
    async fn change_for_client(
        &self,
        request: Request<v1::ChangeSecurityRequest>,
    ) -> RpcResult<v1::ChangeSecurityResponse> {
        let batch = SecurityChangeBatch::decode(&request.get_ref().batch).unwrap();
        let mut results = String::new();
        change_image(&self.image, |image| {
            let plan = batch.plan(image);
            results = serde_json::to_string(&plan.results).unwrap();
            for resource in plan.resources {
                image.resource_configs.set(resource);
            }
        });
        let revision = self.image.borrow().revision;
        Ok(Response::new(v1::ChangeSecurityResponse {
            results,
            revision,
        }))
    }
}
