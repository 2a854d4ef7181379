//! All QUIC connections of one UDP socket. `quinn_proto` knows the protocol; this file connects it with the socket, the clock and JavaScript's events.
//!
//! Nothing here waits or runs by itself. `receive` is called when the socket is readable, `expire` when the time of `next_deadline` has come, and `flush`
//! after anything else: it sends what is due and collects events.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use quinn_proto::congestion::CubicConfig;
use quinn_proto::{
    AckFrequencyConfig, ClientConfig, Connection, ConnectionError, ConnectionHandle, DatagramEvent, Dir, Endpoint, EndpointConfig,
    EndpointEvent, Event, Incoming, MtuDiscoveryConfig, ReadError, ServerConfig, Side, StreamEvent, StreamId, TransportConfig, VarInt,
    WriteError,
};
use ring::{digest, hkdf, hmac};
use rustls::pki_types::CertificateDer;

use crate::address_tokens;
use crate::connection_ids::ServerIds;
use crate::event_loop::RawSocket;
use crate::events::{Events, Kind};
use crate::siblings::Siblings;
use crate::socket::{Origin, Sharing, Socket};
use crate::windows::{self, Budget, Windows};

pub struct Engine {
    pub events: Events,
    socket: Socket,
    /// Who shares the port.
    siblings: Option<Siblings>,
    endpoint: Endpoint,
    /// Signs what a client has to show after a retry. Others with the same secret accept it too.
    token_key: Option<Arc<hkdf::Prk>>,
    /// By the handle that `endpoint` gave.
    connections: Vec<Option<Conn>>,
    handles: HashMap<u32, usize>,
    lanes: HashMap<u32, Lane>,
    deadlines: BTreeSet<(Instant, usize)>,
    /// Connections that may have something to send or to tell.
    changed: Vec<usize>,
    /// Lanes with more input than was read at once.
    unread: VecDeque<u32>,
    input: Budget,
    output: Budget,
    next_id: u32,
    max_connections: usize,
    /// Peers are told this limit, and larger datagrams are dropped. The work for a datagram full of tiny frames grows with the square of its size.
    max_datagram_bytes: u16,
    accepted: usize,
    handshakes: Handshakes,
    transmit: Vec<u8>,
}

struct Conn {
    id: u32,
    inner: Connection,
    lanes: HashMap<StreamId, u32>,
    /// Only for a client without a certificate.
    windows: Option<Windows>,
    deadline: Option<Instant>,
    /// A peer that has not finished the handshake by then is dropped.
    handshake_until: Option<Instant>,
    /// Where the handshake took place. The peer may claim to have moved as soon as that ends, and has not proved the new address then.
    first_address: SocketAddr,
    /// A token or the handshake has shown that the peer receives what is sent there.
    is_address_proven: bool,
    closed_port: Option<ClosedPort>,
    /// Frames of lanes that were sent until now.
    sent_frames: u64,
    /// When the peer is asked for an acknowledgment, unless more is sent before.
    tail_probe: Option<Instant>,
    /// Counts the calls of `find_abuse`.
    checks: u8,
    /// It counts in `accepted`.
    has_place: bool,
    is_changed: bool,
    is_peer_told: bool,
    is_end_told: bool,
    /// Code and reason of a close that waits for the end of the handshake: before it, QUIC hides them from the peer (RFC 9000, 10.2.3).
    closing: Option<(u32, Bytes)>,
}

struct Lane {
    handle: usize,
    stream: StreamId,
    /// Nothing is read, so that the peer has to wait.
    is_paused: bool,
    /// It waits in `unread`.
    has_unread: bool,
    /// What did not fit into the stream's buffer. While there is anything, the lane is full.
    waiting: VecDeque<Bytes>,
    /// What was written before the handshake was complete. The peer may reject it, and then it is sent again.
    early: Option<Vec<Bytes>>,
}

/// How many clients have not finished their handshakes.
#[derive(Default)]
struct Handshakes {
    total: usize,
    by_network: HashMap<IpAddr, usize>,
    /// When the latest ones failed at their first datagram. They take no memory, but each has cost a key exchange.
    failed_at: VecDeque<Instant>,
}

impl Handshakes {
    /// Whether so many are under way, or have failed within a second, that further clients must prove their address.
    fn are_many(&self, now: Instant) -> bool {
        let many_failed = self.failed_at.len() == UNCHECKED_HANDSHAKES && now < self.failed_at[0] + Duration::from_secs(1);
        many_failed || self.total >= UNCHECKED_HANDSHAKES
    }

    fn failed(&mut self, now: Instant) {
        if self.failed_at.len() == UNCHECKED_HANDSHAKES {
            self.failed_at.pop_front();
        }
        self.failed_at.push_back(now);
    }

    fn from(&self, network: IpAddr) -> usize {
        self.by_network.get(&network).copied().unwrap_or(0)
    }

    fn begun(&mut self, network: IpAddr) {
        self.total += 1;
        *self.by_network.entry(network).or_default() += 1;
    }

