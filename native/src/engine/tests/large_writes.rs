//! Large writes leave credit to small ones, and still complete with any peer.

use super::raw_peer::Level::*;
use super::raw_peer::{RawPeer, server_tls};
use super::rig::*;
use super::wire::*;
use super::*;
use crate::engine::large_writes::{MAX_SMALL_BYTES, RESERVED_BYTES};

const LARGE: usize = 200_000;

/// A client with lanes 1 to 3, and its server, which gives credit only when the test does.
fn with_limits(limits: &[(u64, u64)]) -> (Rig, RawPeer) {
    let mut rig = Rig::new(Side::Client);
    let peer = rig.connected(parameters(limits));
    assert!((1..=3).all(|lane| rig.engine.open_lane(CONNECTION, lane)));
    (rig, peer)
}

fn with_window(bytes: usize) -> (Rig, RawPeer) {
    with_limits(&[(WINDOW, bytes as u64)])
}

fn waiting(rig: &Rig, lane: u32) -> usize {
    rig.engine.lanes[&lane].waiting.iter().map(Bytes::len).sum()
}

/// The lanes of all `Drained` events until now.
fn drained(rig: &Rig) -> Vec<u32> {
    rig.heard.iter().filter(|heard| heard.0 == Kind::Drained as u32).map(|heard| heard.1).collect()
}

fn received(rig: &Rig, lane: u32) -> Vec<u8> {
    rig.heard.iter().filter(|heard| (heard.0, heard.1) == (Kind::Data as u32, lane)).flat_map(|heard| heard.2.clone()).collect()
}

fn allow(rig: &mut Rig, peer: &mut RawPeer, total_bytes: usize) {
    rig.send(peer, Data, &ints(&[MAX_DATA, total_bytes as u64]));
}

/// Two engines with lanes 1 and 2 of the client open. The server's windows stay the smallest. Returns the server's ids of the lanes too.
fn engines() -> (Rig, Rig, [u32; 2]) {
    let (mut client, mut server) = (Rig::new(Side::Client), Rig::new(Side::Server));
    (server.engine.input.limit, server.engine.output.limit) = (0, 0);
    client.engine.connect(CONNECTION, OTHER_RIG, "localhost", client.config.clone(), client.now);
    (0..10).for_each(|_| client.talk_to(&mut server, ONE_WAY));
    let lanes = [1, 2].map(|lane| {
        assert!(client.engine.open_lane(CONNECTION, lane) && client.engine.write(lane, b"!"));
        (0..3).for_each(|_| client.talk_to(&mut server, ONE_WAY));
        server.last(Kind::Lane).expect("a lane").1
    });
    (client, server, lanes)
}

const ONE_WAY: Duration = Duration::from_millis(15);

#[test]
fn a_small_write_arrives_while_a_large_one_waits_for_a_lost_packet() {
    for side in [Side::Client, Side::Server] {
        let (client, server, lanes) = engines();
        let (mut sender, mut receiver, [large, small], theirs) =
            if side.is_client() { (client, server, [1, 2], lanes) } else { (server, client, lanes, [1, 2]) };
        let message: Vec<u8> = (0..LARGE).map(|index| (index % 251) as u8).collect();
        // Opens the congestion window, so that only credit is short.
        sender.engine.write(large, &message);
        (0..50).for_each(|_| sender.talk_to(&mut receiver, ONE_WAY));
        sender.heard.clear();
        receiver.heard.clear();

        assert!(!sender.engine.write(large, &message));
        sender.turn();
        sender.traffic.get_mut(&OTHER_RIG).expect("datagrams").undelivered.remove(0);
        sender.engine.write(small, b"small");
        sender.talk_to(&mut receiver, ONE_WAY);
        receiver.turn();
        assert_eq!((received(&receiver, theirs[0]).len(), received(&receiver, theirs[1])), (0, b"small".to_vec()));
        (0..100).for_each(|_| sender.talk_to(&mut receiver, ONE_WAY));
        assert!(received(&receiver, theirs[0]) == message);
        assert_eq!(drained(&sender), [large]);
    }
}

#[test]
fn only_small_writes_get_the_last_16_kib_of_credit() {
    let (mut rig, _) = with_window(windows::MIN_BYTES);
    assert!(!rig.engine.write(1, &[0; LARGE]) && !rig.engine.write(2, &[0; MAX_SMALL_BYTES + 1]));
    assert_eq!((LARGE - waiting(&rig, 1), waiting(&rig, 2)), (windows::MIN_BYTES - RESERVED_BYTES, MAX_SMALL_BYTES + 1));
    assert_eq!((0..100).take_while(|_| rig.engine.write(3, &[0; MAX_SMALL_BYTES])).count(), RESERVED_BYTES / MAX_SMALL_BYTES);
}

#[test]
fn a_large_write_completes_with_a_peer_that_gives_credit_only_when_all_is_used() {
    for window in [1, 1_000, RESERVED_BYTES, RESERVED_BYTES + 1, windows::MIN_BYTES] {
        let (mut rig, mut peer) = with_window(window);
        let total = (3 * window).max(MAX_SMALL_BYTES + 10);
        assert!(!rig.engine.write(1, &vec![0; total]));
        for _ in 0..2 * total / window + 200 {
            rig.exchange(&mut peer);
            if peer.stream_bytes > 0 && peer.stream_bytes % window == 0 {
                let next = peer.stream_bytes + window;
                allow(&mut rig, &mut peer, next);
            }
        }
        assert_eq!((peer.stream_bytes, drained(&rig)), (total, vec![1]), "with a window of {window}");
    }
}

