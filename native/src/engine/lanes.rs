//! Lanes: the QUIC streams that JavaScript opens, reads, pauses and writes.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use bytes::Bytes;
use quinn_proto::{Dir, ReadError, StreamId, VarInt, WriteError};

use super::large_writes::MAX_SMALL_BYTES;
use super::settings::var_int;
use super::{ENGINE_IDS, Engine};
use crate::events::Kind;

pub(super) struct Lane {
    handle: usize,
    pub(super) stream: StreamId,
    /// While a lane is paused, the engine does not read it, so flow control makes the peer wait.
    is_paused: bool,
    /// Whether the lane is queued in `Engine::unread`.
    has_unread: bool,
    /// Writes that did not fit into the stream's buffer. The lane counts as full while this queue is not empty.
    pub(super) waiting: VecDeque<Bytes>,
    /// The writes made before the handshake was complete (0-RTT data). They are kept to be sent again if the server rejects them.
    early: Option<Vec<Bytes>>,
}

impl Engine {
    /// Returns false when the peer allows no more lanes, or when the id is still in use.
    pub fn open_lane(&mut self, connection: u32, lane: u32) -> bool {
        if self.has_lane(lane) {
            return false;
        }
        let Some(&handle) = self.handles.get(&connection) else { return false };
        let Some(stream) = self.connection(handle).inner.streams().open(Dir::Bi) else { return false };
        self.add_lane(handle, lane, stream);
        true
    }

    /// Copies the bytes. Returns false when the lane is full; `Drained` follows when it is writable again.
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

    /// Pauses or resumes reading from a lane.
    pub fn pause(&mut self, lane: u32, is_paused: bool) {
        let Some(entry) = self.lanes.get_mut(&lane) else { return };
        entry.is_paused = is_paused;
        self.read_later(lane);
    }

