//! Admission control: decides which clients a server accepts, and reports new peers to JavaScript.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use quinn_proto::{Connection, EndpointEvent, Incoming};
use rustls::pki_types::CertificateDer;

use super::{Engine, TIME_SLICE};
use crate::events::Kind;
use crate::windows::Windows;

impl Engine {
    pub(super) fn accept(&mut self, incoming: Incoming, now: Instant) {
        let mut response = Vec::new();
        // A full server still accepts a few more clients, so that JavaScript can tell them why they are refused.
        let is_overfull = self.accepted + self.handshakes.total >= self.max_connections + REFUSED_WITH_REASON;
        if self.max_connections == 0 || (self.accepted >= self.max_connections && is_overfull) {
            let transmit = self.endpoint.refuse(incoming, &mut response);
            return self.socket.send_or_drop(&transmit, &response);
        }
        // Under load, a client must validate its address with a retry before it costs memory (RFC 9000, 8.1.2).
        if self.handshakes.are_many(now) && incoming.may_retry() {
            if let Ok(transmit) = self.endpoint.retry(incoming, &mut response) {
                self.socket.send_or_drop(&transmit, &response);
            }
            return;
        }
        let network = network_of(incoming.remote_address());
        if self.handshakes.may_begin_at_once(network) {
            self.begin_handshake(incoming, now, now);
        } else if self.handshakes.may_wait(network) {
            self.handshakes.wait(network, incoming, now);
        } else {
            // The queue is full, so the datagram is dropped. A real client retransmits it a little later.
            self.endpoint.ignore(incoming);
        }
    }

    /// Gives the slots of finished and slow handshakes to waiting clients. Yields after `TIME_SLICE`.
    pub(super) fn admit_waiting(&mut self, now: Instant) {
        for handle in self.handshakes.find_slow(now) {
            // Sends the close once and removes the connection at once. Keeping it to respond to late datagrams would hold its memory.
            drop(catch_unwind(AssertUnwindSafe(|| {
                self.lose(handle, "the handshake took too long", now);
                self.send(handle, now);
            })));
            if self.connections[handle].is_some() {
                self.remove_ended(handle, now);
            }
        }
        let begun = Instant::now();
        while let Some((incoming, arrived)) = self.handshakes.next_waiting() {
            if arrived + HANDSHAKE_LIMIT <= now {
                self.endpoint.ignore(incoming);
            } else {
                drop(catch_unwind(AssertUnwindSafe(|| self.begin_handshake(incoming, arrived, now))));
            }
            if begun.elapsed() >= TIME_SLICE {
                return;
            }
        }
    }

    fn begin_handshake(&mut self, incoming: Incoming, arrived: Instant, now: Instant) {
        let mut response = Vec::new();
        let network = network_of(incoming.remote_address());
        let is_address_proven = incoming.remote_address_validated();
        match self.endpoint.accept(incoming, now, &mut response, None) {
            // The client's first packet has already closed the connection. Free it now, or it would stay until the idle timeout.
            Ok((handle, inner)) if inner.is_closed() => {
                self.handshakes.failed(now);
                self.endpoint.handle_event(handle, EndpointEvent::drained());
            }
            Ok((handle, inner)) => {
                let id = self.new_id();
                self.handshakes.begun(network, handle.0, now);
                self.insert(handle, id, inner, Some(arrived + HANDSHAKE_LIMIT));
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

    pub(super) fn tell_peer(&mut self, handle: usize, now: Instant) {
        let conn = self.connections[handle].as_mut().expect("an open connection");
        // A handshake can finish in the iteration in which it times out. Do not report `Connected` then, as no `Closed` would follow.
        if conn.is_end_told || std::mem::replace(&mut conn.is_peer_told, true) {
            return;
        }
        let certificate = certificate_of(&conn.inner);
        if conn.inner.side().is_server() {
            conn.windows = Some(Windows::new(&self.input, &self.output, now));
        }
        let peer = [describe_address(conn.first_address).as_bytes(), &[0], certificate.as_deref().unwrap_or_default()].concat();
        self.events.push(Kind::Connected, conn.id, peer.into());
    }

    /// Frees the handshake's slot and clears its deadline. Returns whether a deadline was set, which is only the case at a server.
    pub(super) fn end_handshake(&mut self, handle: usize) -> bool {
        let conn = self.connection(handle);
        let was_waiting = conn.handshake_until.take().is_some();
        if std::mem::take(&mut conn.has_handshake_slot) {
            let network = network_of(conn.first_address);
            self.handshakes.ended(network, handle);
        }
        was_waiting
    }

    /// Removes a connection. A failed handshake from an unvalidated address is recorded, as it ends too quickly to count as pending.
    pub(super) fn remove_ended(&mut self, handle: usize, now: Instant) {
        let conn = self.connection(handle);
        if conn.has_handshake_slot && !conn.is_address_proven {
            self.handshakes.failed(now);
        }
        self.remove(handle);
    }

    /// Only a finished handshake counts against `max_connections`, or unauthenticated clients could use up the limit.
    pub(super) fn take_slot(&mut self, handle: usize) {
        self.connection(handle).has_slot = true;
        self.accepted += 1;
    }

    /// Stops counting a closed connection against `max_connections`. It drains for up to two seconds and must not keep new clients out.
    pub(super) fn free_slot(&mut self, handle: usize) {
        self.accepted -= usize::from(std::mem::take(&mut self.connection(handle).has_slot));
    }
}

fn certificate_of(connection: &Connection) -> Option<CertificateDer<'static>> {
    connection.crypto_session().peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?.into_iter().next()
}

/// Returns the key for per-network limits: an IPv4 address, or the /64 prefix of an IPv6 address, which one host usually owns.
fn network_of(address: SocketAddr) -> IpAddr {
    match address.ip().to_canonical() {
        IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
        ip @ IpAddr::V4(_) => ip,
    }
}

fn describe_address(address: SocketAddr) -> String {
    SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
}

const REFUSED_WITH_REASON: usize = 256;
/// The handshake timeout. It counts from the arrival of the client's first datagram, so it includes the wait for a slot.
pub(super) const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