    fn ended(&mut self, network: IpAddr) {
        self.total -= 1;
        if let Entry::Occupied(mut count) = self.by_network.entry(network) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// The peer's machine says that nobody listens on its port any more. Anybody can forge that, so the peer is asked.
struct ClosedPort {
    reports: u32,
    /// Datagrams received from the peer when it was asked.
    received: u64,
    /// If nothing has come by then, the connection is lost.
    until: Instant,
}

impl Conn {
    /// Why the peer costs too much memory, if it does: windows limit only the bytes of lanes.
    fn find_abuse(&mut self) -> Option<&'static str> {
        // JavaScript limits lanes, unless it has not heard of the client yet or has refused it.
        let is_unwatched = self.inner.is_handshaking() && (!self.is_peer_told || self.is_end_told);
        if is_unwatched && self.inner.streams().remote_open_streams(Dir::Bi) > MAX_EARLY_LANES {
            return Some("the peer has opened too many lanes during the handshake");
        }
        // The rest takes longer to count, so it is checked every 256th time.
        self.checks = self.checks.wrapping_add(1);
        if self.checks != 0 {
            return None;
        }
        let (packets, pieces) = self.inner.unacked();
        if packets > MAX_UNACKED_PACKETS || pieces > MAX_UNACKED_PIECES {
            return Some(FAR_BEHIND);
        }
        (self.inner.stats().frame_rx.retire_connection_id > MAX_RETIRED_IDS).then_some(MANY_IDS)
    }

    /// When the last datagram of a message is lost, nothing after it tells the peer, and `quinn_proto` finds out after two round trips. A ping shortly after
    /// the message saves one of them. Where round trips are short, an acknowledgment is there before.
    fn probe_tail(&mut self, now: Instant) {
        if self.inner.rtt() < TAIL_PROBE_DELAY * 2 {
            return;
        }
        let sent = self.inner.stats().frame_tx.stream;
        if std::mem::replace(&mut self.sent_frames, sent) != sent {
            self.tail_probe = Some(now + TAIL_PROBE_DELAY);
        }
    }
}

impl Engine {
    /// With a `secret`, a peer of an earlier process with the same secret and port learns at once that its connection is gone (RFC 9000, 10.3). Those that share a
    /// port need the same one, so that each can tell this to the peers of another that has ended.
    pub fn bind(address: SocketAddr, is_shared: bool, secret: Option<&[u8]>) -> io::Result<Engine> {
        let sharing = match (is_shared, secret) {
            (true, _) => Sharing::Always,
            (false, Some(_)) => Sharing::Later,
            (false, None) => Sharing::Never,
        };
        let socket = Socket::bind(address, sharing)?;
        let siblings = match sharing {
            Sharing::Always => Some(Siblings::join(socket.local_address()?.port())?),
            // Without a loopback interface a server works as well, but alone.
            Sharing::Later if cfg!(target_os = "linux") => Siblings::join(socket.local_address()?.port()).ok(),
            _ => None,
        };
        let number = siblings.as_ref().map_or(0, |siblings| siblings.number);
        let mut config = EndpointConfig::default();
        if let Some(secret) = secret {
            let seed = digest::digest(&digest::SHA256, &[b"rpcnet stateless reset", secret].concat());
            let key = hmac::Key::new(hmac::HMAC_SHA256, seed.as_ref());
            config.reset_key(Arc::new(key.clone()));
            config.cid_generator(move || Box::new(ServerIds { number, key: key.clone() }));
        }
        let is_public_server = secret.is_some() && !address.ip().is_loopback();
        let max_datagram_bytes = if is_public_server { ETHERNET_DATAGRAM_BYTES } else { LOOPBACK_DATAGRAM_BYTES };
        config.max_udp_payload_size(max_datagram_bytes).expect("a valid size");
        // Leaves the second bit of a datagram to tell QUIC from everything else.
        config.grease_quic_bit(false);
        Ok(Engine {
            events: Events::default(),
            socket,
            siblings,
            endpoint: Endpoint::new(Arc::new(config), None, true, None),
            token_key: secret.map(|secret| Arc::new(hkdf::Salt::new(hkdf::HKDF_SHA256, b"rpcnet retry token").extract(secret))),
            connections: Vec::new(),
            handles: HashMap::new(),
            lanes: HashMap::new(),
            deadlines: BTreeSet::new(),
            changed: Vec::new(),
            unread: VecDeque::new(),
            input: Budget::default(),
            output: Budget::default(),
            next_id: ENGINE_IDS,
            max_connections: 0,
            max_datagram_bytes,
            accepted: 0,
            handshakes: Handshakes::default(),
            transmit: Vec::with_capacity(MAX_SEND_BYTES),
        })
    }

    pub fn socket(&self) -> &Socket {
        &self.socket
    }

    /// The sockets whose readiness calls for `receive`.
    pub fn raw_sockets(&self) -> Vec<RawSocket> {
        let siblings = self.siblings.iter().map(|siblings| siblings.socket.raw());
        std::iter::once(self.socket.raw()).chain(siblings).collect()
    }

