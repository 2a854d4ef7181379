//! One engine with virtual time and no network. The test plays its peers and its JavaScript. Only keys and ids differ from run to run.

use quinn_proto::EcnCodepoint;

use super::raw_peer::Level::{self, *};
use super::raw_peer::{RawPeer, client_tls, server_tls};
use super::wire::*;
use super::*;
use crate::socket::Tap;

pub struct Rig {
    pub engine: Engine,
    pub now: Instant,
    /// The events that JavaScript would have got.
    pub heard: Vec<Heard>,
    pub traffic: BTreeMap<SocketAddr, Traffic>,
    /// The mark on datagrams for the engine.
    pub ecn: Option<EcnCodepoint>,
    /// For the engine as a client.
    pub config: ClientConfig,
    pub client_tls: Arc<rustls::ClientConfig>,
    pub server_tls: Arc<rustls::ServerConfig>,
    peers: u16,
}

/// What the engine has exchanged with one address.
#[derive(Default)]
pub struct Traffic {
    pub received_bytes: usize,
    pub sent_bytes: usize,
    pub undelivered: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// For what `quinn_proto` leaves to chance.
    pub seed: u8,
    pub mtu: u16,
    pub max_segments: usize,
}

impl Rig {
    pub fn new(side: Side) -> Rig {
        Rig::with(side, Setup { seed: 0, mtu: 1_452, max_segments: 64 })
    }

    pub fn with(side: Side, Setup { seed, mtu, max_segments }: Setup) -> Rig {
        let mut engine = if side.is_server() { bind_server() } else { bind() };
        engine.endpoint = Endpoint::new(Arc::new(engine.endpoint.config().clone()), None, true, Some([seed; 32]));
        engine.socket.tap = Some(Tap { sent: Default::default(), max_segments, capacity: usize::MAX });
        engine.max_datagram_bytes = mtu;
        if side.is_server() {
            serve_with_mtu(&mut engine, mtu);
        }
        let mut config = client_config();
        config.transport_config(transport(Side::Client, 30_000, mtu));
        Rig {
            engine,
            now: Instant::now(),
            heard: Vec::new(),
            traffic: BTreeMap::new(),
            ecn: None,
            config,
            client_tls: client_tls(Ok(())),
            server_tls: server_tls(),
            peers: 0,
        }
    }

    /// A client that has sent nothing yet. It has a session ticket if an earlier one got any.
    pub fn client(&mut self, parameters: Parameters) -> RawPeer {
        RawPeer::client(self.next_address(), &self.client_tls, parameters)
    }

    /// A server that the engine begins to connect to; the ids of these connections count from 1. With a token, it answers with a retry.
    pub fn server(&mut self, mut parameters: Parameters, retry_token: Option<&[u8]>) -> RawPeer {
        let address = self.next_address();
        self.engine.connect(self.peers.into(), address, "localhost", self.config.clone(), self.now);
        self.turn();
        let first_id = take_data(&mut &self.traffic[&address].undelivered[0][5..]);
        parameters.extend([(FIRST_ID, first_id.clone()), (FIRST_RESET_TOKEN, RESET_TOKEN.to_vec())]);
        parameters.extend(retry_token.map(|_| (RETRY_ID, parameters[&SOURCE_ID].clone())));
        let mut peer = RawPeer::server(address, &self.server_tls, parameters);
        self.deliver(&mut peer);
        if let Some(token) = retry_token {
            self.feed(address, &peer.retry(&first_id, token));
        }
        peer
    }

    /// A client that has the server's answer, and has yet to finish its handshake.
    pub fn half_connected(&mut self) -> RawPeer {
        let mut peer = self.client(parameters(&[]));
        self.exchange(&mut peer);
        self.deliver(&mut peer);
        peer
    }

    /// A peer that has finished its handshake.
    pub fn connected(&mut self, parameters: Parameters) -> RawPeer {
        let is_serving = self.engine.max_connections > 0;
        let mut peer = if is_serving { self.client(parameters) } else { self.server(parameters, None) };
        self.settle(&mut peer);
        if !is_serving {
            self.send(&mut peer, Data, &ints(&[HANDSHAKE_DONE]));
        }
        peer
    }

    fn next_address(&mut self) -> SocketAddr {
        self.peers += 1;
        ([192, 0, 2, 1], self.peers).into()
    }

