//! Whose datagrams are dropped while more wait than the engine can handle.

use rustls::crypto::CryptoProvider;

use super::raw_peer::Level::{Data, Initial};
use super::raw_peer::{RawPeer, client_tls_with};
use super::rig::Rig;
use super::wire::{CLOSE, STREAM, parameters, with_data};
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

/// A server in a backlog, whose handshakes have just taken 100 ms.
fn busy_with_handshakes(rig: &mut Rig) {
    rig.engine.has_backlog = true;
    (0..10).for_each(|_| rig.engine.handshake_time.charge(Duration::from_millis(10), rig.now));
}

#[test]
fn during_a_backlog_a_new_client_waits_for_time_and_connected_ones_do_not() {
    let mut rig = Rig::new(Side::Server);
    let mut connected = rig.connected(parameters(&[]));
    busy_with_handshakes(&mut rig);
    let mut new = rig.client(parameters(&[]));
    rig.exchange(&mut new);
    rig.send(&mut connected, Data, &with_data(&[STREAM, 0, 0], b"x"));
    assert_eq!((rig.engine.handshakes.total, rig.engine.handshakes.total_waiting), (0, 1));
    assert!(rig.last(Kind::Data).is_some());
    rig.wait(Duration::from_millis(400));
    rig.settle(&mut new);
    assert_eq!(rig.engine.accepted, 2);
}

#[test]
fn handshakes_that_end_at_once_use_up_the_time_too() {
    let mut rig = Rig::new(Side::Server);
    rig.engine.has_backlog = true;
    // No virtual time passes.
    assert!((0..5_000).any(|_| {
        let mut peer = rig.client(parameters(&[]));
        let frames = [peer.crypto(Initial, 1_000), with_data(&[CLOSE, 0, 0], b"")].concat();
        for _ in 0..2 {
            rig.send(&mut peer, Initial, &frames);
            rig.deliver(&mut peer);
        }
        assert_eq!(rig.engine.handshakes.total, 0);
        rig.engine.handshakes.total_waiting > 0
    }));
}

#[test]
fn the_rest_of_a_client_hello_is_dropped_while_there_is_no_time_for_it() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.client(parameters(&[]));
    let [first, rest] = [10, 1_000].map(|bytes| peer.crypto(Initial, bytes));
    rig.send(&mut peer, Initial, &first);
    assert_dropped_in_backlog(&mut rig, &mut peer, &rest);
}

#[test]
fn a_second_client_hello_is_dropped_too() {
    use rustls::crypto::ring::kx_group::{SECP384R1, X25519};
    let mut rig = Rig::new(Side::Server);
    rig.client_tls = client_tls_with(CryptoProvider { kx_groups: vec![SECP384R1, X25519], ..(*tls::provider()).clone() }, Ok(()));
    let mut peer = rig.half_connected();
    let second = peer.crypto(Initial, 1_000);
    assert_dropped_in_backlog(&mut rig, &mut peer, &second);
}

/// These frames complete a ClientHello, but only once the backlog is over.
#[track_caller]
fn assert_dropped_in_backlog(rig: &mut Rig, peer: &mut RawPeer, frames: &[u8]) {
    busy_with_handshakes(rig);
    for has_backlog in [true, false] {
        rig.engine.has_backlog = has_backlog;
        rig.send(peer, Initial, frames);
        assert_eq!(rig.engine.connection(0).inner.awaits_key_exchange(), has_backlog);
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
