//! Ports for servers that a test stops.
//!
//! Invariant: while the server is down, its port refuses connections, and the kernel gives it to no other test.

use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// A free port on loopback, on which one server at a time may listen. It is released when this is dropped.
pub struct HeldPort {
    pub address: SocketAddr,
    _socket: TcpSocket,
}

impl HeldPort {
    pub fn bind() -> HeldPort {
        let socket = TcpSocket::new_v4().unwrap();
        // Listeners set this too. Linux lets such sockets share a port, if only one of them listens.
        socket.set_reuseaddr(true).unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        HeldPort {
            address: socket.local_addr().unwrap(),
            _socket: socket,
        }
    }
}
