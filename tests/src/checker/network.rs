//! The network between the services under test. Every gRPC connection goes through a relay in this process, which can
//! cut, reset, delay or narrow each direction between two services. It needs no privileges: the kernel's socket table
//! shows which process opened a connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::socket_table::socket_inode;
use crate::wait::within;

/// Bytes per read, and the number of chunks that may wait per direction of a connection.
const CHUNK_SIZE: usize = 64 * 1024;
const CHUNKS_MAX: usize = 32;
/// Time limit for finding the owner of a connection. A process may connect before it is listed as an owner.
const OWNER_WITHIN: Duration = Duration::from_secs(1);
/// With more at a time, all searches on a busy machine outlast the callers' timeouts, which causes new ones.
const SEARCHES_MAX: usize = 4;

/// What happens to bytes from one service to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Nothing arrives until the cut is over; then everything that was sent arrives. New connections are accepted, but
    /// silent.
    Cut,
    /// Connections are reset, new ones as soon as they are opened.
    Reset,
    /// Everything arrives this much later.
    Delay(Duration),
    /// So many bytes per second pass, over all connections between the two services together.
    Narrow(u64),
}

/// An effect on one direction. `*` matches every service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub from: String,
    pub to: String,
    pub effect: Effect,
}

impl Rule {
    fn is_about(&self, from: &str, to: &str) -> bool {
        let one = |pattern: &str, name: &str| pattern == "*" || pattern == name;
        one(&self.from, from) && one(&self.to, to)
    }
}

/// Active rules, by fault.
type Rules = Arc<BTreeMap<usize, Vec<Rule>>>;

fn effects<'a>(rules: &'a Rules, from: &'a str, to: &'a str) -> impl Iterator<Item = Effect> + 'a {
    let all = rules.values().flatten();
    all.filter(move |rule| rule.is_about(from, to))
        .map(|rule| rule.effect)
}

fn is_cut(rules: &Rules, from: &str, to: &str) -> bool {
    effects(rules, from, to).any(|effect| effect == Effect::Cut)
}

fn is_reset(rules: &Rules, a: &str, b: &str) -> bool {
    effects(rules, a, b)
        .chain(effects(rules, b, a))
        .any(|effect| effect == Effect::Reset)
}

fn delay(rules: &Rules, from: &str, to: &str) -> Duration {
    effects(rules, from, to)
        .filter_map(|effect| match effect {
            Effect::Delay(delay) => Some(delay),
            Effect::Cut | Effect::Reset | Effect::Narrow(_) => None,
        })
        .sum()
}

fn bytes_per_second(rules: &Rules, from: &str, to: &str) -> Option<u64> {
    effects(rules, from, to)
        .filter_map(|effect| match effect {
            Effect::Narrow(bytes_per_second) => Some(bytes_per_second),
            Effect::Cut | Effect::Reset | Effect::Delay(_) => None,
        })
        .min()
}

/// Until when each narrow link is busy, by the services at its start and its end.
type Busy = Arc<Mutex<BTreeMap<(String, String), Instant>>>;

/// Where the relay of each service connects to.
type Targets = BTreeMap<String, SocketAddr>;

/// Names of services by process id.
pub type ServiceNamesByPid = Arc<Mutex<BTreeMap<u32, String>>>;

/// The relays of a cluster. They stop when this is dropped.
///
/// The bytes of one direction of a connection arrive in order or not at all, and only a limited number waits behind a
/// cut. Packet loss and reordering are not simulated, since TCP hides them. When a service dies, its connections close
/// at once, as with a real network, unless they are cut.
pub struct Network {
    runtime: tokio::runtime::Runtime,
    rules: watch::Sender<Rules>,
    targets: watch::Sender<Targets>,
    owners: ServiceNamesByPid,
    busy: Busy,
}

