//! Registers mirrors with the controller's core.

use chronik_controller_core::feature::Feature;
use chronik_controller_core::health::HealthFindings;
use chronik_controller_core::route_table::RouteTable;
use chronik_controller_metadata::limits::REQUEST_BYTES_MAX;
use chronik_proto::v1::mirror_admin_server::MirrorAdminServer;
use futures::future::BoxFuture;
use tonic::service::Routes;

use crate::ask::MirrorRpc;
use crate::controller::MirrorController;
use crate::{health, routes, sync};

impl Feature for MirrorController {
    fn lead(&self) -> BoxFuture<'_, ()> {
        Box::pin(sync::run(self))
    }

    fn add_grpc_services(&self, routes: Routes) -> Routes {
        let service = MirrorAdminServer::new(MirrorRpc(self.clone()));
        routes.add_service(service.max_decoding_message_size(REQUEST_BYTES_MAX))
    }

    fn rest_routes(&self) -> RouteTable<()> {
        routes::table().with_state(self.clone())
    }

    fn health(&self) -> BoxFuture<'_, HealthFindings> {
        Box::pin(health::findings(self))
    }
}
