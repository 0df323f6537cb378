//! A cluster image to which tests apply security changes, as the controller does.

use chronik_types::facts::ClusterFact;

use super::*;

pub struct Cluster(pub ClusterImage);

impl Cluster {
    pub fn open() -> Self {
        let mut image = ClusterImage::default();
        image.set_fact(ClusterFact::Level(ClusterLevel::V0_2));
        Self(image)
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