impl Network {
    pub fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(SEARCHES_MAX)
            .thread_name("relay")
            .enable_all()
            .build()
            .expect("a runtime without options starts");
        Self {
            runtime,
            rules: watch::Sender::new(Rules::default()),
            targets: watch::Sender::default(),
            owners: ServiceNamesByPid::default(),
            busy: Busy::default(),
        }
    }

    pub fn owners(&self) -> &ServiceNamesByPid {
        &self.owners
    }

    /// Relays connections to `listener` to the service `name` at `target`.
    pub fn relay(&self, name: &str, listener: std::net::TcpListener, target: SocketAddr) {
        listener
            .set_nonblocking(true)
            .expect("a listener can be made non-blocking");
        let _inside = self.runtime.enter();
        let listener = TcpListener::from_std(listener).expect("a non-blocking listener");
        self.point(name, target);
        let relay = Relay {
            name: name.to_owned(),
            targets: self.targets.subscribe(),
            rules: self.rules.subscribe(),
            owners: self.owners.clone(),
            busy: self.busy.clone(),
        };
        self.runtime.spawn(relay.accept(listener));
    }

    /// Runs a task beside the relays, until they stop.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// New connections to the service `name` of each network reach that of the other. Open connections stay.
    pub fn swap_targets(&self, other: &Self, name: &str) {
        let [ours, theirs] = [self, other].map(|network| network.targets.borrow()[name]);
        self.point(name, theirs);
        other.point(name, ours);
    }

    fn point(&self, name: &str, target: SocketAddr) {
        self.targets.send_modify(|targets| {
            targets.insert(name.to_owned(), target);
        });
    }

    /// Activates the rules of a fault.
    pub fn impose(&self, fault: usize, rules: Vec<Rule>) {
        self.change(|all| {
            all.insert(fault, rules);
        });
    }

    /// Removes the rules of a fault.
    pub fn lift(&self, fault: usize) {
        self.change(|all| {
            all.remove(&fault);
        });
    }

    pub fn heal(&self) {
        self.change(BTreeMap::clear);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<usize, Vec<Rule>>)) {
        self.rules.send_modify(|rules| change(Arc::make_mut(rules)));
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::new()
    }
}

#[derive(Clone)]
struct Relay {
    name: String,
    targets: watch::Receiver<Targets>,
    rules: watch::Receiver<Rules>,
    owners: ServiceNamesByPid,
    busy: Busy,
}

impl Relay {
    async fn accept(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, address)) => {
                    tokio::spawn(self.clone().connection(client, address));
                }
                // For example out of file descriptors, until other connections close.
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }

    async fn connection(mut self, client: TcpStream, address: SocketAddr) {
        // Connect first: most attempts go to services that are down, and need no search for their owner.
        let target = self.targets.borrow()[&self.name];
        let Ok(server) = TcpStream::connect(target).await else {
            return abort(&client);
        };
        let Some(source) = self.source(&client, address).await else {
            eprintln!(
                "relay to {}: a connection from an unknown process",
                self.name
            );
            return abort(&client);
        };
        let reset = |rules: &Rules| is_reset(rules, &source, &self.name);
        if reset(&self.rules.borrow()) {
            return abort(&client);
        }
        // Nagle's algorithm would add delays of its own.
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        // Both ends see a reset as soon as this function returns, as when a process dies.
        abort(&client);
        abort(&server);
        let (client_read, client_write) = client.into_split();
        let (server_read, server_write) = server.into_split();
        let there = self.direction(&source, &self.name);
        let back = self.direction(&self.name, &source);
        tokio::select! {
            () = there.run(client_read, server_write) => {}
            () = back.run(server_read, client_write) => {}
            _ = self.rules.wait_for(reset) => {}
        }
    }

    /// Name of the service that connects from an address. A connection of an unknown process could not be cut, so it is
    /// refused. So is one that its process has closed already.
    async fn source(&self, client: &TcpStream, there: SocketAddr) -> Option<String> {
        let (owners, here) = (self.owners.clone(), client.local_addr().ok()?);
        let socket = client.as_fd().try_clone_to_owned().ok()?;
        let find = move || {
            if has_hung_up(&socket) {
                return Some(None);
            }
            owner_of(socket_inode(there, here)?, &owners).map(Some)
        };
        let search = move || within(OWNER_WITHIN, || find().ok_or(()));
        let found = tokio::task::spawn_blocking(search).await;
        found.ok()?.ok()?
    }

    fn direction(&self, from: &str, to: &str) -> Direction {
        Direction {
            from: from.to_owned(),
            to: to.to_owned(),
            rules: self.rules.clone(),
            busy: self.busy.clone(),
        }
    }
}

