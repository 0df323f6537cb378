//! The `Holdings` service: passes the controllers' requests about this broker's logs to the reconciler.

use chronik_proto::v1;
use chronik_proto::v1::holdings_server::Holdings;
use chronik_types::id::RaftGroupId;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::{Request, Response, Status};

use crate::controller_client::ClusterView;
use crate::reconcile::HoldingsRequest;

pub struct HoldingsService {
    pub view: watch::Receiver<ClusterView>,
    pub reconciler: mpsc::Sender<HoldingsRequest>,
}

impl HoldingsService {
    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> HoldingsRequest,
    ) -> Result<T, Status> {
        let (answer, answered) = oneshot::channel();
        self.reconciler
            .send(request(answer))
            .await
            .map_err(stopping)?;
        answered.await.map_err(stopping)
    }
}

#[tonic::async_trait]
impl Holdings for HoldingsService {
    async fn describe_holdings(
        &self,
        request: Request<v1::DescribeHoldingsRequest>,
    ) -> Result<Response<v1::DescribeHoldingsResponse>, Status> {
        let v1::DescribeHoldingsRequest {
            raft_group_ids,
            revision,
        } = request.into_inner();
        let mut view = self.view.clone();
        view.wait_for(|view| revision <= view.image.revision)
            .await
            .map_err(stopping)?;
        let groups = raft_group_ids.into_iter().map(RaftGroupId).collect();
        self.ask(|answer| HoldingsRequest::Describe(groups, answer))
            .await
            .map(Response::new)
    }

    async fn delete_kept_logs(
        &self,
        request: Request<v1::DeleteKeptLogsRequest>,
    ) -> Result<Response<v1::DeleteKeptLogsResponse>, Status> {
        let groups = request
            .into_inner()
            .raft_group_ids
            .into_iter()
            .map(RaftGroupId)
            .collect();
        self.ask(|answer| HoldingsRequest::Delete(groups, answer))
            .await??;
        Ok(Response::new(v1::DeleteKeptLogsResponse {}))
    }
}

fn stopping<E>(_: E) -> Status {
    Status::unavailable("the broker is stopping")
}