    /// Accepts connections from now on, with this identity.
    pub fn serve(&mut self, mut config: ServerConfig, max_connections: usize, max_buffered_bytes: usize) {
        if let Some(key) = &self.token_key {
            config.token_key(Arc::<hkdf::Prk>::clone(key));
        }
        config.validation_token_config(address_tokens::config());
        self.endpoint.set_server_config(Some(Arc::new(config)));
        self.max_connections = max_connections;
        self.input.limit = max_buffered_bytes / 2;
        self.output.limit = max_buffered_bytes / 2;
    }

    /// Has the others that share the port accept new connections from now on, and lets others share it.
    pub fn hand_over(&mut self) {
        if let Some(siblings) = &mut self.siblings {
            siblings.hand_over();
            self.socket.share();
        }
    }

    pub fn connect(&mut self, id: u32, remote: SocketAddr, server_name: &str, config: ClientConfig, now: Instant) {
        match self.endpoint.connect(now, config, remote, server_name) {
            Ok((handle, inner)) => {
                if inner.has_0rtt() {
                    self.events.push(Kind::Early, id, Bytes::new());
                }
                self.insert(handle, id, inner, None);
            }
            Err(error) => self.events.push(Kind::Closed, id, end(By::Network, 0, error.to_string().as_bytes())),
        }
    }

    /// Returns false when the peer allows no more lanes.
    pub fn open_lane(&mut self, connection: u32, lane: u32) -> bool {
        let Some(&handle) = self.handles.get(&connection) else { return false };
        let Some(stream) = self.connection(handle).inner.streams().open(Dir::Bi) else { return false };
        self.add_lane(handle, lane, stream);
        true
    }

    /// Copies the bytes. Returns false when the lane is full; `Drained` tells when it has room again.
    pub fn write(&mut self, lane: u32, bytes: &[u8]) -> bool {
        let Some(entry) = self.lanes.get_mut(&lane) else { return true };
        let handle = entry.handle;
        let conn = self.connections[handle].as_ref().expect("an open connection");
        let bytes = conn.windows.as_ref().map_or_else(|| Bytes::copy_from_slice(bytes), |windows| windows.copy(bytes));
        if let Some(early) = &mut entry.early {
            early.push(bytes.clone());
        }
        entry.waiting.push_back(bytes);
        if entry.waiting.len() > 1 {
            return false;
        }
        self.mark(handle);
        self.write_waiting(lane)
    }

    /// Stops reading a lane, or reads on.
    pub fn pause(&mut self, lane: u32, is_paused: bool) {
        let Some(entry) = self.lanes.get_mut(&lane) else { return };
        entry.is_paused = is_paused;
        self.read_later(lane);
    }

    pub fn has_events(&self) -> bool {
        !self.events.is_empty() || !self.unread.is_empty()
    }

    /// Whether JavaScript has taken all events, so that `read_on` is due. Until then it can pause a lane, whose input then stays within its window.
    pub fn can_read_on(&self) -> bool {
        self.events.is_empty() && !self.unread.is_empty()
    }

    /// Reads from the next lane that has unread input.
    pub fn read_on(&mut self, now: Instant) {
        while self.events.is_empty()
            && let Some(id) = self.unread.pop_front()
        {
            let Some(lane) = self.lanes.get_mut(&id) else { continue };
            lane.has_unread = false;
            let (handle, stream) = (lane.handle, lane.stream);
            if catch_unwind(AssertUnwindSafe(|| self.read_some(handle, stream))).is_err() {
                self.drop_broken(handle);
            }
            // The peer may send more now.
            self.mark(handle);
        }
        self.flush(now);
    }

    /// Ends a connection. The peer gets code and reason unless the datagram is lost; nothing more is told of it here.
    pub fn close(&mut self, connection: u32, code: u32, reason: Bytes, now: Instant) {
        let Some(&handle) = self.handles.get(&connection) else { return };
        let conn = self.connection(handle);
        conn.is_end_told = true;
        if conn.handshake_until.is_some() {
            conn.closing = Some((code, reason));
            return;
        }
        conn.inner.close(now, VarInt::from_u32(code), reason);
        self.mark(handle);
    }

    /// Ends all connections, those included that JavaScript has not heard of yet.
    pub fn close_all(&mut self, code: u32, reason: &Bytes, now: Instant) {
        for handle in self.handles.values().copied().collect::<Vec<_>>() {
            self.connection(handle).inner.close(now, VarInt::from_u32(code), reason.clone());
            self.mark(handle);
        }
        self.flush(now);
    }

    /// Reads what has arrived, at most a few batches. The rest stays with the system, which tells again.
    pub fn receive(&mut self, now: Instant) {
        for _ in 0..MAX_BATCHES {
            let mut datagrams = Vec::new();
            let has_more = self.socket.receive(|origin, datagram| datagrams.push((origin, BytesMut::from(datagram))));
            if let Some(siblings) = &mut self.siblings {
                datagrams.retain(|(origin, datagram)| !siblings.forward(*origin, datagram));
            }
            self.on_batch(datagrams, now);
            if !has_more || now.elapsed() >= RECEIVE_LIMIT / 4 {
                break;
            }
        }
        // What was forwarded once stays here, so that nothing goes round in circles.
        let forwarded = self.siblings.as_mut().map(Siblings::receive).unwrap_or_default();
        self.on_batch(forwarded, now);
    }