fn has_hung_up(socket: &OwnedFd) -> bool {
    let mut wanted = libc::pollfd {
        fd: socket.as_raw_fd(),
        events: libc::POLLRDHUP,
        revents: 0,
    };
    // SAFETY: the pointer is to one valid entry.
    unsafe { libc::poll(&raw mut wanted, 1, 0) > 0 }
}

/// Makes the close of a connection a reset.
fn abort(stream: &TcpStream) {
    let _ = stream.set_zero_linger();
}

/// One direction of a connection.
struct Direction {
    from: String,
    to: String,
    rules: watch::Receiver<Rules>,
    busy: Busy,
}

impl Direction {
    /// Queues bytes on a narrow link, and returns when they are through. `None` if the link is not narrow.
    fn transmit(&self, bytes: usize) -> Option<Instant> {
        let rate = bytes_per_second(&self.rules.borrow(), &self.from, &self.to)?;
        let (mut busy, now) = (self.busy.lock(), Instant::now());
        let until = busy
            .entry((self.from.clone(), self.to.clone()))
            .or_insert(now);
        *until = now.max(*until) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        Some(*until)
    }

    /// Ends when the end of the stream, or an error, has been passed on.
    async fn run(self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
        let read = async {
            let mut buffer = vec![0; CHUNK_SIZE];
            loop {
                // An empty chunk marks the end of the stream, and waits its turn like the others.
                let count = from.read(&mut buffer).await.unwrap_or(0);
                let due = Instant::now() + delay(&self.rules.borrow(), &self.from, &self.to);
                let sent = sender.send((due, buffer[..count].to_vec())).await;
                if count == 0 || sent.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        let mut rules = self.rules.clone();
        let write = async {
            while let Some((due, chunk)) = chunks.recv().await {
                tokio::time::sleep_until(due).await;
                if let Some(through) = self.transmit(chunk.len()) {
                    tokio::time::sleep_until(through).await;
                }
                let open = |rules: &Rules| !is_cut(rules, &self.from, &self.to);
                if rules.wait_for(open).await.is_err() || chunk.is_empty() {
                    return;
                }
                if to.write_all(&chunk).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = read => {}
            () = write => {}
        }
    }
}

/// The service whose process owns the socket.
fn owner_of(inode: u64, owners: &ServiceNamesByPid) -> Option<String> {
    let wanted = format!("socket:[{inode}]");
    let candidates = owners.lock().clone();
    let has_it = |pid: &u32| {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd"));
        files.into_iter().flatten().flatten().any(|file| {
            std::fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == wanted.as_str())
        })
    };
    let (_, name) = candidates.into_iter().find(|(pid, _)| has_it(pid))?;
    Some(name)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    /// A relay named "server" in front of an echo server, and a connection to it from this process, named "client".
    fn echo() -> (Network, std::net::TcpStream) {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = server.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in server.incoming().flatten() {
                std::thread::spawn(move || {
                    let mut reader = stream.try_clone().unwrap();
                    let _ = std::io::copy(&mut reader, &mut &stream);
                });
            }
        });
        let network = Network::new();
        let entry = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = entry.local_addr().unwrap();
        let own = (std::process::id(), "client".to_owned());
        network.owners().lock().extend([own]);
        network.relay("server", entry, target);
        let stream = std::net::TcpStream::connect(address).unwrap();
        (network, stream)
    }

    fn rule(from: &str, to: &str, effect: Effect) -> Vec<Rule> {
        vec![Rule {
            from: from.to_owned(),
            to: to.to_owned(),
            effect,
        }]
    }

    /// Whether a byte comes back within this time.
    fn responds(stream: &mut std::net::TcpStream, within: Duration) -> bool {
        stream.set_read_timeout(Some(within)).unwrap();
        stream.write_all(b"x").unwrap();
        stream.read_exact(&mut [0]).is_ok()
    }

