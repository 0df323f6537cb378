//! What the gateway reports to the controllers about its broker addresses, for lists, `doctor` and `cluster health`.
//!
//! Invariant: the report is only shown. No address depends on it.

use chronik_proto::v1;

use crate::config::Config;
use crate::listener::UnboundPorts;

/// Owned by the gateway's session, which sends a report with its registration and with each heartbeat.
pub struct Reporter {
    listeners: Vec<v1::ListenerAddresses>,
    unbound_ports: UnboundPorts,
}

impl Reporter {
    pub fn new(config: &Config, unbound_ports: UnboundPorts) -> Self {
        let forms = config.address_forms().expect("the settings were validated");
        let listeners = forms
            .into_iter()
            .map(|(listener, form)| v1::ListenerAddresses {
                listener,
                form: form.name().to_owned(),
                value: form.to_string(),
                unbound_ports: Vec::new(),
            });
        Self {
            listeners: listeners.collect(),
            unbound_ports,
        }
    }

    pub fn report(&self) -> v1::AddressReport {
        let mut listeners = self.listeners.clone();
        for (name, broker_id, cause) in self.unbound_ports.list() {
            if let Some(listener) = listeners.iter_mut().find(|one| one.listener == name) {
                listener.unbound_ports.push(v1::UnboundPort {
                    broker_id: broker_id.0,
                    cause,
                });
            }
        }
        v1::AddressReport { listeners }
    }
}
