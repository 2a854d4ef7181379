//! Many handshakes at once, from honest clients and from strangers who never finish theirs.

use super::raw_peer::Level::*;
use super::raw_peer::RawPeer;
use super::rig::*;
use super::wire::*;
use super::*;

#[test]
fn one_address_gets_256_handshakes_and_2048_waiting_clients_for_ten_seconds() {
    let mut rig = Rig::new(Side::Server);
    let before = meters::memory();
    abandon(&mut rig, 1, 2_400);
    assert_eq!((rig.engine.handshakes.total, rig.engine.handshakes.total_waiting), (256, 2_048));
    assert!(meters::memory() - before < 24 << 20);
    rig.wait(admission::HANDSHAKE_LIMIT + Duration::from_secs(3));
    rig.assert_empty();
}

#[test]
fn a_handshake_that_took_too_long_keeps_its_place_until_its_memory_is_free() {
    let mut rig = Rig::new(Side::Server);
    abandon(&mut rig, 1, 256);
    rig.wait(admission::HANDSHAKE_LIMIT);
    abandon(&mut rig, 1, 256);
    for _ in 0..3 {
        rig.wait(Duration::from_secs(1));
        assert!(rig.engine.handles.len() <= 256);
    }
    assert_eq!((rig.engine.handles.len(), rig.engine.handshakes.total_waiting), (256, 0));
}

#[test]
fn a_stranger_who_abandons_100_handshakes_a_second_does_not_keep_out_a_client_at_the_same_address() {
    let mut rig = Rig::new(Side::Server);
    abandon(&mut rig, 1, 256);
    for _ in 0..50 {
        abandon(&mut rig, 1, 10);
        rig.wait(Duration::from_millis(100));
        assert!(rig.engine.handles.len() <= 256);
    }
    let mut peer = rig.client(parameters(&[]));
    peer.address.set_ip([10, 0, 0, 1].into());
    for _ in 0..30 {
        abandon(&mut rig, 1, 10);
        answer(&mut rig, &mut peer);
        rig.wait(Duration::from_millis(100));
    }
    assert_eq!(rig.engine.accepted, 1);
}

#[test]
fn a_crowd_may_be_silent_for_three_seconds() {
    assert_eq!(accepted_after_silence(Duration::from_secs(3)), 256);
}

#[test]
fn some_slow_handshakes_finish_however_many_clients_wait() {
    assert_eq!(accepted_after_silence(Duration::from_secs(5)), 32);
}

/// How many of the first 256 clients of a crowd get in.
fn accepted_after_silence(silence: Duration) -> usize {
    let mut rig = Rig::new(Side::Server);
    rig.engine.max_connections = 1_000;
    let mut crowd: Vec<_> = (0..1_000).map(|_| rig.client(parameters(&[]))).collect();
    crowd.iter_mut().for_each(|peer| answer(&mut rig, peer));
    rig.turn();
    crowd[handshakes::UNCHECKED_HANDSHAKES..].iter_mut().for_each(|peer| answer(&mut rig, peer));
    rig.wait(silence);
    crowd[..256].iter_mut().for_each(|peer| answer(&mut rig, peer));
    rig.turn();
    rig.engine.accepted
}

#[test]
fn a_slow_handshake_keeps_its_place_when_the_server_itself_was_blocked() {
    let mut rig = Rig::new(Side::Server);
    abandon(&mut rig, 1, 300);
    rig.now += Duration::from_secs(5);
    rig.turn();
    assert_eq!(rig.ending(), None);
}

#[test]
fn unfinished_handshakes_from_a_thousand_addresses_keep_no_other_client_out() {
    let mut rig = Rig::new(Side::Server);
    (1..=20).for_each(|host| abandon(&mut rig, host, 300));
    (21..=1_000).for_each(|host| abandon(&mut rig, host, 2));
    rig.connected(parameters(&[]));
    assert!(rig.last(Kind::Connected).is_some());
}

