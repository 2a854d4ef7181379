//! How many handshakes a server works on, and who is next.
//!
//! A handshake can hold 100 KB for ten seconds, so there are few places. Clients that find none wait with their first datagram, and the networks take turns.
//! If they were ignored, a crowd would come back together after one, three and seven seconds, and only a few would get in each time.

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
    by_network: HashMap<IpAddr, usize>,
    pub(super) total_waiting: usize,
    /// With the times of their arrival. No queue is empty.
    waiting: BTreeMap<IpAddr, VecDeque<(Incoming, Instant)>>,
    last_served: Option<IpAddr>,
    /// A handshake has ended since `next_waiting` last found no client.
    has_room: bool,
    /// When the latest ones failed at their first datagram. They take no memory, but each has cost a key exchange.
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
            Some(&own) => is_within_share(own, self.total, SHARED_HANDSHAKES),
        }
    }

    pub(super) fn begun(&mut self, network: IpAddr) {
        self.total += 1;
        *self.by_network.entry(network).or_default() += 1;
    }

    pub(super) fn ended(&mut self, network: IpAddr) {
        self.total -= 1;
        self.has_room = self.total_waiting > 0;
        let count = self.by_network.get_mut(&network).expect("a handshake from there");
        *count -= 1;
        if *count == 0 {
            self.by_network.remove(&network);
        }
    }

    pub(super) fn may_wait(&self, network: IpAddr) -> bool {
        is_within_share(self.waiting.get(&network).map_or(0, VecDeque::len), self.total_waiting, MAX_WAITING)
    }

    pub(super) fn wait(&mut self, network: IpAddr, incoming: Incoming, now: Instant) {
        self.total_waiting += 1;
        self.waiting.entry(network).or_insert_with(|| VecDeque::with_capacity(1)).push_back((incoming, now));
    }

    /// A time in the past if `next_waiting` is due.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.values().next().filter(|_| self.has_room).map(|queue| queue[0].1)
    }

    /// The next client that has a place now, and when it arrived.
    pub(super) fn next_waiting(&mut self) -> Option<(Incoming, Instant)> {
        if !std::mem::take(&mut self.has_room) || self.total >= MAX_HANDSHAKES {
            return None;
        }
        let later = self.waiting.range((self.last_served.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let network = later.chain(&self.waiting).map(|(&network, _)| network).find(|&network| self.may_begin(network))?;
        (self.last_served, self.has_room) = (Some(network), true);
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

/// A network may have a quarter of what the others leave, so each further one finds room.
fn is_within_share(own: usize, total: usize, limit: usize) -> bool {
    own * 4 < limit.saturating_sub(total - own)
}

pub(super) const UNCHECKED_HANDSHAKES: usize = 64;
/// A network alone gets 256, which are 2,500 a second if a round trip takes 100 ms.
const SHARED_HANDSHAKES: usize = 1_024;
/// Above `SHARED_HANDSHAKES`, each network has only one. It takes a thousand networks to keep another one out.
const MAX_HANDSHAKES: usize = 2_048;
/// One takes about 5 KB.
const MAX_WAITING: usize = 8_192;
