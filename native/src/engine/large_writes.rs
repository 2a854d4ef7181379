//! Keeps large writes from delaying small ones. All lanes share the connection's flow control credit, and the peer returns none for bytes
//! behind a lost packet. So the last `RESERVED_BYTES` of credit are kept for small writes, and large writes are held until there is more.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use quinn_proto::{Connection, StreamId, WriteError, Written};

/// The large writes of one connection.
#[derive(Default)]
pub(super) struct LargeWrites {
    /// Lanes that wait for credit, in the order in which they get it.
    held: VecDeque<u32>,
    /// Each `Piece` holds a clone, so the reference count shows whether any part of a large write is still unacknowledged.
    pieces: Arc<()>,
}

impl LargeWrites {
    /// Moves the start of `bytes` into the stream's buffer. After `Blocked`, either the lane is held or a `Writable` event follows.
    pub(super) fn write(
        &mut self,
        inner: &mut Connection,
        (lane, stream): (u32, StreamId),
        bytes: &mut Bytes,
    ) -> Result<Written, WriteError> {
        let length = bytes.len().min(self.credit(inner));
        if length == 0 {
            if !self.is_held(lane) {
                self.held.push_back(lane);
            }
            if inner.write_limit() == 0 {
                // An empty write fails too, which makes `quinn_proto` tell the peer that this side is blocked (RFC 9000, 19.12).
                inner.send_stream(stream).write(&[])?;
            }
            return Err(WriteError::Blocked);
        }
        let piece = Bytes::from_owner(Piece { bytes: bytes.slice(..length), _counted: Arc::clone(&self.pieces) });
        let written = inner.send_stream(stream).write_chunks(&mut [piece])?;
        bytes.advance(written.bytes);
        Ok(written)
    }

    /// Releases the lane that was held longest, if there is credit for it.
    pub(super) fn next_held(&mut self, inner: &Connection) -> Option<u32> {
        if self.held.is_empty() || self.credit(inner) == 0 { None } else { self.held.pop_front() }
    }

    pub(super) fn is_held(&self, lane: u32) -> bool {
        self.held.contains(&lane)
    }

    /// Removes a lane that has ended from the queue, because its id may be reused.
    pub(super) fn forget(&mut self, lane: u32) {
        self.held.retain(|&other| other != lane);
    }

    /// Returns how many bytes of the connection's credit large writes may use now.
    fn credit(&self, inner: &Connection) -> usize {
        match inner.write_limit() as usize {
            limit if limit > RESERVED_BYTES => limit - RESERVED_BYTES,
            // The peer's window may be tiny, or grow only when it is used up. So large writes may use the reserve once all earlier large
            // writes are acknowledged. Small writes are ignored here, or a steady flow of them would hold large ones forever.
            limit if Arc::strong_count(&self.pieces) == 1 => limit,
            _ => 0,
        }
    }
}

/// A part of a large write. `quinn_proto` drops it when the peer has acknowledged this part and all earlier bytes.
struct Piece {
    bytes: Bytes,
    _counted: Arc<()>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The size of the largest write that counts as small. The remainder of a large write also counts as small once it is this short.
pub(super) const MAX_SMALL_BYTES: usize = 2 << 10;
/// The connection credit that is reserved for small writes: a quarter of `windows::MIN_BYTES`.
pub(super) const RESERVED_BYTES: usize = 16 << 10;
