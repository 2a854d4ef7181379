//! Minimal libuv bindings, which add sockets and a timer to the event loop of Node.js. The functions are looked up in the running program,
//! so that a runtime without them gets an error instead of a crash.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::OnceLock;

#[cfg(unix)]
use libloading::os::unix::Library;
#[cfg(windows)]
use libloading::os::windows::Library;

#[cfg(target_os = "linux")]
use crate::timer_fd::TimerFd;

#[cfg(unix)]
pub type RawSocket = std::os::fd::RawFd;
#[cfg(windows)]
pub type RawSocket = std::os::windows::io::RawSocket;

/// Opens the running executable, in which the libuv functions are looked up.
fn this_program() -> Option<Library> {
    #[cfg(unix)]
    return Some(Library::this());
    #[cfg(windows)]
    return Library::this().ok();
}

/// Gets the callbacks of the sockets and the timer.
pub trait Owner {
    /// Called when a socket is readable or writable. `is_first` says whether it is the first of the watched sockets. `has_errors` means
    /// that the operating system has error reports about datagrams that were sent earlier.
    fn on_socket(&self, is_first: bool, has_errors: bool);
    /// Called when the timer fires. The implementation must call `Watch::note_timer`.
    fn on_timer(&self);
    /// Called once for each socket and for the timer, when the event loop has closed its handle.
    fn on_closed(&self);
}

type Handle = *mut c_void;

struct Uv {
    handle_size: unsafe extern "C" fn(c_int) -> usize,
    set_data: unsafe extern "C" fn(Handle, *mut c_void),
    get_data: unsafe extern "C" fn(Handle) -> *mut c_void,
    poll_init: unsafe extern "C" fn(*mut c_void, Handle, RawSocket) -> c_int,
    poll_start: unsafe extern "C" fn(Handle, c_int, unsafe extern "C" fn(Handle, c_int, c_int)) -> c_int,
    poll_stop: unsafe extern "C" fn(Handle) -> c_int,
    timer_init: unsafe extern "C" fn(*mut c_void, Handle) -> c_int,
    timer_start: unsafe extern "C" fn(Handle, unsafe extern "C" fn(Handle), u64, u64) -> c_int,
    unref: unsafe extern "C" fn(Handle),
    close: unsafe extern "C" fn(Handle, Option<unsafe extern "C" fn(Handle)>),
}

impl Uv {
    fn find() -> Result<Uv, String> {
        let program = this_program().ok_or("this runtime does not share its functions")?;
        macro_rules! find {
            ($name:literal) => {
                // SAFETY: the types are those of uv.h, which libuv keeps stable within version 1.
                unsafe { *program.get($name).map_err(|_| format!("this runtime has no {}", String::from_utf8_lossy($name)))? }
            };
        }
        Ok(Uv {
            handle_size: find!(b"uv_handle_size"),
            set_data: find!(b"uv_handle_set_data"),
            get_data: find!(b"uv_handle_get_data"),
            #[cfg(unix)]
            poll_init: find!(b"uv_poll_init"),
            #[cfg(windows)]
            poll_init: find!(b"uv_poll_init_socket"),
            poll_start: find!(b"uv_poll_start"),
            poll_stop: find!(b"uv_poll_stop"),
            timer_init: find!(b"uv_timer_init"),
            timer_start: find!(b"uv_timer_start"),
            unref: find!(b"uv_unref"),
            close: find!(b"uv_close"),
        })
    }
}

fn uv() -> &'static Uv {
    UV.get_or_init(Uv::find).as_ref().expect("checked by Watch::new")
}

static UV: OnceLock<Result<Uv, String>> = OnceLock::new();

/// The libuv handles of the sockets and the timer. Each handle keeps the owner alive until the handle is closed.
pub struct Watch<T: Owner> {
    polls: Vec<Handle>,
    timer: Handle,
    /// If this is set, `timer` is a poll handle that watches this descriptor, instead of a libuv timer.
    #[cfg(target_os = "linux")]
    timer_fd: Option<TimerFd>,
    /// The poll events that the event loop waits for, or 0 if it has stopped watching.
    watched: Cell<c_int>,
    owner: PhantomData<Rc<T>>,
}

impl<T: Owner> Watch<T> {
    /// # Safety
    /// `event_loop` is a `uv_loop_t` that outlives the watch, and this is its thread.
    pub unsafe fn new(event_loop: *mut c_void, sockets: &[RawSocket], owner: &Rc<T>) -> Result<Watch<T>, String> {
        UV.get_or_init(Uv::find).as_ref().map_err(Clone::clone)?;
        let mut watch = Watch {
            polls: Vec::new(),
            timer: new_handle(owner),
            #[cfg(target_os = "linux")]
            timer_fd: None,
            watched: Cell::new(0),
            owner: PhantomData,
        };
        // SAFETY: every handle is large enough for any kind, and stays where it is until its close callback.
        unsafe {
            watch.init_timer(event_loop);
            (uv().unref)(watch.timer);
            for &socket in sockets {
                let poll = new_handle(owner);
                let status = (uv().poll_init)(event_loop, poll, socket);
                if status != 0 {
                    on_closed::<T>(poll);
                    watch.close();
                    return Err(format!("libuv cannot watch the socket (error {status})"));
                }
                watch.polls.push(poll);
            }
        }
        watch.watch_sockets(false);
        Ok(watch)
    }

