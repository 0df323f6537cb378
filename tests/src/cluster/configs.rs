//! Changes to the configuration files of a running cluster. They last until the next `launch`.

use super::{Cluster, START_DEADLINE};

const BROKER_ADDRESSES: &str = "\nbroker-addresses = [";

impl Cluster {
    /// Changes the text of a service's file. The service reads it at its next start.
    pub fn edit_config(&self, name: &str, edit: impl FnOnce(String) -> String) {
        let file = &self.service(name).config;
        let before = std::fs::read_to_string(file).expect("`chronik dev` has written it");
        let after = edit(before.clone());
        assert_ne!(after, before, "the edit changes nothing for {name}");
        std::fs::write(file, after).expect("the folder is writable");
    }

    /// Adds a listener on a free port to a gateway's file, with these lines in its table. Returns its address.
    ///
    /// It has the form of the gateway's own listener: `ports`, or no entry if the cluster has several gateways.
    pub fn add_listener(&mut self, gateway: &str, listener: &str, settings: &str) -> String {
        let text = std::fs::read_to_string(&self.service(gateway).config)
            .expect("`chronik dev` has written it");
        if !text.contains(BROKER_ADDRESSES) {
            return self.add_one_port_listener(gateway, listener, settings);
        }
        let base = self.ports.pick_block(self.options.brokers + 1);
        let address = format!("127.0.0.1:{base}");
        self.add_listener_at(gateway, listener, &address, settings);
        self.add_broker_addresses(gateway, &format!("{listener}://127.0.0.1:{{{base}+id}}"));
        address
    }

    /// Like `add_listener`, with one port for all brokers and no entry in `broker-addresses`.
    pub fn add_one_port_listener(
        &mut self,
        gateway: &str,
        listener: &str,
        settings: &str,
    ) -> String {
        let address = self.ports.pick();
        self.add_listener_at(gateway, listener, &address, settings);
        address
    }

    /// Adds an entry to `broker-addresses` of the only gateway.
    fn add_broker_addresses(&self, gateway: &str, entry: &str) {
        self.edit_config(gateway, |text| {
            text.replace(
                BROKER_ADDRESSES,
                &format!("{BROKER_ADDRESSES}\"{entry}\", "),
            )
        });
    }

    fn add_listener_at(&self, gateway: &str, listener: &str, address: &str, settings: &str) {
        self.edit_config(gateway, |text| {
            let list = "\nlisteners = [";
            let text = text.replace(list, &format!("{list}\"{listener}://{address}\", "));
            format!("{text}\n[listener.{listener}]\n{settings}\n")
        });
    }

    /// Stops a service with SIGTERM, starts it, and waits until it is ready.
    pub fn restart(&mut self, name: &str) {
        self.stop_service(name);
        self.start_service(name);
        self.wait_until_ready(name, START_DEADLINE);
    }

    pub fn restart_with_config(&mut self, name: &str, edit: impl FnOnce(String) -> String) {
        self.edit_config(name, edit);
        self.restart(name);
    }
}
