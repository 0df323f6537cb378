//! The table `[oauth]`, and the tables `[provider.NAME]` of further identity providers. They are the same on gateways
//! and controllers.

use std::path::PathBuf;

use chronik_service::settings;

settings! {
    /// An identity provider whose tokens log in, by OAUTHBEARER and on REST ports.
    pub struct OauthConfig {
        /// URL of the provider's public keys. It must be https, except on loopback.
        jwks_url: Option<String> = None;
        /// File with the provider's public keys, in place of `jwks-url`.
        jwks_file: Option<PathBuf> = None;
        /// File with a bearer token that `jwks-url` asks for. It is read again for each request.
        jwks_token_file: Option<PathBuf> = None;
        /// PEM file with the CAs of the provider. Unset: those of the system.
        ca_file: Option<PathBuf> = None;
        /// The value that a token's `iss` must have.
        issuer: String = String::new();
        /// The value that a token's `aud` must have or include.
        audience: String = String::new();
        /// The claim that has the user's name. Dots lead into nested claims, here and in the next two settings.
        subject_claim: String = "sub".to_owned();
        /// The claim that has the name if a token lacks `subject-claim`.
        fallback_subject_claim: Option<String> = None;
        /// The claim that lists the user's groups. Not set: tokens give no groups.
        groups_claim: Option<String> = None;
        /// Put before the names of this provider's users and groups. Not set: `NAME:` in `[provider.NAME]`, and
        /// nothing in `[oauth]`.
        name_prefix: Option<String> = None;
        /// The type that a token must state, such as `at+jwt`: in its header, or in the claim `typ` or `token_use`.
        /// Commas separate several. `*` is any access token, so `id,*` accepts ID tokens too.
        required_type: Option<String> = None;
        /// A scope that the claim `scope` or `scp` must include.
        required_scope: Option<String> = None;
    }
}

impl OauthConfig {
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    pub(crate) fn check_values(&self) -> Result<(), String> {
        if self.issuer.is_empty() || self.audience.is_empty() {
            return Err("tokens need oauth.issuer and oauth.audience".to_owned());
        }
        for (setting, value) in [
            ("subject-claim", Some(&self.subject_claim)),
            (
                "fallback-subject-claim",
                self.fallback_subject_claim.as_ref(),
            ),
            ("groups-claim", self.groups_claim.as_ref()),
            ("required-type", self.required_type.as_ref()),
            ("required-scope", self.required_scope.as_ref()),
        ] {
            if value.is_some_and(|value| value.trim().is_empty()) {
                return Err(format!("oauth.{setting} is empty"));
            }
        }
        if self
            .required_scope
            .as_ref()
            .is_some_and(|scope| scope.contains(' '))
        {
            return Err("oauth.required-scope must be one scope, without spaces".to_owned());
        }
        if (self.name_prefix.as_ref()).is_some_and(|prefix| prefix.ends_with(char::is_alphanumeric))
        {
            return Err("oauth.name-prefix must end with a separator, such as ':'".to_owned());
        }
        if self.jwks_token_file.is_some() && self.jwks_url.is_none() {
            return Err("oauth.jwks-token-file needs oauth.jwks-url".to_owned());
        }
        Ok(())
    }
}
