//! A cluster image to which tests apply security changes, as the controller does.

use super::*;

pub struct Cluster(pub ClusterImage);

impl Cluster {
    pub fn open() -> Self {
        Self(ClusterImage::default())
    }

    pub fn run(
        &mut self,
        actor: SecurityActor,
        changes: Vec<SecurityChange>,
    ) -> SecurityChangeResults {
        let plan = SecurityChangeBatch::decode(&SecurityChangeBatch::new(actor, changes).encode())
            .unwrap()
            .plan(&self.0);
        for resource in plan.resources {
            self.0.resource_configs.set(resource);
        }
        plan.results
    }
}

pub fn kafka(user: &str) -> SecurityActor {
    SecurityActor::new(
        &Principal::user(user),
        "",
        RequestOrigin::Kafka("clients".to_owned()),
    )
}