#[test]
fn clients_must_prove_their_address_after_64_have_closed_their_handshakes_within_a_second() {
    let mut rig = Rig::new(Side::Server);
    for count in 0..=64 {
        let mut peer = rig.client(parameters(&[(MAX_ACK_DELAY, 0)]));
        rig.exchange(&mut peer);
        rig.deliver(&mut peer);
        assert_eq!(peer.token.is_empty(), count < 64);
        // The acknowledgment makes the round trip short, and with it the time that a closed connection stays.
        rig.send(&mut peer, Initial, &[ints(&[ACK, 0, 0, 0, 0]), with_data(&[CLOSE, 0, 0], b"")].concat());
        rig.wait(Duration::from_millis(10));
        rig.assert_empty();
    }
}

#[test]
fn a_server_works_on_2048_handshakes_at_most() {
    let mut rig = Rig::new(Side::Server);
    (1..=2_100).for_each(|host| abandon(&mut rig, host, 1));
    assert_eq!((rig.engine.handshakes.total, rig.engine.handshakes.total_waiting), (2_048, 52));
}

#[test]
fn a_crowd_from_one_address_gets_in_without_sending_anything_again() {
    let mut rig = Rig::new(Side::Server);
    rig.engine.max_connections = 1_000;
    let mut crowd: Vec<_> = (0..1_000).map(|_| rig.client(parameters(&[]))).collect();
    // The second round answers the retries.
    for _ in 0..2 {
        crowd.iter_mut().for_each(|peer| answer(&mut rig, peer));
        rig.turn();
    }
    assert!(rig.engine.handshakes.total_waiting > 600);
    for _ in 0..20 {
        crowd.iter_mut().for_each(|peer| answer(&mut rig, peer));
        rig.wait(Duration::from_millis(100));
    }
    assert_eq!((rig.engine.accepted, rig.ending()), (1_000, None));
}

#[test]
fn a_restarted_server_resets_all_old_connections_at_once_and_amplifies_nothing() {
    let mut rig = Rig::new(Side::Server);
    rig.engine.max_connections = 100;
    let mut crowd: Vec<_> = (0..100).map(|_| rig.connected(parameters(&[]))).collect();
    let mut restarted = Rig::new(Side::Server);
    restarted.engine.endpoint = Endpoint::new(Arc::new(rig.engine.endpoint.config().clone()), None, true, None);
    for peer in &mut crowd {
        restarted.send(peer, Data, &ints(&[PING]));
        let traffic = &restarted.traffic[&peer.address];
        assert!(traffic.undelivered.len() == 1 && traffic.sent_bytes < traffic.received_bytes);
    }
}

#[test]
fn a_full_server_refuses_clients_while_it_has_256_handshakes() {
    let mut rig = Rig::new(Side::Server);
    rig.engine.max_connections = 1;
    rig.connected(parameters(&[]));
    for (count, is_refused) in [(255, false), (1, true)] {
        rig.engine.handshakes.total += count;
        let peer = rig.connected(parameters(&[]));
        assert_eq!(peer.latest.contains_key(&CLOSE), is_refused);
        rig.engine.close(rig.last(Kind::Connected).expect("a client").1, 0, Bytes::new(), rig.now);
        rig.turn();
    }
}

/// Begins handshakes from one address, proves that if asked to, and sends only the first bytes of TLS.
fn abandon(rig: &mut Rig, host: u16, count: usize) {
    for _ in 0..count {
        let mut peer = rig.client(parameters(&[]));
        peer.address.set_ip([10, 0, (host >> 8) as u8, host as u8].into());
        for _ in 0..2 {
            let frame = peer.crypto(Initial, 10);
            rig.send(&mut peer, Initial, &frame);
            rig.deliver(&mut peer);
            if peer.token.is_empty() {
                break;
            }
        }
    }
}

/// Like `Rig::exchange`, but no time passes and the engine gets no turn.
fn answer(rig: &mut Rig, peer: &mut RawPeer) {
    rig.deliver(peer);
    for level in [Initial, Handshake, Data] {
        let frames = peer.due(level);
        if !frames.is_empty() {
            rig.feed(peer.address, &peer.packet(level, &frames));
        }
    }
}
