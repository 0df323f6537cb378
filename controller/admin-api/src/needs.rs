//! Finds the login or role that a request needs.
//!
//! Invariant: a route that is in no table is for administrators only.

use axum::http::Method;
use chronik_controller_core::route_table::RouteNeeds;
use chronik_rest::{Need, console};
use chronik_security::user::Role;
use chronik_service::http_guard::PROBES;

/// The needs of all routes, including those of features.
pub struct Needs(pub RouteNeeds);

impl Needs {
    /// `route` is the path template that the router has matched.
    pub fn of(&self, method: &Method, route: Option<&str>) -> Need {
        match route {
            None | Some("/openapi.json") => Need::Login,
            Some("/metrics") => Need::Metrics,
            Some(path) if PROBES.contains(&path) || console::is_file(path) => Need::Nothing,
            Some(path) => {
                // The router answers HEAD with the handler of GET.
                let method = if method == Method::HEAD {
                    "get"
                } else {
                    method.as_str()
                };
                let listed = self.0.get(&(method.to_ascii_lowercase(), path.to_owned()));
                listed.copied().unwrap_or(Need::Role(Role::Administer))
            }
        }
    }
}
