//! How a connection ends, and what JavaScript is told: a close, a closed port, a peer that costs too much, or a panic.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use quinn_proto::{ConnectionError, ConnectionHandle, Dir, EndpointEvent, VarInt};

use super::{Conn, Engine};
use crate::events::Kind;

impl Engine {
    /// Closes a connection, without an event. The peer gets code and reason unless the datagram is lost.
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

    /// Reads what the system reports about datagrams that were sent.
    pub fn receive_errors(&mut self, now: Instant) {
        self.on_closed_ports(self.socket.closed_ports(), now);
    }

    /// Reports can be forged in bulk, so all of them share one pass over the connections.
    pub(super) fn on_closed_ports(&mut self, mut addresses: Vec<SocketAddr>, now: Instant) {
        addresses.sort_unstable();
        for handle in 0..self.connections.len() {
            let Some(conn) = &mut self.connections[handle] else { continue };
            let address = conn.inner.remote_address();
            let reports =
                (addresses.partition_point(|&other| other <= address) - addresses.partition_point(|&other| other < address)) as u32;
            if reports == 0 || conn.inner.is_closed() {
                continue;
            }
            let received = conn.inner.stats().udp_rx.datagrams;
            match &mut conn.closed_port {
                Some(known) if known.received == received => known.reports += reports,
                known => {
                    let may_migrate = conn.inner.side().is_server() && !self.is_closing;
                    let until = now + conn.inner.rtt() * 3 + if may_migrate { MIGRATION_LIMIT } else { ACK_LIMIT };
                    // While the congestion window is full, the ping is not sent, and the next report needs a retransmission.
                    let earlier = u32::from(conn.reported_at.replace(received) == Some(received));
                    *known = Some(ClosedPort { reports: reports + earlier, received, until });
                    conn.inner.ping();
                }
            }
            self.mark(handle);
        }
    }

    /// Finds the clients that are gone when a server begins to close: pings all, and stops waiting for migrations from closed ports.
    pub(super) fn probe_clients(&mut self) {
        for handle in 0..self.connections.len() {
            let Some(conn) = self.connections[handle].as_mut().filter(|conn| conn.has_slot) else { continue };
            if let Some(port) = &mut conn.closed_port {
                port.until -= MIGRATION_LIMIT - ACK_LIMIT;
            }
            conn.inner.ping();
            self.mark(handle);
        }
    }

    pub(super) fn lose(&mut self, handle: usize, reason: &str, now: Instant) {
        self.read_rest(handle, now);
        self.tell_end(handle, end(By::Network, 0, reason.as_bytes()));
        self.connection(handle).inner.close(now, VarInt::from_u32(0), Bytes::new());
    }

    pub(super) fn remove(&mut self, handle: usize) {
        self.free_slot(handle);
        self.end_handshake(handle);
        let conn = self.connections[handle].take().expect("an open connection");
        if let Some(deadline) = conn.deadline {
            self.deadlines.remove(&(deadline, handle));
        }
        for lane in conn.lanes.values() {
            self.lanes.remove(lane);
            self.events.forget(*lane);
        }
        self.handles.remove(&conn.id);
        self.events.forget(conn.id);
        // Only now may the endpoint give the handle to another connection.
        self.endpoint.handle_event(ConnectionHandle(handle), EndpointEvent::drained());
    }

    /// Runs a step of a connection. If the protocol code panics, that connection ends and all others go on.
    pub(super) fn guard(&mut self, handle: usize, step: impl FnOnce(&mut Conn)) {
        let Some(conn) = &mut self.connections[handle] else { return };
        if catch_unwind(AssertUnwindSafe(|| step(conn))).is_err() {
            self.drop_broken(handle);
        }
    }

    pub(super) fn drop_broken(&mut self, handle: usize) {
        if self.connections[handle].is_some() {
            self.tell_end(handle, end(By::Engine, 1, b"internal error of the QUIC engine"));
            self.remove(handle);
        }
    }

    pub(super) fn tell_end(&mut self, handle: usize, how: Bytes) {
        let conn = self.connection(handle);
        if !std::mem::replace(&mut conn.is_end_told, true) {
            let id = conn.id;
            self.events.push(Kind::Closed, id, how);
        }
    }
}

/// ICMP reports that the port of the peer is closed. They can be forged, so the peer is pinged.
pub(super) struct ClosedPort {
    pub(super) reports: u32,
    /// Datagrams received from the peer when it was pinged.
    pub(super) received: u64,
    /// If nothing has come by then, the connection is lost.
    pub(super) until: Instant,
}

impl Conn {
    /// Why the peer costs too much memory, if it does: windows limit only the bytes of lanes.
    pub(super) fn find_abuse(&mut self) -> Option<&'static str> {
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
}

/// Who ended a connection. The numbers are shared with `src/transports/quic/quic-engine.ts`.
#[repr(u8)]
pub(super) enum By {
    /// The program of the peer, with its own code and reason.
    Application = 0,
    /// The engine of the peer, with a code of QUIC.
    Peer = 1,
    /// This engine, with a code of QUIC.
    Engine = 2,
    Network = 3,
}

pub(super) fn describe_end(reason: &ConnectionError) -> Bytes {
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

pub(super) fn end(by: By, code: u64, reason: &[u8]) -> Bytes {
    // Errors of TLS quote the peer's certificate.
    let reason = &reason[..reason.len().min(MAX_REASON_BYTES)];
    let mut bytes = BytesMut::with_capacity(9 + reason.len());
    bytes.put_u8(by as u8);
    bytes.put_u64_le(code);
    bytes.put_slice(reason);
    bytes.freeze()
}

/// Twice the default of `maxLanes`.
const MAX_EARLY_LANES: u64 = 16;
const MAX_UNACKED_PACKETS: usize = 1 << 16;
/// More than the messages that a peer gives credit for by default.
pub(super) const MAX_UNACKED_PIECES: usize = 1 << 17;
/// An honest peer retires one when it changes its address. Each one's replacement is kept until it is acknowledged.
const MAX_RETIRED_IDS: u64 = 4_096;
const MAX_REASON_BYTES: usize = 1_024;
/// How long a peer may take to respond besides three round trips: acknowledgments may be 25 ms late.
const ACK_LIMIT: Duration = Duration::from_millis(30);
/// A client whose port is closed may have migrated. If it only reads, its keep-alive ping shows that, by default within five seconds.
const MIGRATION_LIMIT: Duration = Duration::from_secs(7);
pub(super) const CLOSED_PORT: &str = "nothing listens on the peer's port";
pub(super) const FAR_BEHIND: &str = "the peer has left too many packets unacknowledged";
pub(super) const MANY_IDS: &str = "the peer has retired too many connection ids";
