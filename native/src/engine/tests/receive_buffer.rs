//! A receive buffer that the system has capped.

use std::net::UdpSocket;
use std::os::fd::{AsRawFd, BorrowedFd};

use socket2::SockRef;

use super::busy_loop::fill;
use super::*;
use crate::receive_buffer::force_size;

#[test]
fn the_overflow_of_a_small_buffer_is_reported_once() {
    let mut engine = bind();
    SockRef::from(&descriptor(&engine)).set_recv_buffer_size(16_384).expect("a smaller buffer");
    let overflow = (Kind::Overflow as u32, 16_384, Vec::new());
    for (second, datagrams, expected) in [(0, 5, None), (1, 1_000, Some(overflow)), (2, 1_000, None)] {
        fill(&engine, datagrams);
        engine.receive(Instant::now() + Duration::from_secs(second));
        assert_eq!(take_event(&mut engine), expected);
    }
}

#[test]
fn an_overflow_is_reported_only_if_the_buffer_is_smaller_than_recommended() {
    let mut engine = bind();
    let is_small = SockRef::from(&descriptor(&engine)).recv_buffer_size().expect("a size") < 8 << 20;
    fill(&engine, 50_000);
    engine.receive(Instant::now());
    assert_eq!(take_event(&mut engine).is_some(), is_small);
}

#[test]
fn a_small_buffer_is_raised_if_the_process_has_the_privilege() {
    let socket = UdpSocket::bind(ANY_PORT).expect("a free port");
    let bytes: libc::c_int = 16_384;
    SockRef::from(&socket).set_recv_buffer_size(16_384).expect("a smaller buffer");
    // SAFETY: the socket is open, and the value has the size given beside it.
    let status = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, (&raw const bytes).cast(), 4) };
    force_size(&socket);
    assert_eq!(SockRef::from(&socket).recv_buffer_size().expect("a size") / 2, if status == 0 { 4 << 20 } else { 16_384 });
}

fn descriptor(engine: &Engine) -> BorrowedFd<'_> {
    // SAFETY: the socket stays open while the engine is borrowed.
    unsafe { BorrowedFd::borrow_raw(engine.socket().raw()) }
}