    /// The system joins the datagrams of one sender, so a batch can have hundreds. When time is up, each sender loses all but the first, and sends them again.
    fn on_batch(&mut self, datagrams: Vec<(Origin, BytesMut)>, now: Instant) {
        let mut sender = None;
        for (origin, datagram) in datagrams {
            if sender.replace(origin.remote) != Some(origin.remote) || now.elapsed() < RECEIVE_LIMIT {
                self.on_datagram(origin, datagram, now);
            }
        }
    }

    /// Reads what the system reports about datagrams that were sent.
    pub fn receive_errors(&mut self, now: Instant) {
        for address in self.socket.closed_ports() {
            self.on_closed_port(address, now);
        }
    }

    fn on_datagram(&mut self, origin: Origin, datagram: BytesMut, now: Instant) {
        if datagram[0] & QUIC_BIT == 0 || datagram.len() > usize::from(self.max_datagram_bytes) {
            return;
        }
        let mut response = Vec::new();
        let Origin { remote, local_ip, ecn } = origin;
        // Whatever a peer sends must not end the process, even if it finds a mistake in the protocol code.
        let event = catch_unwind(AssertUnwindSafe(|| self.endpoint.handle(now, remote, local_ip, ecn, datagram, &mut response)));
        match event.unwrap_or(None) {
            Some(DatagramEvent::ConnectionEvent(ConnectionHandle(handle), event)) => {
                self.guard(handle, |conn| conn.inner.handle_event(event));
                self.mark(handle);
            }
            Some(DatagramEvent::NewConnection(incoming)) => drop(catch_unwind(AssertUnwindSafe(|| self.accept(incoming, now)))),
            Some(DatagramEvent::Response(transmit)) => self.socket.send_or_drop(&transmit, &response),
            None => {}
        }
    }

    fn accept(&mut self, incoming: Incoming, now: Instant) {
        let mut response = Vec::new();
        // A little above the limit, connections are accepted, so that JavaScript can tell them why they are refused.
        if self.accepted >= self.max_connections + REFUSED_WITH_REASON {
            let transmit = self.endpoint.refuse(incoming, &mut response);
            return self.socket.send_or_drop(&transmit, &response);
        }
        // Under load a client must show that it receives what is sent to its address before it costs memory or time (RFC 9000, 8.1.2).
        if self.handshakes.are_many(now) && incoming.may_retry() {
            if let Ok(transmit) = self.endpoint.retry(incoming, &mut response) {
                self.socket.send_or_drop(&transmit, &response);
            }
            return;
        }
        // An honest client tries again a little later.
        let network = network_of(incoming.remote_address());
        if self.handshakes.from(network) >= UNCHECKED_HANDSHAKES.max(self.max_connections / 4) {
            return self.endpoint.ignore(incoming);
        }
        let is_address_proven = incoming.remote_address_validated();
        match self.endpoint.accept(incoming, now, &mut response, None) {
            // Closed by its first packet, it would stay until the idle timeout.
            Ok((handle, inner)) if inner.is_closed() => {
                self.handshakes.failed(now);
                self.endpoint.handle_event(handle, EndpointEvent::drained());
            }
            Ok((handle, inner)) => {
                self.next_id = self.next_id.checked_add(1).unwrap_or(ENGINE_IDS + 1);
                self.accepted += 1;
                self.handshakes.begun(network);
                self.insert(handle, self.next_id, inner, Some(now + HANDSHAKE_LIMIT));
                self.connection(handle.0).is_address_proven = is_address_proven;
            }
            Err(error) => {
                self.handshakes.failed(now);
                if let Some(transmit) = error.response {
                    self.socket.send_or_drop(&transmit, &response);
                }
            }
        }
    }

    fn on_closed_port(&mut self, address: SocketAddr, now: Instant) {
        for handle in 0..self.connections.len() {
            let Some(conn) = &mut self.connections[handle] else { continue };
            if conn.inner.remote_address() != address || conn.inner.is_closed() {
                continue;
            }
            let received = conn.inner.stats().udp_rx.datagrams;
            match &mut conn.closed_port {
                Some(known) if known.received == received => known.reports += 1,
                known => {
                    let limit = if conn.inner.side().is_server() { MOVE_LIMIT } else { ANSWER_LIMIT };
                    let until = now + conn.inner.rtt() * 3 + limit;
                    *known = Some(ClosedPort { reports: 1, received, until });
                    conn.inner.ping();
                }
            }
            self.mark(handle);
        }
    }

    /// When `expire` is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    pub fn expire(&mut self, now: Instant) {
        while let Some(&(deadline, handle)) = self.deadlines.first() {
            if deadline > now {
                return;
            }
            self.deadlines.pop_first();
            self.connection(handle).deadline = None;
            self.mark(handle);
            if self.connection(handle).inner.poll_timeout().is_some_and(|at| at <= now) {
                self.guard(handle, |conn| conn.inner.handle_timeout(now));
            }
            let Some(conn) = &mut self.connections[handle] else { continue };
            if conn.tail_probe.take_if(|at| *at <= now).is_some() {
                conn.inner.ping();
            }
            if conn.handshake_until.is_some_and(|at| at <= now) {
                self.end_handshake(handle);
                self.lose(handle, "the handshake took too long", now);
            } else if conn.closed_port.as_ref().is_some_and(|port| port.until <= now) {
                let port = conn.closed_port.take().expect("just seen");
                if port.reports > 1 && port.received == conn.inner.stats().udp_rx.datagrams {
                    self.lose(handle, CLOSED_PORT, now);
                }
            }
        }
    }

