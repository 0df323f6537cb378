//! Free ports on loopback for servers that cannot choose their own, or must get the same ones after a restart.

use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// Below the range from which the kernel takes ports for outgoing connections.
const FIRST_PORT: u16 = 12_000;
const PORT_COUNT: u16 = 8_000;

/// Ports that stay reserved as long as the sockets live, even while no service listens on them.
pub struct Ports {
    next: u16,
    held: Vec<TcpSocket>,
}

impl Default for Ports {
    fn default() -> Self {
        // Parallel runs start at different ports.
        let next = u16::try_from(std::process::id() % u32::from(PORT_COUNT)).expect("in range");
        Self {
            next,
            held: Vec::new(),
        }
    }
}

impl Ports {
    /// Returns `127.0.0.1:PORT`.
    pub fn pick(&mut self) -> String {
        format!("127.0.0.1:{}", self.pick_block(1))
    }

    /// Reserves `count` consecutive ports of 127.0.0.1, and returns the first.
    pub fn pick_block(&mut self, count: u16) -> u16 {
        for _ in 0..PORT_COUNT {
            let first = FIRST_PORT + self.next;
            let block: Option<Vec<TcpSocket>> = (first..first + count).map(reserve).collect();
            let step = if block.is_some() { count } else { 1 };
            self.next = (self.next + step) % PORT_COUNT;
            if let Some(block) = block {
                self.held.extend(block);
                return first;
            }
        }
        panic!(
            "no {count} free ports in a row between {FIRST_PORT} and {}",
            FIRST_PORT + PORT_COUNT
        );
    }

    /// Reserves the port of a server that has ended, so that no other test takes it before the server is back.
    pub fn keep(&mut self, port: u16) {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_reuseaddr(true).expect("an option that exists");
        // A port on which a process listens needs no reservation.
        if socket
            .bind(SocketAddr::from(([127, 0, 0, 1], port)))
            .is_ok()
        {
            self.held.push(socket);
        }
    }
}

fn reserve(port: u16) -> Option<TcpSocket> {
    let socket = TcpSocket::new_v4().expect("a socket");
    // Bound without SO_REUSEADDR, so that this fails if the port is in use.
    socket.bind(SocketAddr::from(([127, 0, 0, 1], port))).ok()?;
    socket.set_reuseaddr(true).expect("an option that exists");
    Some(socket)
}
