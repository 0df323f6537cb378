//! Whether clients are let in: the age of the cluster image, denied users, and the record of each login.
//!
//! Invariant: the age of an image from disk is unknown, so it exceeds any limit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_client::ClusterView;
use chronik_security::audit::{Event, Outcome};
use chronik_security::principal::Principal;
use chronik_security::user::check_source;
use chronik_telemetry::log_limit::LogLimit;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::config::SecurityConfig;
use crate::services::{Origin, Services};

/// How often the age is updated while there is no contact.
const AGE_INTERVAL: Duration = Duration::from_millis(250);

pub struct Admission {
    /// Whether the image is within `security.image-max-age-ms`.
    is_fresh: watch::Sender<bool>,
    failure_log: LogLimit,
    /// For connections that a limit or a revocation ends.
    pub end_log: LogLimit,
}

/// A login whose outcome is to be recorded.
pub struct Attempt<'a> {
    pub services: &'a Services,
    pub origin: &'a Origin,
    /// A SASL mechanism, `certificate` or `none`.
    pub mechanism: &'static str,
}

impl Admission {
    pub fn new(config: &SecurityConfig) -> Self {
        Self {
            is_fresh: watch::Sender::new(config.image_max_age_ms == 0),
            failure_log: LogLimit::default(),
            end_log: LogLimit::default(),
        }
    }

    pub fn is_fresh(&self) -> bool {
        *self.is_fresh.borrow()
    }

    pub async fn until_fresh(&self, wanted: bool) {
        // Cannot fail: `self` keeps the sender alive.
        let _ = self.is_fresh.subscribe().wait_for(|is| *is == wanted).await;
    }
}

/// Measures the time without contact to the controllers. Runs until dropped.
pub async fn follow_contact(services: Arc<Services>, mut view: watch::Receiver<ClusterView>) {
    let age_max = Duration::from_millis(services.config.security.image_max_age_ms);
    let (mut lost_at, mut had_contact) = (None::<Instant>, false);
    loop {
        // A controller that is cut off from the others still serves its image, but accepts no heartbeat.
        let is_absent = services.presence.is_absent();
        let has_contact = view.borrow_and_update().connected && !is_absent;
        had_contact |= has_contact;
        lost_at = (!has_contact).then(|| lost_at.unwrap_or_else(Instant::now));
        let age = lost_at.map_or(Duration::ZERO, |at| at.elapsed());
        services.metrics.listeners.image_age.set(age.as_secs_f64());
        let is_fresh = age_max.is_zero() || had_contact && age < age_max;
        if is_fresh != services.admission.is_fresh() {
            services.admission.is_fresh.send_replace(is_fresh);
            if is_fresh {
                info!("the cluster image is up to date; serving clients");
            } else {
                warn!(
                    "no contact to a controller for security.image-max-age-ms; closing all client connections"
                );
            }
        }
        tokio::select! {
            Ok(()) = view.changed() => {}
            () = services.presence.until_absent(!is_absent) => {}
            () = sleep(AGE_INTERVAL), if !has_contact => {}
        }
    }
}

/// Completes when the user of the client's name no longer allows the way in which the client has logged in.
pub async fn until_source_refused(services: &Services, principal: &Principal) {
    let mut users = services.cache.subscribe_to_users();
    while check_source(&services.cache.load().image.resource_configs, principal).is_ok() {
        // Cannot fail: `services` keeps the sender alive.
        let _ = users.changed().await;
    }
}

impl Attempt<'_> {
    /// For a client that has proved its name. The error is the reason for the refusal, which the client may see.
    pub fn admit(&self, principal: &Principal, is_renewal: bool) -> Result<(), String> {
        if self.services.config.security.denies(principal) {
            self.refuse(Some(principal), "the user is in security.denied-users");
            return Err("the user is denied on this gateway".to_owned());
        }
        check_source(
            &self.services.cache.load().image.resource_configs,
            principal,
        )
        .inspect_err(|why| self.refuse(Some(principal), why))?;
        let suffix = if is_renewal {
            ": re-authentication"
        } else {
            ""
        };
        self.record(
            principal.as_str(),
            Outcome::Allowed,
            &[self.mechanism, suffix].concat(),
        );
        Ok(())
    }

    pub fn refuse(&self, principal: Option<&Principal>, reason: &str) {
        let (principal, mechanism) = (principal.map_or("", Principal::as_str), self.mechanism);
        self.record(
            principal,
            Outcome::Denied,
            &format!("{mechanism}: {reason}"),
        );
        if let Some(left_out) = self.services.admission.failure_log.admit(Instant::now()) {
            let (client, listener) = (&*self.origin.client_host, self.origin.listener_name());
            warn!(
                client,
                listener, mechanism, principal, reason, left_out, "a login failed"
            );
        }
    }

    fn record(&self, principal: &str, outcome: Outcome, reason: &str) {
        let listener = self.origin.listener_name();
        self.services.metrics.listeners.count_login(
            listener,
            self.mechanism,
            outcome == Outcome::Allowed,
        );
        let event = Event {
            principal,
            host: &self.origin.client_host,
            listener,
            action: "login",
            outcome,
            reason,
            ..Event::default()
        };
        if outcome == Outcome::Allowed {
            self.services.audit.record(&event);
        } else {
            self.services.audit.record_refusal(&event);
        }
    }
}
