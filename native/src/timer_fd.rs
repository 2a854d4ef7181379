//! A timerfd: a timer that the event loop watches like a socket. It exists only on Linux.
//!
//! A busy connection always has a deadline within a few milliseconds. With a libuv timer, the kernel would set the hardware timer before
//! each wait for a datagram and reset it afterwards. In a virtual machine, that makes an RPC call 20% slower.

use std::ffi::c_int;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

pub struct TimerFd(OwnedFd);

impl TimerFd {
    /// Fails if the process has no file descriptor left.
    pub fn new() -> Option<TimerFd> {
        // SAFETY: the call takes no pointers, and nothing else owns the descriptor that it returns.
        unsafe {
            let fd = libc::timerfd_create(libc::CLOCK_MONOTONIC, libc::TFD_NONBLOCK | libc::TFD_CLOEXEC);
            (fd >= 0).then(|| TimerFd(OwnedFd::from_raw_fd(fd)))
        }
    }

    pub fn raw(&self) -> c_int {
        self.0.as_raw_fd()
    }

    /// Makes the descriptor readable after `ms` milliseconds, and clears its current readiness. 0 disarms the timer.
    pub fn set(&self, ms: u64) {
        let it_value = libc::timespec { tv_sec: (ms / 1_000) as _, tv_nsec: (ms % 1_000 * 1_000_000) as _ };
        let times = libc::itimerspec { it_value, it_interval: libc::timespec { tv_sec: 0, tv_nsec: 0 } };
        // SAFETY: the descriptor is open, and `times` outlives the call.
        unsafe { libc::timerfd_settime(self.raw(), 0, &raw const times, std::ptr::null_mut()) };
    }
}