    fn lose(&mut self, handle: usize, reason: &str, now: Instant) {
        self.read_rest(handle);
        self.tell_end(handle, end(By::Network, 0, reason.as_bytes()));
        self.connection(handle).inner.close(now, VarInt::from_u32(0), Bytes::new());
    }

    /// Sends and tells what has become due.
    pub fn flush(&mut self, now: Instant) {
        if !self.socket.send_waiting() {
            return;
        }
        while let Some(handle) = self.changed.pop() {
            let Some(conn) = &mut self.connections[handle] else { continue };
            conn.is_changed = false;
            if catch_unwind(AssertUnwindSafe(|| self.drive(handle, now))).is_err() {
                self.drop_broken(handle);
            }
            if self.socket.is_full() {
                break;
            }
        }
    }

    /// Whether datagrams wait for room in the system: `flush` is due when the socket is writable.
    pub fn waits_for_room(&self) -> bool {
        self.socket.is_full()
    }

    fn drive(&mut self, handle: usize, now: Instant) {
        loop {
            while let Some(event) = self.connection(handle).inner.poll() {
                self.on_event(handle, event);
            }
            let mut has_news = false;
            while let Some(event) = self.connection(handle).inner.poll_endpoint_events() {
                // The state of the connection is no proof: a late packet can take it back from drained to closed.
                if event.is_drained() {
                    return self.remove(handle);
                }
                if let Some(answer) = self.endpoint.handle_event(ConnectionHandle(handle), event) {
                    self.connection(handle).inner.handle_event(answer);
                    has_news = true;
                }
            }
            if !has_news {
                break;
            }
        }
        let conn = self.connection(handle);
        if conn.handshake_until.is_none()
            && let Some((code, reason)) = conn.closing.take()
        {
            conn.inner.close(now, VarInt::from_u32(code), reason);
        }
        if let Some(reason) = conn.find_abuse() {
            self.lose(handle, reason, now);
        }
        if self.connection(handle).inner.is_closed() {
            self.free_place(handle);
        }
        if !self.send(handle, now) {
            return self.drop_broken(handle);
        }
        if self.connection(handle).inner.is_drained() {
            // Sending has ended it, and its last events wait.
            return self.mark(handle);
        }
        let conn = self.connections[handle].as_mut().expect("an open connection");
        let port = conn.closed_port.as_ref().map(|port| port.until);
        let deadline = [conn.inner.poll_timeout(), conn.handshake_until, port, conn.tail_probe].into_iter().flatten().min();
        if deadline != conn.deadline {
            if let Some(old) = conn.deadline {
                self.deadlines.remove(&(old, handle));
            }
            if let Some(new) = deadline {
                self.deadlines.insert((new, handle));
            }
            conn.deadline = deadline;
        }
    }

    /// Returns false when the protocol code sends more than any window allows. It is then in a loop, which would block the event loop.
    fn send(&mut self, handle: usize, now: Instant) -> bool {
        let mut contents = std::mem::take(&mut self.transmit);
        let mut bytes_left = 2 * windows::MAX_SEND_BYTES;
        while bytes_left > 0 && !self.socket.is_full() {
            contents.clear();
            let inner = &mut self.connection(handle).inner;
            let mtu = usize::from(inner.current_mtu());
            let segments = (MAX_SEND_BYTES / mtu).clamp(1, self.socket.max_segments());
            let Some(transmit) = self.connection(handle).inner.poll_transmit(now, segments, &mut contents) else { break };
            bytes_left = bytes_left.saturating_sub(transmit.size.max(MIN_TRANSMIT_COST));
            self.socket.send(transmit, &contents);
        }
        self.transmit = contents;
        if self.socket.is_full() {
            self.mark(handle);
        }
        self.connection(handle).probe_tail(now);
        bytes_left > 0
    }

    fn on_event(&mut self, handle: usize, event: Event) {
        match event {
            Event::Connected => {
                self.connection(handle).is_address_proven = true;
                self.tell_peer(handle);
                if !self.end_handshake(handle) {
                    self.settle_early(handle);
                }
                self.accept_lanes(handle);
            }
            Event::ConnectionLost { reason } => {
                self.read_rest(handle);
                self.tell_end(handle, describe_end(&reason));
            }
            Event::Stream(StreamEvent::Opened { .. }) => self.accept_lanes(handle),
            Event::Stream(StreamEvent::Readable { id }) => self.read_some(handle, id),
            Event::Stream(StreamEvent::Writable { id }) => {
                if let Some(&lane) = self.connection(handle).lanes.get(&id)
                    && self.write_waiting(lane)
                {
                    self.events.push(Kind::Drained, lane, Bytes::new());
                }
            }
            Event::Stream(StreamEvent::Stopped { id, error_code }) => self.end_lane(handle, id, &reset_reason(error_code)),
            _ => {}
        }
    }

