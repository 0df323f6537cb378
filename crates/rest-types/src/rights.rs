//! What ACLs let the caller do with a topic or a subject.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// At most one of `topic` and `subject`. Without both: the settings of the whole schema registry.
#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RightsQuery {
    pub topic: Option<String>,
    pub subject: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Rights {
    /// The topic whose ACLs decide.
    pub topic: String,
    /// May produce records, or register schemas.
    pub write: bool,
    /// May delete records or schemas.
    pub delete: bool,
    /// May set the compatibility level and the mode.
    pub alter_configs: bool,
}
