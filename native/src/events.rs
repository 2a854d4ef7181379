//! What the engine has to tell JavaScript. Events cross the boundary in batches: numbers in one array, bytes in another.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

/// What happened. The numbers are shared with `src/transports/quic/quic-engine.ts`.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Kind {
    /// The handshake is complete, or a client's early data has arrived. Bytes: the peer's address, a zero byte, its certificate (DER).
    Connected = 1,
    /// The connection ended. Bytes: who ended it, the code (64 bits, little-endian), the reason.
    Closed = 2,
    /// The peer opened a lane. `value` is the connection.
    Lane = 3,
    /// Bytes arrived on a lane.
    Data = 4,
    /// A lane that was full is writable again.
    Drained = 5,
    /// The peer ended a lane while the connection lives. Bytes: the reason.
    LaneEnded = 6,
    /// A session ticket allows data to be sent before the handshake is complete.
    Early = 7,
}

struct Event {
    kind: Kind,
    id: u32,
    value: u32,
    bytes: Bytes,
}

/// Numbers per record: kind, id, and either value and 0, or where the bytes are and how many.
pub const RECORD: usize = 4;

/// Events in the order in which they happened.
#[derive(Default)]
pub struct Events {
    waiting: VecDeque<Event>,
    /// Connections and lanes that the engine has forgotten. JavaScript uses their ids until it has handled the event that ends them.
    forgotten: BTreeSet<u32>,
}

impl Events {
    pub fn push(&mut self, kind: Kind, id: u32, bytes: Bytes) {
        self.waiting.push_back(Event { kind, id, value: 0, bytes });
    }

    pub fn push_value(&mut self, kind: Kind, id: u32, value: u32) {
        self.waiting.push_back(Event { kind, id, value, bytes: Bytes::new() });
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The engine has forgotten a connection or a lane.
    pub fn forget(&mut self, id: u32) {
        self.forgotten.insert(id);
    }

    /// Whether JavaScript may still use the id of something that the engine has forgotten.
    pub fn remembers(&self, id: u32) -> bool {
        self.forgotten.contains(&id)
    }

    /// Moves as many events as fit into `records` and `slab`, and returns how many records there are. Successive data of one lane becomes
    /// one record.
    pub fn take(&mut self, records: &mut [u32], slab: &mut [u8]) -> usize {
        // JavaScript asks again only when it has handled all that it took before.
        if self.waiting.is_empty() && !self.forgotten.is_empty() {
            self.forgotten.clear();
        }
        let (mut count, mut used) = (0, 0);
        while let Some(event) = self.waiting.front_mut() {
            let is_data = event.kind == Kind::Data;
            let previous = count * RECORD;
            let joins =
                is_data && count > 0 && records[previous - RECORD] == Kind::Data as u32 && records[previous - RECORD + 1] == event.id;
            if !is_data {
                // An event that never fits would hold up all others for good.
                event.bytes.truncate(slab.len());
            }
            // Data may be cut; everything else must fit whole.
            let length = if is_data { event.bytes.len().min(slab.len() - used) } else { event.bytes.len() };
            let has_free_slot = used + length <= slab.len() && (joins || previous + RECORD <= records.len());
            if !has_free_slot || (is_data && length == 0) {
                break;
            }
            slab[used..used + length].copy_from_slice(&event.bytes[..length]);
            if joins {
                records[previous - 1] += length as u32;
            } else {
                let (first, second) = if event.kind == Kind::Lane { (event.value, 0) } else { (used as u32, length as u32) };
                records[previous..previous + RECORD].copy_from_slice(&[event.kind as u32, event.id, first, second]);
                count += 1;
            }
            used += length;
            if length < event.bytes.len() {
                let _ = event.bytes.split_to(length);
                break;
            }
            self.waiting.pop_front();
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_one_lane_is_joined_and_cut_where_the_slab_ends() {
        let mut events = Events::default();
        events.push(Kind::Data, 7, Bytes::from_static(b"abc"));
        events.push(Kind::Data, 7, Bytes::from_static(b"defgh"));
        events.push(Kind::LaneEnded, 7, Bytes::from_static(b"bye"));
        let (mut records, mut slab) = ([0; 8], [0; 6]);
        assert_eq!(events.take(&mut records, &mut slab), 1);
        assert_eq!((&records[..4], &slab), (&[4, 7, 0, 6][..], b"abcdef"));
        assert_eq!(events.take(&mut records, &mut slab), 2);
        assert_eq!(records, [4, 7, 0, 2, 6, 7, 2, 3]);
        assert_eq!(&slab[..5], b"ghbye");
        assert!(events.is_empty());
    }

    #[test]
    fn an_event_waits_for_an_empty_slab_and_is_cut_if_that_is_too_small() {
        let mut events = Events::default();
        for reason in ["bye", "so long", "a long reason"] {
            events.push(Kind::Closed, 1, reason.into());
        }
        for reason in ["bye", "so long", "a long r"] {
            let (mut records, mut slab) = ([0; 8], [0; 8]);
            assert_eq!(events.take(&mut records, &mut slab), 1);
            assert_eq!(&slab[..records[3] as usize], reason.as_bytes());
        }
        assert!(events.is_empty());
    }
}
