//! The load balancer in front of a fleet's gateways. No fault of the network affects it.
//!
//! While no gateway listens, a client's connection stays silent. Clients do not retry one that is closed before the
//! first response, because they take that for a mistake in their settings.

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{interval, timeout};

const BUFFER_BYTES: usize = 64 * 1024;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than clients wait for a response.
const CONNECT_DEADLINE: Duration = Duration::from_secs(120);

/// Listens at once. The returned task gives the connections to the ports `targets` in turn.
pub(super) fn listen(port: u16, mut targets: Vec<u16>) -> impl Future<Output = ()> + Send {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = listener.expect("a port that is kept free");
    listener
        .set_nonblocking(true)
        .expect("a listener can be made non-blocking");
    async move {
        let listener = TcpListener::from_std(listener).expect("a non-blocking listener");
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    targets.rotate_left(1);
                    tokio::spawn(forward(client, targets.clone()));
                }
                // For example out of file descriptors, until other connections close.
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }
}

async fn forward(mut client: TcpStream, targets: Vec<u16>) {
    let Ok(mut server) = timeout(CONNECT_DEADLINE, connect_to_any(targets)).await else {
        return;
    };
    // Nagle's algorithm would add delays of its own.
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let copy = copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER_BYTES, BUFFER_BYTES);
    if copy.await.is_err() {
        // Passes the reset on.
        let _ = (client.set_zero_linger(), server.set_zero_linger());
    }
}

async fn connect_to_any(targets: Vec<u16>) -> TcpStream {
    let mut attempts = interval(RETRY_INTERVAL);
    loop {
        attempts.tick().await;
        for &port in &targets {
            if let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await {
                return server;
            }
        }
    }
}