    /// Before the handshake is complete, only early data opens lanes. Its session ticket says who the peer is and its token where, so the answer
    /// need not wait.
    fn accept_lanes(&mut self, handle: usize) {
        if !self.connection(handle).is_address_proven {
            return;
        }
        self.tell_peer(handle);
        while let Some(stream) = self.connection(handle).inner.streams().accept(Dir::Bi) {
            self.next_id = self.next_id.checked_add(1).unwrap_or(ENGINE_IDS + 1);
            let lane = self.next_id;
            self.add_lane(handle, lane, stream);
            let connection = self.connection(handle).id;
            self.events.push_value(Kind::Lane, lane, connection);
            self.read_some(handle, stream);
        }
    }

    fn tell_peer(&mut self, handle: usize) {
        let conn = self.connections[handle].as_mut().expect("an open connection");
        if std::mem::replace(&mut conn.is_peer_told, true) {
            return;
        }
        let certificate = certificate_of(&conn.inner);
        if certificate.is_none() && conn.inner.side().is_server() {
            conn.windows = Some(Windows::new(&self.input, &self.output, Instant::now()));
        } else {
            conn.inner.set_receive_window(var_int(windows::MAX_RECEIVE_BYTES));
        }
        let peer = [describe_address(conn.first_address).as_bytes(), &[0], certificate.as_deref().unwrap_or_default()].concat();
        self.events.push(Kind::Connected, conn.id, peer.into());
    }

    /// The handshake of a client is complete: what it wrote before that has arrived, or is sent again.
    fn settle_early(&mut self, handle: usize) {
        let conn = self.connection(handle);
        let is_rejected = conn.inner.has_0rtt() && !conn.inner.accepted_0rtt();
        let lanes: Vec<u32> = conn.lanes.values().copied().collect();
        if is_rejected {
            // All streams are gone. New ones get the same numbers.
            for _ in &lanes {
                conn.inner.streams().open(Dir::Bi);
            }
        }
        for id in lanes {
            let lane = self.lanes.get_mut(&id).expect("an open lane");
            let Some(early) = lane.early.take() else { continue };
            if is_rejected {
                lane.waiting = early.into();
                if self.write_waiting(id) {
                    self.events.push(Kind::Drained, id, Bytes::new());
                }
            }
        }
    }

    /// What came before the end of a connection is told before it.
    fn read_rest(&mut self, handle: usize) {
        for lane in self.connection(handle).lanes.values().copied().collect::<Vec<_>>() {
            self.read(lane, usize::MAX);
        }
    }

    fn read_some(&mut self, handle: usize, stream: StreamId) {
        let Some(&id) = self.connection(handle).lanes.get(&stream) else { return };
        let lane = &self.lanes[&id];
        if !lane.is_paused && !lane.has_unread {
            self.read(id, READ_BYTES);
        }
    }

    fn read_later(&mut self, id: u32) {
        if let Some(lane) = self.lanes.get_mut(&id)
            && !lane.is_paused
            && !std::mem::replace(&mut lane.has_unread, true)
        {
            self.unread.push_back(id);
        }
    }

    fn read(&mut self, lane: u32, limit: usize) {
        let Lane { handle, stream, .. } = self.lanes[&lane];
        let conn = self.connections[handle].as_mut().expect("an open connection");
        let mut receiving = conn.inner.recv_stream(stream);
        let Ok(mut chunks) = receiving.read(true) else { return };
        let mut bytes = 0;
        let ended = loop {
            if bytes == limit {
                break None;
            }
            match chunks.next(limit - bytes) {
                Ok(Some(chunk)) => {
                    bytes += chunk.bytes.len();
                    self.events.push(Kind::Data, lane, chunk.bytes);
                }
                Ok(None) => break Some("the peer ended the lane".to_owned()),
                Err(ReadError::Reset(code)) => break Some(reset_reason(code)),
                Err(ReadError::Blocked) => break None,
            }
        };
        let _ = chunks.finalize();
        if bytes > 0
            && let Some(windows) = &mut conn.windows
        {
            conn.inner.set_receive_window(var_int(windows.on_read(bytes, conn.inner.rtt(), Instant::now())));
        }
        if let Some(reason) = ended {
            self.end_lane(handle, stream, &reason);
        } else if bytes == limit {
            self.read_later(lane);
        }
    }

    /// Moves what waits into the stream's buffer. Returns whether all of it went.
    fn write_waiting(&mut self, id: u32) -> bool {
        let Some(lane) = self.lanes.get_mut(&id) else { return true };
        let conn = self.connections[lane.handle].as_mut().expect("an open connection");
        if let Some(windows) = &conn.windows {
            conn.inner.set_send_window(windows.send_bytes() as u64);
        }
        let mut sending = conn.inner.send_stream(lane.stream);
        while let Some(bytes) = lane.waiting.front_mut() {
            match sending.write_chunks(std::slice::from_mut(bytes)) {
                // The chunk keeps what did not fit. Only a blocked write is followed by an event when there is room.
                Ok(written) if written.chunks == 0 => {}
                Ok(_) => drop(lane.waiting.pop_front()),
                Err(WriteError::Blocked) => return false,
                Err(_) => lane.waiting.clear(),
            }
        }
        true
    }

