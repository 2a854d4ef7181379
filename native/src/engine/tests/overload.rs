//! Whose datagrams are dropped while more wait than the engine can handle.

use super::raw_peer::Level::Data;
use super::rig::Rig;
use super::wire::{STREAM, parameters, with_data};
use super::*;
use crate::engine::costs::Debt;

/// How many of 10,000 full datagrams are handled, if each takes so many microseconds.
fn handled(micros: impl Fn(u64) -> u64) -> usize {
    let mut debt = Debt::default();
    (0..10_000).filter(|&index| debt.admits(1_400).then(|| debt.charge(Duration::from_micros(micros(index)))).is_some()).count()
}

#[test]
fn ordinary_datagrams_are_all_handled_even_if_the_process_is_interrupted() {
    assert_eq!(handled(|index| if index % 500 < 3 { 100_000 } else { 5 }), 10_000);
}

#[test]
fn slow_datagrams_get_no_more_time_than_others_may_take() {
    assert_eq!(handled(|_| 1_000), 217);
}

#[test]
fn a_connection_in_debt_loses_datagrams_only_during_a_backlog_and_others_lose_none() {
    let mut rig = Rig::new(Side::Server);
    let mut peers = [(); 2].map(|()| rig.connected(parameters(&[])));
    (0..10).for_each(|_| rig.engine.connection(0).debt.charge(Duration::from_millis(1)));
    for (has_backlog, peer, is_handled) in [(true, 0, false), (true, 1, true), (false, 0, true)] {
        rig.engine.has_backlog = has_backlog;
        rig.heard.clear();
        rig.send(&mut peers[peer], Data, &with_data(&[STREAM, 0, 0], b"x"));
        assert_eq!(rig.last(Kind::Data).is_some(), is_handled);
    }
}

#[test]
fn a_backlog_lasts_until_the_socket_is_empty() {
    let mut engine = bind_server();
    let sender = std::net::UdpSocket::bind(ANY_PORT).expect("a free port");
    for _ in 0..100 {
        sender.send_to(&[0], engine.socket().local_address().expect("an address")).expect("room");
    }
    for has_backlog in [true, false] {
        assert!((0..100_000).any(|_| {
            engine.receive(Instant::now());
            engine.has_backlog == has_backlog
        }));
    }
}
