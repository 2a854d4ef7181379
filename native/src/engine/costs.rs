//! The time that datagrams take. All connections share the socket's buffer, so datagrams that are slow to handle would keep all others waiting.

use std::time::{Duration, Instant};

use quinn_proto::ConnectionEvent;

use super::Engine;

impl Engine {
    /// Handles a datagram while others wait in the socket's buffer, or drops it if the earlier ones took too long. To the peer that is congestion.
    pub(super) fn handle_in_backlog(&mut self, handle: usize, datagram: ConnectionEvent, bytes: usize, now: Instant) {
        let Some(conn) = &mut self.connections[handle] else { return };
        // The key exchange comes with the last part of a ClientHello, and that may be the second one.
        let is_hello = conn.has_handshake_place && conn.inner.awaits_key_exchange();
        if (is_hello && self.handshake_time.is_used_up(now)) || !conn.debt.admits(bytes) {
            return;
        }
        let start = Instant::now();
        self.guard(handle, |conn| {
            conn.inner.handle_event(datagram);
            conn.debt.charge(start.elapsed());
        });
        if is_hello {
            self.handshake_time.charge(start.elapsed(), now);
        }
    }

    pub(super) fn has_time_for_handshake(&self, now: Instant) -> bool {
        !self.has_backlog || !self.handshake_time.is_used_up(now)
    }
}

/// Gives new handshakes a quarter of the time while datagrams wait in the socket's buffer. Each costs a key exchange and a signature, however soon it ends.
#[derive(Default)]
pub(super) struct HandshakeTime {
    paused_until: Option<Instant>,
}

impl HandshakeTime {
    pub(super) fn is_used_up(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now + HANDSHAKE_BURST * 4 < until)
    }

    pub(super) fn charge(&mut self, time: Duration, now: Instant) {
        self.paused_until = Some(self.paused_until.map_or(now, |until| until.max(now)) + time.min(MAX_HANDSHAKE_CHARGE) * 4);
    }
}

/// How much longer the datagrams of a connection have taken than they may.
#[derive(Default)]
pub(super) struct Debt(Duration);

impl Debt {
    /// Whether a datagram is handled. One that is dropped pays off the debt too.
    pub(super) fn admits(&mut self, bytes: usize) -> bool {
        self.allow(bytes);
        self.0 <= MAX_DEBT
    }

    /// Grants the time for so many bytes that were received, or sent: their acknowledgments are small, and take long.
    pub(super) fn allow(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(Duration::from_nanos(NANOS_PER_DATAGRAM + NANOS_PER_BYTE * bytes as u64));
    }

    pub(super) fn charge(&mut self, time: Duration) {
        self.0 += time.min(MAX_CHARGE);
    }
}

const HANDSHAKE_BURST: Duration = Duration::from_millis(5);
/// A signature with 4,096 bits of RSA.
const MAX_HANDSHAKE_CHARGE: Duration = Duration::from_millis(10);
/// These two are several times what ordinary datagrams take.
const NANOS_PER_DATAGRAM: u64 = 10_000;
const NANOS_PER_BYTE: u64 = 8;
/// The system may have interrupted the process meanwhile.
const MAX_CHARGE: Duration = Duration::from_millis(1);
/// Enough for a handshake and a few interruptions.
const MAX_DEBT: Duration = Duration::from_millis(5);
