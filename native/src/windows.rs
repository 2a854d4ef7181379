//! Flow control at a server. A client can tie up memory that JavaScript cannot see, by sending data behind a gap or by acknowledging
//! nothing. So the windows of all clients come out of one budget: each gets a share of the free memory, and at least `MIN_BYTES`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;

/// A server's memory budget for either incoming or outgoing data.
#[derive(Clone, Default)]
pub struct Budget {
    pub limit: usize,
    used: Arc<AtomicUsize>,
}

impl Budget {
    /// The largest window for a connection that uses `own` bytes of the budget.
    fn share(&self, own: usize) -> usize {
        (self.limit.saturating_sub(self.used.load(Relaxed) - own) / SHARES).max(MIN_BYTES)
    }

    fn reserve(&self, bytes: usize) -> Reservation {
        self.used.fetch_add(bytes, Relaxed);
        Reservation { budget: self.clone(), bytes }
    }
}

/// Counts against a budget until it is dropped.
struct Reservation {
    budget: Budget,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Relaxed);
    }
}

/// The windows of one connection.
pub struct Windows {
    receive_bytes: usize,
    /// The client's credit beyond `MIN_BYTES`. Credit cannot be revoked, so after the window shrinks, this falls only as bytes are read.
    credit: Reservation,
    /// Bytes read in the period that ends at `period_end`.
    recent_bytes: usize,
    period_end: Instant,
    output: Budget,
}

impl Windows {
    pub fn new(input: &Budget, output: &Budget, now: Instant) -> Windows {
        Windows { receive_bytes: MIN_BYTES, credit: input.reserve(0), recent_bytes: 0, period_end: now, output: output.clone() }
    }

    /// Returns the receive window after `bytes` were read. It grows to twice what arrives in two round trips, to stay ahead of slow start.
    pub fn on_read(&mut self, bytes: usize, rtt: Duration, now: Instant) -> usize {
        if now >= self.period_end {
            (self.recent_bytes, self.period_end) = (0, now + MIN_PERIOD.max(rtt * 2));
        }
        self.recent_bytes += bytes;
        let allowed = (MIN_BYTES + self.credit.bytes).saturating_sub(bytes).max(self.receive_bytes);
        // Resize only after an earlier shrink has taken full effect, because `quinn_proto` adds any growth to the credit at once.
        if allowed == self.receive_bytes {
            // Rounding to powers of two makes changes rare. Each increase costs a frame to the client.
            let max = MAX_RECEIVE_BYTES.min(1 << self.credit.budget.share(self.credit.bytes).ilog2());
            self.receive_bytes = (self.recent_bytes * 2).next_power_of_two().max(self.receive_bytes).min(max);
        }
        let credit = allowed.max(self.receive_bytes) - MIN_BYTES;
        if credit != self.credit.bytes {
            self.credit = self.credit.budget.reserve(credit);
        }
        self.receive_bytes
    }

    /// Returns the current send window: how many bytes may be unacknowledged.
    pub fn send_bytes(&self) -> usize {
        self.output.share(0).min(MAX_SEND_BYTES)
    }

    /// Copies bytes to send. The copy counts against the budget until it is acknowledged or the connection ends.
    pub fn copy(&self, bytes: &[u8]) -> Bytes {
        Bytes::from_owner(Output { bytes: bytes.into(), _reservation: self.output.reserve(bytes.len() + WRITE_OVERHEAD_BYTES) })
    }
}

struct Output {
    bytes: Box<[u8]>,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Output {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

pub const MIN_BYTES: usize = 64 << 10;
/// The largest receive window. A client has no memory budget, and always uses this size and `MAX_SEND_BYTES`.
pub const MAX_RECEIVE_BYTES: usize = 4 << 20;
pub const MAX_SEND_BYTES: usize = 2 << 20;
const SHARES: usize = 32;
/// The shortest period for measuring throughput. On a local network, an event-loop iteration can take longer than a round trip.
const MIN_PERIOD: Duration = Duration::from_millis(2);
const WRITE_OVERHEAD_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(50);
    const LIMIT: usize = 256 << 20;

    fn budget() -> Budget {
        Budget { limit: LIMIT, ..Budget::default() }
    }

    /// A client that has sent all it could for ten round trips.
    fn busy(input: &Budget, now: Instant) -> Windows {
        let mut windows = Windows::new(input, &budget(), now);
        for round in 0..10 {
            windows.on_read(windows.receive_bytes, RTT, now + RTT * round);
        }
        windows
    }

    #[test]
    fn a_receive_window_grows_only_for_a_client_that_needs_it() {
        let (input, now) = (budget(), Instant::now());
        assert_eq!(busy(&input, now).receive_bytes, MAX_RECEIVE_BYTES);
        let mut slow = Windows::new(&input, &budget(), now);
        assert!((0..1_000).all(|round| slow.on_read(10_000, RTT, now + RTT * round) == MIN_BYTES));
    }

    #[test]
    fn receive_windows_stay_within_the_budget_and_return_to_it() {
        let (input, now) = (budget(), Instant::now());
        let all: Vec<_> = (0..1_000).map(|_| busy(&input, now)).collect();
        assert!(all.iter().map(|windows| windows.receive_bytes - MIN_BYTES).sum::<usize>() <= LIMIT);
        assert_eq!(all[999].receive_bytes, MIN_BYTES);
        drop(all);
        assert_eq!(input.used.load(Relaxed), 0);
    }

    #[test]
    fn a_window_that_shrinks_counts_until_its_credit_is_used() {
        let (input, now) = (budget(), Instant::now());
        let mut windows = busy(&input, now);
        let others = input.reserve(LIMIT);
        assert_eq!(windows.on_read(1, RTT, now), MIN_BYTES);
        drop(others);
        assert_eq!(windows.on_read(1_000, RTT, now), MIN_BYTES);
        assert_eq!(input.used.load(Relaxed), MAX_RECEIVE_BYTES - MIN_BYTES - 1_000);
        assert_eq!(windows.on_read(MAX_RECEIVE_BYTES, RTT, now), MAX_RECEIVE_BYTES);
    }
}
