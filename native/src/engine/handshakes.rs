//! Limits concurrent handshakes: each holds up to 100 KB for 10 s. The rest queue by source network, and the queues are served round-robin.
//!
//! Ignoring them instead would make a burst of clients retransmit together after one, three and seven seconds, and few would get in.
//! While clients of a network wait, its slow handshakes lose their slots, or one host behind a NAT could keep out all the others.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::ops::Bound;
use std::time::{Duration, Instant};

use quinn_proto::Incoming;

/// The clients that have not finished their handshakes.
#[derive(Default)]
pub(super) struct Handshakes {
    /// Those that have begun.
    pub(super) total: usize,
    /// Their handles and when they began, the oldest first.
    by_network: HashMap<IpAddr, VecDeque<(usize, Instant)>>,
    pub(super) total_waiting: usize,
    /// With the times of their arrival. No queue is empty.
    waiting: BTreeMap<IpAddr, VecDeque<(Incoming, Instant)>>,
    last_served: Option<IpAddr>,
    /// A slot may have become free since `next_waiting` last found no client.
    has_free_slot: bool,
    /// When `find_slow` looks again, if clients wait.
    next_check: Option<Instant>,
    /// When the latest ones failed, at their first datagram or with an unvalidated address. Each has cost a key exchange.
    failed_at: VecDeque<Instant>,
}

impl Handshakes {
    /// Whether so many are under way, or have failed within a second, that further clients must prove their address.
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

    /// When `find_slow` is due, or a time in the past if `next_waiting` is.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.values().next().filter(|_| self.has_free_slot).map(|queue| queue[0].1).or(self.next_check)
    }

    /// The handles of the handshakes that must give their slots to waiting clients of their own network.
    pub(super) fn find_slow(&mut self, now: Instant) -> Vec<usize> {
        let Some(due) = self.next_check.take_if(|due| *due <= now) else { return Vec::new() };
        self.next_check = (self.total_waiting > 0).then_some(now + CHECK_INTERVAL);
        // The event loop was blocked, so the responses may be unread.
        if now > due + SLOW_HANDSHAKE / 2 {
            return Vec::new();
        }
        let mut slow = Vec::new();
        for (&network, queue) in &self.waiting {
            let Some(own) = self.by_network.get(&network).filter(|_| !self.may_begin(network)) else { continue };
            // The clients of one busy process fall silent together. So while no further client arrives, handshakes get twice the time.
            let latest = queue.back().map_or(now, |&(_, arrived)| arrived);
            let is_slow = |begun| begun + SLOW_HANDSHAKE <= latest || begun + SLOW_HANDSHAKE * 2 <= now;
            // The oldest eighth stays, so that some finish even when all are slow.
            let others = own.iter().skip(own.len() / 8).take(queue.len());
            slow.extend(others.take_while(|&&(_, begun)| is_slow(begun)).map(|&(handle, _)| handle));
        }
        slow
    }

    /// The next waiting client that has a slot, and when it arrived.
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

/// A network may have a quarter of what the others leave, so about thirty networks can use up the limit.
fn is_within_share(own: usize, total: usize, limit: usize) -> bool {
    own * 4 < limit.saturating_sub(total - own)
}

pub(super) const UNCHECKED_HANDSHAKES: usize = 64;
/// A network alone gets 256, which are 2,500 a second if a round trip takes 100 ms.
const SHARED_HANDSHAKES: usize = 1_024;
/// Above `SHARED_HANDSHAKES`, each network has only one. It takes a thousand networks to keep another one out.
const MAX_HANDSHAKES: usize = 2_048;
/// Enough for a round trip of 300 ms and a lost datagram.
const SLOW_HANDSHAKE: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// One takes about 5 KB.
const MAX_WAITING: usize = 8_192;
