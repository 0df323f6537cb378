//! The table `[sso]` of a gateway. Controllers run the login itself.

use chronik_service::settings;

settings! {
    /// Single sign-on for the console, through the identity provider of `[oauth]`.
    pub struct SsoConfig {
        /// The same as the controllers' `sso.client-id`. Not set: this gateway accepts no such sessions.
        client_id: Option<String> = None;
    }
}
