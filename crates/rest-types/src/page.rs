//! The query parameters that all lists share.

use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

/// Which part of a list to return. Without parameters: all of it.
#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PageQuery {
    /// Most items in the response, 1 or more. If there are more, the response has `next_page_token`.
    #[param(minimum = 1)]
    pub page_size: Option<u32>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}