    /// # Safety
    /// As for `new`, and only once.
    unsafe fn init_timer(&mut self, event_loop: *mut c_void) {
        // SAFETY: the handle is new, and `close` stops it before the descriptor is closed.
        unsafe {
            #[cfg(target_os = "linux")]
            if let Some(timer_fd) = TimerFd::new().filter(|timer_fd| (uv().poll_init)(event_loop, self.timer, timer_fd.raw()) == 0) {
                (uv().poll_start)(self.timer, READABLE, on_timer_fd::<T>);
                self.timer_fd = Some(timer_fd);
                return;
            }
            (uv().timer_init)(event_loop, self.timer);
        }
    }

    /// Calls the owner when a socket is readable, and with `wants_writable` also when the first socket is writable.
    pub fn watch_sockets(&self, wants_writable: bool) {
        let events = if wants_writable { READABLE | WRITABLE } else { READABLE };
        // Restarting the poll handles with the same events would cost two needless system calls.
        if self.watched.replace(events) == events {
            return;
        }
        for (index, &poll) in self.polls.iter().enumerate() {
            // SAFETY: the handle is open, because `close` takes the watch.
            unsafe {
                match index {
                    0 => (uv().poll_start)(poll, events, on_socket::<T, true>),
                    _ => (uv().poll_start)(poll, READABLE, on_socket::<T, false>),
                }
            };
        }
    }

    /// Records that libuv has stopped watching a socket after an error, so that `watch_sockets` starts it again.
    pub fn note_errors(&self) {
        self.watched.set(0);
    }

    /// Disarms the timerfd after it has fired. Otherwise it would stay readable and fire again.
    pub fn note_timer(&self) {
        #[cfg(target_os = "linux")]
        self.timer_fd.iter().for_each(|timer_fd| timer_fd.set(0));
    }

    /// Calls the owner once after `ms` milliseconds, which must be at least 1. Replaces the time that was set before.
    pub fn set_timer(&self, ms: u64) {
        #[cfg(target_os = "linux")]
        if let Some(timer_fd) = &self.timer_fd {
            return timer_fd.set(ms);
        }
        // SAFETY: as above.
        unsafe { (uv().timer_start)(self.timer, on_timer::<T>, ms, 0) };
    }

    /// Stops all handles at once, so the sockets may be closed right afterwards. The owner is released in the next event-loop iteration.
    pub fn close(self) {
        // SAFETY: as above; the callback frees the memory.
        unsafe {
            for poll in self.polls {
                (uv().poll_stop)(poll);
                (uv().close)(poll, Some(on_closed::<T>));
            }
            (uv().close)(self.timer, Some(on_closed::<T>));
        }
    }
}

/// Allocates memory for a poll or timer handle, and stores a reference to the owner in it.
fn new_handle<T: Owner>(owner: &Rc<T>) -> Handle {
    let handle = Box::into_raw(vec![0_u128; words()].into_boxed_slice()).cast::<c_void>();
    // SAFETY: the memory has the size and alignment that libuv asks for.
    unsafe { (uv().set_data)(handle, Rc::into_raw(Rc::clone(owner)).cast_mut().cast()) };
    handle
}

fn words() -> usize {
    // SAFETY: a pure function.
    let size = |kind| unsafe { (uv().handle_size)(kind) };
    size(POLL).max(size(TIMER)).div_ceil(size_of::<u128>())
}

/// Returns a new reference to the owner. It keeps the owner alive during a callback, in which the owner may close the watch.
///
/// # Safety
/// `handle` was made by `new_handle` with the same `T` and is not closed.
unsafe fn owner_of<T: Owner>(handle: Handle) -> Rc<T> {
    // SAFETY: the handle holds one reference; this makes another.
    unsafe {
        let owner = (uv().get_data)(handle).cast::<T>();
        Rc::increment_strong_count(owner);
        Rc::from_raw(owner)
    }
}

unsafe extern "C" fn on_socket<T: Owner, const IS_FIRST: bool>(handle: Handle, status: c_int, _events: c_int) {
    // SAFETY: libuv gives back what `new_handle` made.
    unsafe { owner_of::<T>(handle) }.on_socket(IS_FIRST, status < 0);
}

unsafe extern "C" fn on_timer<T: Owner>(handle: Handle) {
    // SAFETY: as above.
    unsafe { owner_of::<T>(handle) }.on_timer();
}

#[cfg(target_os = "linux")]
unsafe extern "C" fn on_timer_fd<T: Owner>(handle: Handle, _status: c_int, _events: c_int) {
    // SAFETY: as above.
    unsafe { on_timer::<T>(handle) }
}

unsafe extern "C" fn on_closed<T: Owner>(handle: Handle) {
    // SAFETY: as above, and libuv uses the handle no more: its reference and its memory are given up together.
    unsafe {
        let owner = Rc::from_raw((uv().get_data)(handle).cast::<T>());
        drop(Box::from_raw(std::ptr::slice_from_raw_parts_mut(handle.cast::<u128>(), words())));
        owner.on_closed();
    }
}

// Handle types and poll events, as defined in uv.h.
const POLL: c_int = 8;
const TIMER: c_int = 13;
const READABLE: c_int = 1;
const WRITABLE: c_int = 2;