#[test]
fn a_peer_is_told_when_a_large_write_has_used_all_its_credit() {
    let (mut rig, mut peer) = with_window(1_000);
    rig.engine.write(1, &[0; LARGE]);
    rig.settle(&mut peer);
    assert!(peer.latest.contains_key(&DATA_BLOCKED));
}

#[test]
fn a_steady_flow_of_small_writes_does_not_starve_a_large_one_in_a_tiny_window() {
    let (mut rig, mut peer) = with_window(8_000);
    assert!(rig.engine.write(2, b"small") && !rig.engine.write(1, &[0; LARGE]));
    for _ in 0..200 {
        rig.wait(Duration::from_millis(1));
        rig.deliver(&mut peer);
        let frames = [peer.due(Data), ints(&[MAX_DATA, peer.stream_bytes as u64 + 8_000])].concat();
        // This one is unacknowledged when the frames arrive.
        rig.engine.write(2, b"small");
        rig.send(&mut peer, Data, &frames);
    }
    assert_eq!((waiting(&rig, 1), waiting(&rig, 2)), (0, 0));
}

#[test]
fn held_lanes_get_credit_in_turn() {
    for window in [5_000, windows::MIN_BYTES] {
        let (mut rig, mut peer) = with_window(window);
        assert!((1..=3).all(|lane| !rig.engine.write(lane, &[0; LARGE])));
        for (round, lane) in (1..).zip([1, 2, 3, 1, 2, 3]) {
            let before = waiting(&rig, lane);
            if window < RESERVED_BYTES {
                rig.settle(&mut peer);
            }
            allow(&mut rig, &mut peer, window + round * 5_000);
            assert_eq!(before - waiting(&rig, lane), 5_000, "in round {round} with a window of {window}");
        }
    }
}

#[test]
fn a_held_lane_is_drained_once_when_both_its_windows_open() {
    let first = (windows::MIN_BYTES - RESERVED_BYTES) as u64;
    let (mut rig, mut peer) = with_limits(&[(WINDOW, windows::MIN_BYTES as u64), (OTHER_STREAM_WINDOW, first)]);
    assert!(!rig.engine.write(1, &[0; LARGE]) && !rig.engine.write(1, b"behind it"));
    rig.send(&mut peer, Data, &ints(&[MAX_DATA, 1 << 20, MAX_STREAM_DATA, 0, 1 << 20]));
    assert_eq!((waiting(&rig, 1), drained(&rig)), (0, vec![1]));
}

#[test]
fn a_held_lane_whose_own_window_is_full_lets_others_pass_and_continues_later() {
    let (mut rig, mut peer) = with_limits(&[(WINDOW, windows::MIN_BYTES as u64), (OTHER_STREAM_WINDOW, 60_000)]);
    assert!(!rig.engine.write(1, &[0; LARGE]) && !rig.engine.write(2, &[0; 10_000]));
    allow(&mut rig, &mut peer, 1 << 20);
    assert_eq!(drained(&rig), [2]);
    rig.send(&mut peer, Data, &ints(&[MAX_STREAM_DATA, 0, 1 << 20]));
    assert_eq!(drained(&rig), [2, 1]);
}

#[test]
fn a_held_lane_that_the_peer_ends_gives_up_its_turn() {
    for ending in [ints(&[STOP_SENDING, 0, 7]), ints(&[RESET_STREAM, 0, 7, 0]), with_data(&[STREAM_END, 0, 0], b"")] {
        let (mut rig, mut peer) = with_window(windows::MIN_BYTES);
        assert!(!rig.engine.write(1, &[0; LARGE]) && !rig.engine.write(2, &[0; 5_000]));
        rig.send(&mut peer, Data, &ending);
        assert_eq!(rig.last(Kind::LaneEnded).map(|heard| heard.1), Some(1));
        // A new lane with the same id is last in the queue.
        assert!(rig.engine.open_lane(CONNECTION, 1) && !rig.engine.write(1, &[0; 5_000]));
        allow(&mut rig, &mut peer, 1 << 20);
        assert_eq!(drained(&rig), [2, 1]);
    }
}

#[test]
fn a_connection_that_closes_with_held_lanes_leaves_nothing_behind() {
    for is_closed_by_peer in [false, true] {
        let (mut rig, mut peer) = with_window(windows::MIN_BYTES);
        assert!((1..=3).all(|lane| !rig.engine.write(lane, &[0; LARGE])));
        rig.feed(peer.address, &peer.packet(Data, &ints(&[MAX_DATA, 1 << 20])));
        if is_closed_by_peer {
            rig.feed(peer.address, &peer.packet(Data, &with_data(&[APPLICATION_CLOSE, 0], b"")));
        } else {
            rig.engine.close(CONNECTION, 0, Bytes::new(), rig.now);
        }
        rig.wait(Duration::from_secs(2));
        assert_eq!(drained(&rig), []);
        rig.assert_empty();
    }
}

#[test]
fn a_held_write_in_rejected_early_data_is_sent_again_and_drained_once() {
    for window in [1_000, 1 << 20] {
        let (mut rig, _) = with_window(windows::MIN_BYTES);
        rig.server_tls = server_tls();
        let mut peer = rig.server(parameters(&[(WINDOW, window)]), None);
        assert!(rig.engine.open_lane(2, 9) && !rig.engine.write(9, &[0; LARGE]));
        rig.settle(&mut peer);
        assert!(peer.stream_bytes >= 1_000);
        allow(&mut rig, &mut peer, 1 << 20);
        (0..10).for_each(|_| rig.settle(&mut peer));
        assert_eq!((peer.stream_bytes, drained(&rig)), (LARGE, vec![9]));
    }
}
