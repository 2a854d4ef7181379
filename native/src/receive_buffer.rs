//! The size of a socket's receive buffer on Linux, and the detection of its overflow.
//!
//! Linux silently caps the buffer at `net.core.rmem_max`, which is 208 KiB by default. A busy process then loses the datagrams that arrive
//! during a long event-loop iteration, and its calls take many times as long.

use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

/// Raises a small buffer beyond the system's cap. That needs `CAP_NET_ADMIN`, and without that capability the buffer stays as it is.
pub fn force_size(socket: &UdpSocket) {
    if small_size(socket).is_some() {
        let bytes = SUFFICIENT_BYTES as libc::c_int;
        let length = size_of_val(&bytes) as libc::socklen_t;
        // SAFETY: the socket is open, and the value has the size given beside it.
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, (&raw const bytes).cast(), length) };
    }
}

/// Finds out when a small buffer first overflows. An overflow of a large buffer is ordinary overload, which no setting would prevent.
#[derive(Default)]
pub struct OverflowCheck {
    checked_at: Option<Instant>,
    is_over: bool,
}

impl OverflowCheck {
    /// Returns the size of the buffer if it is small and the kernel has dropped datagrams. Does so only once.
    pub fn poll(&mut self, socket: &UdpSocket, now: Instant) -> Option<usize> {
        if self.is_over || self.checked_at.is_some_and(|at| now < at + CHECK_INTERVAL) {
            return None;
        }
        self.checked_at = Some(now);
        self.is_over = has_dropped(socket);
        if self.is_over { small_size(socket) } else { None }
    }
}

/// Returns the size of the buffer, in the unit of `rmem_max`, unless that size is sufficient.
fn small_size(socket: &UdpSocket) -> Option<usize> {
    // Linux reports twice the size that was set, because it adds space for its bookkeeping.
    let bytes = socket2::SockRef::from(socket).recv_buffer_size().ok()? / 2;
    (bytes < SUFFICIENT_BYTES).then_some(bytes)
}

/// Returns false where the kernel lacks `SO_MEMINFO`, as before Linux 4.12.
fn has_dropped(socket: &UdpSocket) -> bool {
    const DROPS: usize = libc::SK_MEMINFO_DROPS as usize;
    let mut counters = [0_u32; DROPS + 1];
    let mut length = size_of_val(&counters) as libc::socklen_t;
    // SAFETY: the socket is open, and the array has the size given beside it.
    unsafe { libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_MEMINFO, counters.as_mut_ptr().cast(), &raw mut length) };
    counters[DROPS] > 0
}

/// The value of `net.core.rmem_max` that the manual recommends.
const SUFFICIENT_BYTES: usize = 4 << 20;
/// A check is a system call, so it must not run for every datagram.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
