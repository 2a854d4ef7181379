//! The time that a connection's datagrams take. All connections share the socket's buffer, so one whose datagrams are slow to handle would keep all others waiting.

use std::time::{Duration, Instant};

use quinn_proto::ConnectionEvent;

use super::Conn;

impl Conn {
    /// Handles a datagram while others wait in the socket's buffer, or drops it if the earlier ones took too long. To the peer that is congestion.
    pub(super) fn handle_in_backlog(&mut self, datagram: ConnectionEvent, bytes: usize) {
        if self.debt.admits(bytes) {
            let start = Instant::now();
            self.inner.handle_event(datagram);
            self.debt.charge(start.elapsed());
        }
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

/// These two are several times what ordinary datagrams take.
const NANOS_PER_DATAGRAM: u64 = 10_000;
const NANOS_PER_BYTE: u64 = 8;
/// The system may have interrupted the process meanwhile.
const MAX_CHARGE: Duration = Duration::from_millis(1);
/// Enough for a handshake and a few interruptions.
const MAX_DEBT: Duration = Duration::from_millis(5);