    const LONG: Duration = Duration::from_secs(10);
    const SHORT: Duration = Duration::from_millis(200);

    #[test]
    fn a_cut_of_either_direction_holds_bytes_back_until_it_is_lifted() {
        for (from, to) in [("client", "server"), ("server", "client"), ("*", "server")] {
            let (network, mut stream) = echo();
            assert!(responds(&mut stream, LONG));
            network.impose(1, rule(from, to, Effect::Cut));
            assert!(!responds(&mut stream, SHORT), "{from} to {to}");
            network.lift(1);
            stream.set_read_timeout(Some(LONG)).unwrap();
            stream.read_exact(&mut [0]).unwrap();
            assert!(responds(&mut stream, LONG));
        }
    }

    #[test]
    fn the_owner_of_a_port_with_closed_connections_is_found() {
        let (_network, stream) = echo();
        let address = stream.peer_addr().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
        let connect = |to: SocketAddr| {
            let connecting = async {
                let socket = tokio::net::TcpSocket::new_v4().unwrap();
                socket.set_reuseaddr(true).unwrap();
                socket.bind(*port.as_ref().unwrap()).unwrap();
                socket.connect(to).await.unwrap().into_std().unwrap()
            };
            let stream = runtime.block_on(connecting);
            stream.set_nonblocking(false).unwrap();
            stream
        };
        // The side that closes first leaves a line in the kernel's table for a minute.
        for _ in 0..8 {
            let other = TcpListener::bind("127.0.0.1:0").unwrap();
            let closed = connect(other.local_addr().unwrap());
            let (mut accepted, _) = other.accept().unwrap();
            drop(closed);
            assert_eq!(accepted.read(&mut [0]).unwrap(), 0);
        }
        assert!(responds(&mut connect(address), LONG));
    }

    #[test]
    fn a_rule_for_other_services_changes_nothing() {
        let (network, mut stream) = echo();
        network.impose(1, rule("client", "another", Effect::Cut));
        network.impose(2, rule("another", "server", Effect::Reset));
        assert!(responds(&mut stream, LONG));
    }

    #[test]
    fn a_reset_closes_and_refuses_connections() {
        let (network, mut stream) = echo();
        assert!(responds(&mut stream, LONG));
        let address = stream.peer_addr().unwrap();
        network.impose(1, rule("server", "client", Effect::Reset));
        stream.set_read_timeout(Some(LONG)).unwrap();
        assert!(!matches!(stream.read(&mut [0]), Ok(1..)));
        let mut again = std::net::TcpStream::connect(address).unwrap();
        again.set_read_timeout(Some(LONG)).unwrap();
        assert!(!matches!(again.read(&mut [0]), Ok(1..)));
        network.heal();
        assert!(responds(
            &mut std::net::TcpStream::connect(address).unwrap(),
            LONG
        ));
    }

    #[test]
    fn all_connections_of_a_narrow_link_share_its_rate() {
        let (network, first) = echo();
        let second = std::net::TcpStream::connect(first.peer_addr().unwrap()).unwrap();
        network.impose(1, rule("client", "server", Effect::Narrow(100_000)));
        let (began, mut bytes) = (std::time::Instant::now(), vec![0; 20_000]);
        for mut stream in [&first, &second] {
            stream.write_all(&bytes).unwrap();
        }
        for mut stream in [&first, &second] {
            stream.set_read_timeout(Some(LONG)).unwrap();
            stream.read_exact(&mut bytes).unwrap();
        }
        assert!(began.elapsed() >= Duration::from_millis(399));
    }

    #[test]
    fn a_delay_holds_bytes_back() {
        let (network, mut stream) = echo();
        assert!(responds(&mut stream, LONG));
        network.impose(1, rule("client", "server", Effect::Delay(SHORT)));
        let began = std::time::Instant::now();
        assert!(responds(&mut stream, LONG));
        assert!(began.elapsed() >= SHORT);
    }
}
