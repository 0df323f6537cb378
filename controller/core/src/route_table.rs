//! REST routes with their OpenAPI description and the login or role that each needs.
//!
//! Invariant: a route cannot be added without its need.

use std::collections::HashMap;

use chronik_rest::{Need, openapi};
use utoipa_axum::router::OpenApiRouter;

/// The need of each route, by its method in lower case and its path template.
pub type RouteNeeds = HashMap<(String, String), Need>;

/// Routes whose handlers still lack a state of type `S`. Built once, at start-up.
pub struct RouteTable<S> {
    router: OpenApiRouter<S>,
    needs: RouteNeeds,
}

impl<S: Clone + Send + Sync + 'static> RouteTable<S> {
    pub fn new(by_need: Vec<(Need, OpenApiRouter<S>)>) -> Self {
        let (mut router, mut needs) = (OpenApiRouter::default(), RouteNeeds::new());
        for (need, routes) in by_need {
            let found = openapi::methods_and_paths(routes.get_openapi());
            needs.extend(found.into_iter().map(|route| (route, need)));
            router = router.merge(routes);
        }
        Self { router, needs }
    }

    pub fn with_state(self, state: S) -> RouteTable<()> {
        RouteTable {
            router: self.router.with_state(state),
            needs: self.needs,
        }
    }

    /// Keeps the description and the needs, which is enough for the OpenAPI document.
    pub fn without_handlers(self) -> RouteTable<()> {
        RouteTable {
            router: OpenApiRouter::with_openapi(self.router.into_openapi()),
            needs: self.needs,
        }
    }

    pub fn into_parts(self) -> (OpenApiRouter<S>, RouteNeeds) {
        (self.router, self.needs)
    }
}