    fn insert(&mut self, handle: ConnectionHandle, id: u32, inner: Connection, handshake_until: Option<Instant>) {
        let conn = Conn {
            id,
            first_address: inner.remote_address(),
            is_address_proven: false,
            inner,
            lanes: HashMap::new(),
            windows: None,
            deadline: None,
            handshake_until,
            closed_port: None,
            sent_frames: 0,
            tail_probe: None,
            checks: 0,
            has_place: id > ENGINE_IDS,
            is_changed: false,
            is_peer_told: false,
            is_end_told: false,
            closing: None,
        };
        if self.connections.len() <= handle.0 {
            self.connections.resize_with(handle.0 + 1, || None);
        }
        self.connections[handle.0] = Some(conn);
        self.handles.insert(id, handle.0);
        self.mark(handle.0);
    }

    /// Returns whether a handshake was under way that this side waited for, as servers do.
    fn end_handshake(&mut self, handle: usize) -> bool {
        let conn = self.connection(handle);
        let was_waiting = conn.handshake_until.take().is_some();
        if was_waiting {
            let network = network_of(conn.first_address);
            self.handshakes.ended(network);
        }
        was_waiting
    }

    /// A closed connection stays for up to two seconds, to answer late datagrams. It must not keep new clients out meanwhile.
    fn free_place(&mut self, handle: usize) {
        self.accepted -= usize::from(std::mem::take(&mut self.connection(handle).has_place));
    }

    fn remove(&mut self, handle: usize) {
        self.free_place(handle);
        self.end_handshake(handle);
        let conn = self.connections[handle].take().expect("an open connection");
        if let Some(deadline) = conn.deadline {
            self.deadlines.remove(&(deadline, handle));
        }
        for lane in conn.lanes.values() {
            self.lanes.remove(lane);
        }
        self.handles.remove(&conn.id);
        // Only now may the endpoint give the handle to another connection.
        self.endpoint.handle_event(ConnectionHandle(handle), EndpointEvent::drained());
    }

    /// Runs a step of a connection. If the protocol code panics, that connection ends and all others go on.
    fn guard(&mut self, handle: usize, step: impl FnOnce(&mut Conn)) {
        let Some(conn) = &mut self.connections[handle] else { return };
        if catch_unwind(AssertUnwindSafe(|| step(conn))).is_err() {
            self.drop_broken(handle);
        }
    }

    fn drop_broken(&mut self, handle: usize) {
        if self.connections[handle].is_some() {
            self.tell_end(handle, end(By::Engine, 1, b"internal error of the QUIC engine"));
            self.remove(handle);
        }
    }

    fn tell_end(&mut self, handle: usize, how: Bytes) {
        let conn = self.connection(handle);
        if !std::mem::replace(&mut conn.is_end_told, true) {
            let id = conn.id;
            self.events.push(Kind::Closed, id, how);
        }
    }

    fn add_lane(&mut self, handle: usize, lane: u32, stream: StreamId) {
        let conn = self.connection(handle);
        conn.lanes.insert(stream, lane);
        let early = (conn.id < ENGINE_IDS && conn.inner.is_handshaking()).then(Vec::new);
        self.lanes.insert(lane, Lane { handle, stream, is_paused: false, has_unread: false, waiting: VecDeque::new(), early });
    }

    fn end_lane(&mut self, handle: usize, stream: StreamId, reason: &str) {
        if let Some(lane) = self.connection(handle).lanes.remove(&stream) {
            self.lanes.remove(&lane);
            self.events.push(Kind::LaneEnded, lane, Bytes::copy_from_slice(reason.as_bytes()));
        }
    }

    fn connection(&mut self, handle: usize) -> &mut Conn {
        self.connections[handle].as_mut().expect("an open connection")
    }

    fn mark(&mut self, handle: usize) {
        if let Some(conn) = &mut self.connections[handle]
            && !std::mem::replace(&mut conn.is_changed, true)
        {
            self.changed.push(handle);
        }
    }
}

/// The settings of connections. `mtu` is the largest UDP payload that the path may carry.
pub fn transport(side: Side, idle_timeout_ms: u32, mtu: u16) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(mtu);
    let mut acknowledgments = AckFrequencyConfig::default();
    acknowledgments.max_ack_delay(Some(MAX_ACK_DELAY));
    config
        .max_concurrent_bidi_streams(VarInt::from_u32(MAX_LANES))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(var_int(windows::MAX_RECEIVE_BYTES))
        // A server raises its window when it knows the client.
        .receive_window(var_int(if side.is_server() { windows::MIN_BYTES } else { windows::MAX_RECEIVE_BYTES }))
        .send_window(windows::MAX_SEND_BYTES as u64)
        .max_idle_timeout(Some(VarInt::from_u32(idle_timeout_ms).into()))
        .ack_frequency_config(Some(acknowledgments))
        .mtu_discovery_config(Some(discovery));
    if mtu > 1500 {
        // The loopback interface: its size is known, so there is nothing to discover. Ten datagrams at first, as RFC 9002, 7.2 says.
        config.initial_mtu(mtu);
        let mut cubic = CubicConfig::default();
        cubic.initial_window(u64::from(mtu) * 10);
        config.congestion_controller_factory(Arc::new(cubic));
    }
    Arc::new(config)
}

