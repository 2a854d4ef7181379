//! How many datagrams an engine reads in one iteration of a quick event loop, and of a slow one.

use std::net::UdpSocket;

use super::*;

const SENT: usize = 150;

#[test]
fn quick_iterations_each_read_only_a_few_batches() {
    assert_eq!(unread_after(&[0, 10, 20]), SENT - 3 * 32);
}

#[test]
fn an_iteration_reads_all_datagrams_that_a_slow_one_has_left() {
    assert_eq!(unread_after(&[0, 300]), 0);
}

#[test]
fn the_time_in_which_the_socket_was_empty_does_not_count_as_waiting() {
    let (mut engine, start) = (bind(), future());
    // These datagrams fill the batches of one iteration exactly.
    fill(&engine, 32);
    engine.receive(start);
    fill(&engine, SENT);
    engine.receive(start + Duration::from_secs(10));
    assert_eq!(count_unread(&mut engine), SENT - 32);
}

/// Fills a socket, and returns how many datagrams are left after iterations at these times, in milliseconds.
fn unread_after(times: &[u64]) -> usize {
    let (mut engine, start) = (bind(), future());
    fill(&engine, SENT);
    for &ms in times {
        engine.receive(start + Duration::from_millis(ms));
    }
    count_unread(&mut engine)
}

/// Ahead of the real time, so that reading seems to take no time.
fn future() -> Instant {
    Instant::now() + Duration::from_secs(3_600)
}

pub fn fill(engine: &Engine, count: usize) {
    let (sender, address) = (UdpSocket::bind(ANY_PORT).expect("a free port"), engine.socket().local_address().expect("an address"));
    for _ in 0..count {
        sender.send_to(&[0], address).expect("a sent datagram");
    }
}

pub fn count_unread(engine: &mut Engine) -> usize {
    let mut count = 0;
    while engine.socket.receive(|_, _| count += 1) {}
    count
}
