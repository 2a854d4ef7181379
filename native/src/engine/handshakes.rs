//! Limits concurrent handshakes, as each holds up to 100 KB for 10 s. Further clients wait in one queue per network, served round-robin.
//!
//! If waiting clients were ignored instead, a burst of them would retransmit together after 1, 3 and 7 seconds, and few would connect.
//! While a network has waiting clients, its slow handshakes are aborted. Otherwise one host behind a NAT could keep out all the others.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::ops::Bound;
use std::time::{Duration, Instant};

use quinn_proto::Incoming;

/// The clients that have not finished their handshakes.
#[derive(Default)]
pub(super) struct Handshakes {
    /// The number of handshakes in progress.
    pub(super) total: usize,
    /// The connection handles and start times of the handshakes in progress, by source network, oldest first.
    by_network: HashMap<IpAddr, VecDeque<(usize, Instant)>>,
    pub(super) total_waiting: usize,
    /// The queued clients and their arrival times, by source network. Empty queues are removed.
    waiting: BTreeMap<IpAddr, VecDeque<(Incoming, Instant)>>,
    last_served: Option<IpAddr>,
    /// A slot may have become free since `next_waiting` last found no client.
    has_free_slot: bool,
    /// When `find_slow` next checks for slow handshakes. Set when clients are waiting.
    next_check: Option<Instant>,
    /// The times of the latest handshakes that failed at the first datagram or with an unvalidated address. Each cost a key exchange.
    failed_at: VecDeque<Instant>,
}

impl Handshakes {
    /// Whether so many handshakes are pending, or have failed within a second, that new clients must validate their address first.
    pub(super) fn are_many(&self, now: Instant) -> bool {
        let many_failed = self.failed_at.len() == UNCHECKED_HANDSHAKES && now < self.failed_at[0] + Duration::from_secs(1);
        many_failed || self.total + self.total_waiting >= UNCHECKED_HANDSHAKES
    }

    pub(super) fn failed(&mut self, now: Instant) {
        if self.failed_at.len() == UNCHECKED_HANDSHAKES {
            self.failed_at.pop_front();
        }
        self.failed_at.push_back(now);
    }

    pub(super) fn may_begin_at_once(&self, network: IpAddr) -> bool {
        !self.waiting.contains_key(&network) && self.may_begin(network)
    }

    fn may_begin(&self, network: IpAddr) -> bool {
        match self.by_network.get(&network) {
            None => self.total < MAX_HANDSHAKES,
            Some(own) => is_within_share(own.len(), self.total, SHARED_HANDSHAKES),
        }
    }

    pub(super) fn begun(&mut self, network: IpAddr, handle: usize, now: Instant) {
        self.total += 1;
        self.by_network.entry(network).or_default().push_back((handle, now));
    }

    pub(super) fn ended(&mut self, network: IpAddr, handle: usize) {
        self.total -= 1;
        self.has_free_slot = self.total_waiting > 0;
        let own = self.by_network.get_mut(&network).expect("a handshake from there");
        own.retain(|&(other, _)| other != handle);
        if own.is_empty() {
            self.by_network.remove(&network);
        }
    }

    pub(super) fn may_wait(&self, network: IpAddr) -> bool {
        is_within_share(self.waiting.get(&network).map_or(0, VecDeque::len), self.total_waiting, MAX_WAITING)
    }

    pub(super) fn wait(&mut self, network: IpAddr, incoming: Incoming, now: Instant) {
        self.total_waiting += 1;
        self.has_free_slot |= self.may_begin(network);
        self.next_check.get_or_insert(now + CHECK_INTERVAL);
        self.waiting.entry(network).or_insert_with(|| VecDeque::with_capacity(1)).push_back((incoming, now));
    }

    /// Returns when `find_slow` must be called next, or a time in the past if `next_waiting` must be called now.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.values().next().filter(|_| self.has_free_slot).map(|queue| queue[0].1).or(self.next_check)
    }

    /// Returns the handles of the slow handshakes that must give up their slots to waiting clients of the same network.
    pub(super) fn find_slow(&mut self, now: Instant) -> Vec<usize> {
        let Some(due) = self.next_check.take_if(|due| *due <= now) else { return Vec::new() };
        self.next_check = (self.total_waiting > 0).then_some(now + CHECK_INTERVAL);
        // This check is very late, so the event loop was blocked. The clients may have responded with datagrams that are still unread.
        if now > due + SLOW_HANDSHAKE / 2 {
            return Vec::new();
        }
        let mut slow = Vec::new();
        for (&network, queue) in &self.waiting {
            let Some(own) = self.by_network.get(&network).filter(|_| !self.may_begin(network)) else { continue };
            // The clients of one busy process all fall silent at once. So handshakes get twice the time unless new clients keep arriving.
            let latest = queue.back().map_or(now, |&(_, arrived)| arrived);
            let is_slow = |begun| begun + SLOW_HANDSHAKE <= latest || begun + SLOW_HANDSHAKE * 2 <= now;
            // The oldest eighth of the handshakes is never aborted, so that some finish even if all are slow.
            let others = own.iter().skip(own.len() / 8).take(queue.len());
            slow.extend(others.take_while(|&&(_, begun)| is_slow(begun)).map(|&(handle, _)| handle));
        }
        slow
    }

    /// Dequeues the next waiting client whose handshake may begin, and returns it with its arrival time.
    pub(super) fn next_waiting(&mut self) -> Option<(Incoming, Instant)> {
        if !std::mem::take(&mut self.has_free_slot) || self.total >= MAX_HANDSHAKES {
            return None;
        }
        let later = self.waiting.range((self.last_served.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let network = later.chain(&self.waiting).map(|(&network, _)| network).find(|&network| self.may_begin(network))?;
        (self.last_served, self.has_free_slot) = (Some(network), true);
        self.total_waiting -= 1;
        let queue = self.waiting.get_mut(&network)?;
        let next = queue.pop_front();
        if queue.is_empty() {
            self.waiting.remove(&network);
        } else if queue.len() < queue.capacity() / 4 {
            queue.shrink_to_fit();
        }
        next
    }
}

/// A network may use a quarter of the capacity that other networks leave free, so it takes about thirty networks to exhaust `limit`.
fn is_within_share(own: usize, total: usize, limit: usize) -> bool {
    own * 4 < limit.saturating_sub(total - own)
}

pub(super) const UNCHECKED_HANDSHAKES: usize = 64;
/// The slots that all networks share. A single network gets 256, enough for 2,500 handshakes a second at a round trip of 100 ms.
const SHARED_HANDSHAKES: usize = 1_024;
/// Beyond `SHARED_HANDSHAKES`, each network gets only one slot, so it takes a thousand networks to keep another network out.
const MAX_HANDSHAKES: usize = 2_048;
/// A handshake counts as slow after this time, which is enough for a round trip of 300 ms and a lost datagram.
const SLOW_HANDSHAKE: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The limit on queued clients. Each takes about 5 KB of memory.
const MAX_WAITING: usize = 8_192;