    /// Hands the engine a datagram. All that come before its next turn are one batch.
    pub fn feed(&mut self, remote: SocketAddr, datagram: &[u8]) {
        self.traffic.entry(remote).or_default().received_bytes += datagram.len();
        self.engine.on_datagram(Origin { remote, local_ip: None, ecn: self.ecn }, datagram.into(), self.now);
    }

    pub fn send(&mut self, peer: &mut RawPeer, level: Level, frames: &[u8]) {
        self.feed(peer.address, &peer.packet(level, frames));
        self.turn();
    }

    /// Lets a peer read what was sent to it.
    pub fn deliver(&mut self, peer: &mut RawPeer) {
        for datagram in self.traffic.entry(peer.address).or_default().undelivered.drain(..) {
            peer.receive(&datagram);
        }
    }

    /// An honest round trip.
    pub fn exchange(&mut self, peer: &mut RawPeer) {
        self.wait(Duration::from_millis(1));
        self.deliver(peer);
        for level in [Initial, Handshake, Data] {
            let frames = peer.due(level);
            if !frames.is_empty() {
                self.send(peer, level, &frames);
            }
        }
    }

    /// A round trip with another engine. Each sees the other at `OTHER_RIG`.
    pub fn talk_to(&mut self, other: &mut Rig, delay: Duration) {
        let carry = |from: &mut Rig, to: &mut Rig| {
            from.wait(delay);
            for datagram in from.traffic.entry(OTHER_RIG).or_default().undelivered.drain(..) {
                to.feed(OTHER_RIG, &datagram);
            }
        };
        carry(self, other);
        carry(other, self);
    }

    /// Enough round trips for a handshake and what follows it.
    pub fn settle(&mut self, peer: &mut RawPeer) {
        (0..10).for_each(|_| self.exchange(peer));
    }

    /// Lets time pass, with a timer that counts whole milliseconds like the real one.
    pub fn wait(&mut self, duration: Duration) {
        let until = self.now + duration;
        self.turn();
        for _ in 0..MAX_TURNS {
            self.now = self.engine.next_deadline().unwrap_or(until).max(self.now + Duration::from_millis(1)).min(until);
            self.turn();
            if self.now == until {
                return;
            }
        }
        panic!("a timer spins");
    }

    /// A turn of the event loop, as in `lib.rs`.
    pub fn turn(&mut self) {
        self.engine.expire(self.now);
        self.engine.flush(self.now);
        while self.engine.has_events() {
            if self.engine.can_read_on() {
                self.engine.read_on(self.now);
            }
            self.heard.extend(take_event(&mut self.engine));
        }
        // JavaScript asks until nothing is left.
        assert_eq!(take_event(&mut self.engine), None);
        for (address, datagram) in self.engine.socket.tap.as_ref().expect("a tap").sent.take() {
            let traffic = self.traffic.entry(address).or_default();
            traffic.sent_bytes += datagram.len();
            traffic.undelivered.push(datagram);
        }
    }

    /// The latest event of a kind.
    pub fn last(&self, kind: Kind) -> Option<&Heard> {
        self.heard.iter().rfind(|heard| heard.0 == kind as u32)
    }

    /// The reason for the latest end of a connection.
    pub fn ending(&self) -> Option<&str> {
        self.last(Kind::Closed).map(|heard| str::from_utf8(&heard.2[9..]).expect("text"))
    }

    #[track_caller]
    pub fn assert_empty(&self) {
        let Engine { connections, handles, lanes, deadlines, endpoint, accepted, handshakes, .. } = &self.engine;
        let counts = [
            connections.iter().flatten().count(),
            handles.len(),
            lanes.len(),
            deadlines.len(),
            endpoint.open_connections(),
            *accepted,
            handshakes.total + handshakes.total_waiting,
        ];
        assert_eq!(counts, [0; 7], "something is left behind");
    }
}

const MAX_TURNS: usize = 500;
/// An address that peers forge: nothing that is sent there reaches them.
pub const VICTIM: SocketAddr = SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::new(203, 0, 113, 1), 9));
pub const OTHER_RIG: SocketAddr = SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::new(198, 51, 100, 1), 9));
pub const BROKEN: &str = "internal error of the QUIC engine";