    /// Whether to call `read_on` now: there is unread input, and JavaScript has taken all events. Waiting for JavaScript gives it the
    /// chance to pause a lane, so that the lane's buffered input stays within its flow control window.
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
            if catch_unwind(AssertUnwindSafe(|| self.read_some(handle, stream, now))).is_err() {
                self.drop_broken(handle);
            }
            // Reading has freed credit, which the next flush must send to the peer.
            self.mark(handle);
        }
        self.flush(now);
    }

    /// Reports the lanes that the peer has opened. During the handshake, only early data (0-RTT) can open lanes. If a token has validated
    /// the address, they are accepted at once, because the session ticket has already authenticated the peer.
    pub(super) fn accept_lanes(&mut self, handle: usize, now: Instant) {
        if !self.connection(handle).is_address_proven {
            return;
        }
        self.tell_peer(handle, now);
        while let Some(stream) = self.connection(handle).inner.streams().accept(Dir::Bi) {
            let lane = self.new_id();
            self.add_lane(handle, lane, stream);
            let connection = self.connection(handle).id;
            self.events.push_value(Kind::Lane, lane, connection);
            self.read_some(handle, stream, now);
        }
    }

    /// Called when a client's handshake completes. Discards the copy of its early data, or sends it again if the server rejected it.
    pub(super) fn settle_early(&mut self, handle: usize) {
        let conn = self.connection(handle);
        let is_rejected = conn.inner.has_0rtt() && !conn.inner.accepted_0rtt();
        for (stream, id) in conn.lanes.clone() {
            // A rejection discards all streams. Reopening them in the same order gives them the same stream ids.
            let inner = &mut self.connection(handle).inner;
            if is_rejected && inner.streams().open(Dir::Bi).is_none() && !inner.is_closed() {
                self.end_lane(handle, stream, "the peer allows no more lanes");
                continue;
            }
            let lane = self.lanes.get_mut(&id).expect("an open lane");
            let Some(early) = lane.early.take() else { continue };
            if is_rejected {
                lane.waiting = early.into();
                self.resume_writing(id);
            }
        }
    }

    /// Reads all remaining input of a connection, so that JavaScript receives the data before the `Closed` event.
    pub(super) fn read_rest(&mut self, handle: usize, now: Instant) {
        for lane in self.connection(handle).lanes.values().copied().collect::<Vec<_>>() {
            self.read(lane, usize::MAX, now);
        }
    }

    pub(super) fn read_some(&mut self, handle: usize, stream: StreamId, now: Instant) {
        let Some(&id) = self.connection(handle).lanes.get(&stream) else { return };
        let lane = &self.lanes[&id];
        if !lane.is_paused && !lane.has_unread {
            self.read(id, READ_BYTES, now);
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

    fn read(&mut self, lane: u32, limit: usize, now: Instant) {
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
            conn.inner.set_receive_window(var_int(windows.on_read(bytes, conn.inner.rtt(), now)));
        }
        if let Some(reason) = ended {
            self.end_lane(handle, stream, &reason);
        } else if bytes == limit {
            self.read_later(lane);
        }
    }

    /// Resumes the held lanes round-robin, while the connection has credit for large writes.
    pub(super) fn resume_held(&mut self, handle: usize) {
        loop {
            let conn = self.connection(handle);
            let Some(lane) = conn.large_writes.next_held(&conn.inner) else { return };
            self.resume_writing(lane);
        }
    }

    /// Writes the queued data of a full lane, and reports `Drained` if all of it fit.
    pub(super) fn resume_writing(&mut self, id: u32) {
        if self.lanes.get(&id).is_some_and(|lane| !lane.waiting.is_empty()) && self.write_waiting(id) {
            self.events.push(Kind::Drained, id, Bytes::new());
        }
    }

    /// Moves a lane's queued data into the stream's buffer. Returns whether all of it fit.
    fn write_waiting(&mut self, id: u32) -> bool {
        let Some(lane) = self.lanes.get_mut(&id) else { return true };
        let conn = self.connections[lane.handle].as_mut().expect("an open connection");
        if let Some(windows) = &conn.windows {
            conn.inner.set_send_window(windows.send_bytes() as u64);
        }
        while let Some(bytes) = lane.waiting.front_mut() {
            let written = if bytes.len() <= MAX_SMALL_BYTES {
                conn.inner.send_stream(lane.stream).write_chunks(std::slice::from_mut(bytes))
            } else {
                conn.large_writes.write(&mut conn.inner, (id, lane.stream), bytes)
            };
            match written {
                // `bytes` now holds the part that did not fit. Write again, because only a `Blocked` result leads to a later resume.
                Ok(_) if !bytes.is_empty() => {}
                Ok(_) => drop(lane.waiting.pop_front()),
                Err(WriteError::Blocked) => return false,
                Err(_) => lane.waiting.clear(),
            }
        }
        true
    }

    fn add_lane(&mut self, handle: usize, lane: u32, stream: StreamId) {
        let conn = self.connection(handle);
        conn.lanes.insert(stream, lane);
        let early = (conn.id < ENGINE_IDS && conn.inner.is_handshaking()).then(Vec::new);
        self.lanes.insert(lane, Lane { handle, stream, is_paused: false, has_unread: false, waiting: VecDeque::new(), early });
    }

    pub(super) fn end_lane(&mut self, handle: usize, stream: StreamId, reason: &str) {
        if let Some(lane) = self.connection(handle).lanes.remove(&stream) {
            self.lanes.remove(&lane);
            self.connection(handle).large_writes.forget(lane);
            self.events.forget(lane);
            self.events.push(Kind::LaneEnded, lane, Bytes::copy_from_slice(reason.as_bytes()));
        }
    }
}

pub(super) fn reset_reason(code: VarInt) -> String {
    format!("the peer reset the lane with code {code}")
}

/// The most input of one lane that JavaScript gets at once. Equals `SLAB_BYTES` in `src/transports/quic/quic-engine.ts`.
pub(super) const READ_BYTES: usize = 256 << 10;