fn var_int(bytes: usize) -> VarInt {
    VarInt::from_u32(bytes as u32)
}

fn certificate_of(connection: &Connection) -> Option<CertificateDer<'static>> {
    connection.crypto_session().peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?.into_iter().next()
}

/// An IPv4 address, or the /64 network of an IPv6 address, because one host usually has all of it.
fn network_of(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        ip @ IpAddr::V4(_) => ip,
    }
}

fn describe_address(address: SocketAddr) -> String {
    SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
}

/// Who ended a connection. The numbers are shared with `src/transports/quic/quic-engine.ts`.
#[repr(u8)]
enum By {
    /// The program of the peer, with its own code and reason.
    Application = 0,
    /// The engine of the peer, with a code of QUIC.
    Peer = 1,
    /// This engine, with a code of QUIC.
    Engine = 2,
    Network = 3,
}

fn describe_end(reason: &ConnectionError) -> Bytes {
    match reason {
        ConnectionError::ApplicationClosed(close) => end(By::Application, close.error_code.into_inner(), &close.reason),
        ConnectionError::ConnectionClosed(close) => end(By::Peer, u64::from(close.error_code), &close.reason),
        ConnectionError::TransportError(error) => end(By::Engine, u64::from(error.code), error.reason.as_bytes()),
        ConnectionError::TimedOut => end(By::Network, 0, b"received nothing from the peer within the idle timeout"),
        ConnectionError::Reset => {
            end(By::Network, 0, b"the peer does not know this connection: its process was restarted, or it gave up waiting")
        }
        other => end(By::Network, 0, other.to_string().as_bytes()),
    }
}

fn end(by: By, code: u64, reason: &[u8]) -> Bytes {
    // Errors of TLS quote the peer's certificate.
    let reason = &reason[..reason.len().min(MAX_REASON_BYTES)];
    let mut bytes = BytesMut::with_capacity(9 + reason.len());
    bytes.put_u8(by as u8);
    bytes.put_u64_le(code);
    bytes.put_slice(reason);
    bytes.freeze()
}

fn reset_reason(code: VarInt) -> String {
    format!("the peer reset the lane with code {code}")
}

/// RFC 9000, 17.2 and 17.3: set in every QUIC datagram.
const QUIC_BIT: u8 = 0x40;
/// Ids from here on are given by the engine, those below by JavaScript.
const ENGINE_IDS: u32 = 1 << 31;
const MAX_LANES: u32 = 256;
/// Twice the default of `maxLanes`.
const MAX_EARLY_LANES: u64 = 16;
const MAX_BATCHES: usize = 4;
/// How long one call of `receive` may work. After a quarter of it, no further batch is read.
const RECEIVE_LIMIT: Duration = Duration::from_millis(20);
const ETHERNET_DATAGRAM_BYTES: u16 = 1_472;
/// As in `mtuOf` in `src/transports/quic/quic-engine.ts`.
const LOOPBACK_DATAGRAM_BYTES: u16 = 16_383;
const MAX_SEND_BYTES: usize = 65_000;
/// A system call takes its time, however few bytes it sends.
const MIN_TRANSMIT_COST: usize = 1_200;
/// How much of a lane's input JavaScript gets at once: `SLAB_BYTES` in `src/transports/quic/quic-engine.ts`.
const READ_BYTES: usize = 256 << 10;
const MAX_UNACKED_PACKETS: usize = 1 << 16;
/// More than the messages that a peer gives credit for by default.
const MAX_UNACKED_PIECES: usize = 1 << 17;
/// An honest peer retires one when it changes its address. Each one's replacement is kept until it is acknowledged.
const MAX_RETIRED_IDS: u64 = 4_096;
const REFUSED_WITH_REASON: usize = 256;
const MAX_REASON_BYTES: usize = 1_024;
const UNCHECKED_HANDSHAKES: usize = 64;
/// How late a peer may acknowledge what it has received. That much later a loss is noticed; 25 ms are usual.
const MAX_ACK_DELAY: Duration = Duration::from_millis(1);
const TAIL_PROBE_DELAY: Duration = Duration::from_millis(2);
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// How long a peer may take to answer besides three round trips: acknowledgments may be 25 ms late.
const ANSWER_LIMIT: Duration = Duration::from_millis(30);
/// A client whose port is closed may have a new one. If it only reads, it shows that with its ping after a second of silence.
const MOVE_LIMIT: Duration = Duration::from_secs(3);
const CLOSED_PORT: &str = "nothing listens on the peer's port";
const FAR_BEHIND: &str = "the peer has left too many packets unacknowledged";
const MANY_IDS: &str = "the peer has retired too many connection ids";

#[cfg(test)]
#[path = "engine_tests.rs"]
mod tests;
