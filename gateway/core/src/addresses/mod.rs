//! The addresses under which clients see brokers (docs/design/requests.md).
//!
//! Invariant: an address follows from the gateway's own settings and the broker's id alone. So no two nodes share an
//! address, and none moves when a gateway starts or stops.

mod template;
pub mod unbound_ports;
mod view;

use std::fmt;
use std::sync::Arc;

use chronik_service::config::ConfigError;
use chronik_types::id::BrokerId;

pub use template::AddressTemplate;
pub use view::AddressView;

const ONE_NODE: &str = "one-node";

/// How a listener presents the brokers: its entry in `broker-addresses`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AddressForm {
    /// Each broker has a port.
    Ports(Arc<AddressTemplate>),
    /// Each broker has a host name, and all have one port.
    Names(Arc<AddressTemplate>),
    /// One node stands for all brokers. It has the advertised address of the gateway that responds. A listener
    /// without an entry has this form.
    #[default]
    OneNode,
}

/// The host and port that a value of `broker-addresses` gives a broker. Returns `None` if brokers have no addresses of
/// their own.
pub fn broker_address(value: &str, broker_id: i32) -> Result<Option<(String, u16)>, ConfigError> {
    let form = AddressForm::parse(value).map_err(ConfigError::Invalid)?;
    let (AddressForm::Ports(template) | AddressForm::Names(template)) = form else {
        return Ok(None);
    };
    let port = template.port(BrokerId(broker_id));
    let no_port = || ConfigError::Invalid(format!("'{value}' gives this broker no valid port"));
    let port = port.ok_or_else(no_port)?;
    Ok(Some((template.host(BrokerId(broker_id)), port)))
}

impl AddressForm {
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == ONE_NODE {
            return Ok(Self::OneNode);
        }
        let template = Arc::new(AddressTemplate::parse(text)?);
        Ok(match template.has_port_per_broker() {
            true => Self::Ports(template),
            false => Self::Names(template),
        })
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::Ports(_) => "ports",
            Self::Names(_) => "names",
            Self::OneNode => ONE_NODE,
        }
    }

    pub fn template(&self) -> Option<&AddressTemplate> {
        match self {
            Self::Ports(template) | Self::Names(template) => Some(template),
            Self::OneNode => None,
        }
    }
}

impl fmt::Display for AddressForm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ports(template) | Self::Names(template) => template.fmt(f),
            Self::OneNode => f.write_str(ONE_NODE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_gets_an_address_only_from_a_template_with_a_port_for_it() {
        let template = "host:{65000+id}";
        assert_eq!(
            broker_address(template, 1).unwrap(),
            Some(("host".to_owned(), 65001))
        );
        let error = broker_address(template, 1000).unwrap_err();
        assert!(error.to_string().contains("no valid port"), "{error}");
        assert_eq!(broker_address(ONE_NODE, 1).unwrap(), None);
    }
}
