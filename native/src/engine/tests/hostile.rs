//! Peers that break the rules, or bend them.

use quinn_proto::congestion::CubicConfig;
use quinn_proto::{ConnectionId, ConnectionIdGenerator, TransportConfig};

use super::raw_peer::Level::*;
use super::raw_peer::{RESERVED_BITS, server_tls};
use super::rig::*;
use super::wire::*;
use super::*;

#[test]
fn an_illegal_packet_after_a_stateless_reset_does_not_revive_the_connection() {
    for side in [Side::Server, Side::Client] {
        let mut rig = Rig::new(side);
        let mut peer = rig.connected(parameters(&[]));
        rig.send(&mut peer, Data, &new_id(1, 0, 8));
        rig.feed(peer.address, &peer.stateless_reset());
        peer.flipped_bits = RESERVED_BITS;
        rig.send(&mut peer, Data, &ints(&[PING]));
        assert_eq!(rig.ending(), Some("reserved bits set"));
        rig.assert_empty();
    }
}

#[test]
fn a_connection_that_sends_more_at_once_than_any_window_allows_is_ended() {
    let mut rig = Rig::new(Side::Client);
    // Without limits, a large write looks like a loop in the protocol code.
    let (mut unlimited, mut cubic) = (TransportConfig::default(), CubicConfig::default());
    cubic.initial_window(1 << 40);
    unlimited.send_window(1 << 40).congestion_controller_factory(Arc::new(cubic));
    rig.config.transport_config(Arc::new(unlimited));
    let peer = rig.connected(parameters(&[]));
    rig.engine.open_lane(CONNECTION, 1);
    rig.engine.write(1, &vec![0; 8 << 20]);
    rig.turn();
    assert_eq!((rig.ending(), rig.traffic[&peer.address].sent_bytes >> 20), (Some(BROKEN), 4));
    rig.assert_empty();
}

#[test]
fn a_client_that_closes_in_its_first_packet_leaves_nothing_behind() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.client(parameters(&[]));
    let frames = [peer.due(Initial), with_data(&[CLOSE, 0, 0], b"")].concat();
    rig.send(&mut peer, Initial, &frames);
    rig.assert_empty();
}

#[test]
fn a_client_that_opens_more_than_16_lanes_during_its_handshake_is_dropped() {
    let mut rig = Rig::new(Side::Server);
    rig.connected(parameters(&[]));
    let mut peer = rig.client(parameters(&[]));
    rig.exchange(&mut peer);
    for lane in 0..17 {
        assert_eq!(rig.ending(), None);
        rig.send(&mut peer, Early, &with_data(&[STREAM, lane * 4, 1], b"x"));
    }
    assert_eq!(rig.ending(), Some("the peer has opened too many lanes during the handshake"));
}

#[test]
fn a_closed_connection_is_gone_after_two_seconds_however_slow_the_peer_claims_to_be() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.connected(parameters(&[(MAX_ACK_DELAY, 16_383)]));
    rig.send(&mut peer, Data, &with_data(&[APPLICATION_CLOSE, 0], b""));
    rig.wait(Duration::from_secs(2));
    rig.assert_empty();
}

#[test]
fn rejected_early_data_is_sent_again_within_the_window_of_the_new_server() {
    let mut rig = Rig::new(Side::Client);
    rig.connected(parameters(&[]));
    rig.server_tls = server_tls();
    let mut peer = rig.server(parameters(&[(WINDOW, 1_000)]), None);
    assert!(rig.engine.open_lane(2, 1) && rig.engine.write(1, &[0; 5_000]));
    rig.settle(&mut peer);
    assert_eq!(peer.stream_bytes, 1_000);
    rig.send(&mut peer, Data, &ints(&[MAX_DATA, 5_000]));
    rig.settle(&mut peer);
    assert_eq!(peer.stream_bytes, 5_000);
}

#[test]
fn the_answer_to_a_challenge_from_another_address_is_padded_only_if_the_challenge_was() {
    for (padding, answer_bytes) in [(0, 35), (1_157, 1_200)] {
        let mut rig = Rig::new(Side::Server);
        let mut peer = rig.connected(parameters(&[]));
        peer.address = VICTIM;
        rig.send(&mut peer, Data, &[ints(&[PATH_CHALLENGE, u64::MAX]), vec![0; padding]].concat());
        rig.deliver(&mut peer);
        assert_eq!((rig.traffic[&VICTIM].sent_bytes, &peer.latest[&PATH_RESPONSE][..]), (answer_bytes, &[0xff; 8][..]));
    }
}

#[test]
fn an_address_that_a_client_claims_to_have_moved_to_gets_three_times_what_came_from_there() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.connected(parameters(&[]));
    rig.feed(VICTIM, &peer.packet(Data, &ints(&[PING])));
    // Padding does not move it back.
    rig.send(&mut peer, Data, &[0; 1_000]);
    rig.wait(Duration::from_secs(60));
    assert_eq!(rig.traffic[&VICTIM].sent_bytes, 3 * rig.traffic[&VICTIM].received_bytes);
}

#[test]
fn a_client_that_has_moved_is_challenged_at_once_however_much_there_is_to_acknowledge() {
    for gaps in 0..64 {
        let mut rig = Rig::new(Side::Server);
        let mut peer = rig.connected(parameters(&[]));
        for _ in 0..=gaps {
            rig.send(&mut peer, Data, &with_data(&[STREAM, 0, 0], b"x"));
            peer.number += 1;
        }
        peer.address.set_port(99);
        rig.send(&mut peer, Data, &ints(&[PING]));
        rig.engine.write(rig.last(Kind::Lane).expect("a lane").1, &[0; 5_000]);
        rig.exchange(&mut peer);
        rig.deliver(&mut peer);
        assert_eq!(peer.stream_bytes, 5_000, "with {gaps} gaps");
    }
}

#[test]
fn an_acknowledgment_that_does_not_fit_next_to_a_long_token_is_given_up() {
    let mut rig = Rig::new(Side::Client);
    let mut peer = rig.server(parameters(&[]), Some(&[0; 1_100]));
    for _ in 0..64 {
        rig.send(&mut peer, Initial, &ints(&[PING]));
        peer.number += 1 << 30;
    }
    assert_eq!(rig.ending(), None);
}

#[test]
fn a_close_with_a_large_code_and_a_long_reason_fits_the_path() {
    let mut rig = Rig::new(Side::Client);
    let peer = rig.connected(parameters(&[(MAX_PAYLOAD, 1_200)]));
    rig.engine.close(CONNECTION, u32::MAX, vec![b'x'; 2_000].into(), rig.now);
    rig.turn();
    assert_eq!(rig.traffic[&peer.address].undelivered.last().map(Vec::len), Some(1_200));
}

#[test]
fn a_close_does_not_wait_for_room_in_the_congestion_window() {
    let mut rig = Rig::new(Side::Client);
    let mut peer = rig.connected(parameters(&[]));
    rig.engine.open_lane(CONNECTION, 1);
    rig.engine.write(1, &[0; 100_000]);
    rig.wait(Duration::from_millis(5));
    rig.engine.close(CONNECTION, 0, "bye".into(), rig.now);
    rig.settle(&mut peer);
    assert_eq!(peer.latest.get(&APPLICATION_CLOSE), Some(&b"bye".to_vec()));
}

#[test]
fn early_lanes_that_the_new_server_has_no_room_for_end() {
    let mut rig = Rig::new(Side::Client);
    rig.connected(parameters(&[]));
    rig.server_tls = server_tls();
    let mut peer = rig.server(parameters(&[(STREAM_LIMIT, 1)]), None);
    assert!(rig.engine.open_lane(2, 1) && rig.engine.open_lane(2, 2));
    rig.settle(&mut peer);
    // The next lane gets the stream that the second one had.
    rig.send(&mut peer, Data, &ints(&[MAX_STREAMS, 2]));
    assert!(rig.engine.open_lane(2, 3));
    rig.wait(Duration::from_secs(60));
    rig.assert_empty();
    assert_eq!(rig.last(Kind::LaneEnded).map(|heard| heard.1), Some(2));
}

#[test]
fn a_client_that_finishes_its_handshake_as_it_is_dropped_is_not_announced() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.half_connected();
    rig.now += admission::HANDSHAKE_LIMIT;
    let finished = peer.due(Handshake);
    rig.send(&mut peer, Handshake, &finished);
    assert_eq!((rig.ending(), rig.last(Kind::Connected)), (Some("the handshake took too long"), None));
}

#[test]
fn connections_take_turns_at_a_full_socket() {
    let mut rig = Rig::with(Side::Client, Setup { seed: 0, mtu: 1_452, max_segments: 1 });
    let peers = [(); 3].map(|()| rig.connected(parameters(&[])));
    rig.wait(Duration::from_millis(10));
    rig.traffic.clear();
    rig.engine.socket.tap.as_mut().expect("a tap").capacity = 1;
    for id in 1..=3 {
        rig.engine.open_lane(id, id);
        rig.engine.write(id, &vec![0; 1 << 20]);
    }
    (0..4).for_each(|_| rig.turn());
    assert!(peers.iter().all(|peer| rig.traffic.contains_key(&peer.address)));
}

#[test]
fn a_client_whose_port_is_closed_has_until_its_next_ping_to_show_a_new_one() {
    let mut rig = Rig::new(Side::Server);
    let peer = rig.connected(parameters(&[]));
    rig.engine.on_closed_ports(vec![peer.address, VICTIM, peer.address], rig.now);
    rig.wait(Duration::from_secs(6));
    assert_eq!(rig.ending(), None);
    rig.wait(Duration::from_secs(2));
    assert_eq!(rig.ending(), Some(CLOSED_PORT));
}

#[test]
fn a_closing_server_drops_a_client_whose_port_is_closed_after_a_few_round_trips() {
    for is_reported_first in [true, false] {
        let mut rig = Rig::new(Side::Server);
        let peer = rig.connected(parameters(&[]));
        if !is_reported_first {
            rig.engine.hand_over();
        }
        rig.engine.on_closed_ports(vec![peer.address; 2], rig.now);
        rig.turn();
        rig.engine.hand_over();
        rig.wait(Duration::from_millis(20));
        assert_eq!(rig.ending(), None);
        rig.wait(Duration::from_millis(80));
        assert_eq!(rig.ending(), Some(CLOSED_PORT));
    }
}

#[test]
fn a_closing_server_keeps_a_client_that_is_silent_or_responds_to_forged_reports() {
    let mut rig = Rig::new(Side::Server);
    let [_silent, mut peer] = [(); 2].map(|()| rig.connected(parameters(&[])));
    rig.engine.hand_over();
    rig.engine.on_closed_ports(vec![peer.address; 2], rig.now);
    rig.send(&mut peer, Data, &ints(&[PING]));
    rig.wait(Duration::from_secs(20));
    assert_eq!(rig.ending(), None);
}

#[test]
fn two_reports_of_a_closed_port_count_together_unless_the_peer_was_heard_between_them() {
    let mut rig = Rig::new(Side::Client);
    let mut peer = rig.connected(parameters(&[]));
    for is_heard in [true, false, false] {
        assert_eq!(rig.ending(), None);
        rig.engine.on_closed_ports(vec![peer.address], rig.now);
        rig.wait(Duration::from_secs(2));
        if is_heard {
            rig.send(&mut peer, Data, &ints(&[PING]));
        }
    }
    assert_eq!(rig.ending(), Some(CLOSED_PORT));
}

#[test]
fn a_client_does_not_read_its_own_early_data() {
    let mut rig = Rig::new(Side::Client);
    rig.connected(parameters(&[]));
    // With ids that are the same in both directions, a packet can be sent back as it is.
    let id = ConnectionId::new(&[7; 8]);
    let mut config = EndpointConfig::default();
    config.cid_generator(move || Box::new(SameId(id)));
    let (config, first) = (Arc::new(config), rig.config.clone());
    let mut rig = Rig::new(Side::Client);
    rig.engine.endpoint = Endpoint::new(config, None, true, None);
    rig.config = first;
    rig.config.initial_dst_cid_provider(Arc::new(move || id));
    let peer = rig.server(parameters(&[]), None);
    assert!(rig.engine.open_lane(CONNECTION, 1) && rig.engine.write(1, b"request"));
    rig.wait(Duration::from_millis(100));
    let sent = std::mem::take(&mut rig.traffic.get_mut(&peer.address).expect("traffic").undelivered);
    assert!(!sent.is_empty());
    sent.iter().for_each(|datagram| rig.feed(peer.address, datagram));
    rig.turn();
    assert_eq!((rig.last(Kind::Data), rig.ending()), (None, None));
}

struct SameId(ConnectionId);

impl ConnectionIdGenerator for SameId {
    fn generate_cid(&mut self) -> ConnectionId {
        self.0
    }

    fn cid_len(&self) -> usize {
        self.0.len()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

#[test]
fn a_packet_behind_one_with_another_connection_id_is_ignored() {
    for is_same_id in [true, false] {
        let mut rig = Rig::new(Side::Server);
        let mut peer = rig.connected(parameters(&[]));
        let junk = with_data(&[], &[0; 30]);
        let first = [peer.long_header(0xe0), junk].concat();
        peer.engine_id[1] ^= u8::from(!is_same_id);
        rig.feed(peer.address, &[first, peer.packet(Data, &with_data(&[STREAM, 0, 1], b"x"))].concat());
        rig.turn();
        assert_eq!(rig.last(Kind::Lane).is_some(), is_same_id);
    }
}

#[test]
fn a_forged_retry_does_not_end_the_handshake_of_a_server() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.half_connected();
    rig.feed(peer.address, &peer.retry(&[0; 8], b"token"));
    rig.settle(&mut peer);
    assert_eq!((rig.last(Kind::Connected).is_some(), rig.ending()), (true, None));
}

#[test]
fn forged_retries_do_not_keep_a_silent_connection_open() {
    for side in [Side::Server, Side::Client] {
        let mut rig = Rig::new(side);
        let peer = rig.connected(parameters(&[]));
        for _ in 0..6 {
            rig.wait(Duration::from_secs(10));
            rig.feed(peer.address, &peer.retry(&[0; 8], b"token"));
        }
        rig.assert_empty();
    }
}

#[test]
fn ids_that_go_round_skip_the_connections_and_lanes_of_others() {
    let mut rig = Rig::new(Side::Server);
    let mut ids = BTreeSet::new();
    for _ in 0..3 {
        rig.engine.last_id = u32::MAX;
        let mut peer = rig.connected(parameters(&[]));
        rig.engine.last_id = u32::MAX;
        rig.send(&mut peer, Data, &with_data(&[STREAM, 0, 1], b"x"));
        ids.extend([Kind::Connected, Kind::Lane].map(|kind| rig.last(kind).expect("an event").1));
    }
    assert_eq!(ids.len(), 6);
}

#[test]
fn an_id_is_free_only_when_javascript_has_handled_its_end() {
    let mut rig = Rig::new(Side::Server);
    let mut peer = rig.connected(parameters(&[]));
    rig.send(&mut peer, Data, &with_data(&[STREAM, 4, 1], b"x"));
    rig.feed(peer.address, &peer.packet(Data, &ints(&[RESET_STREAM, 0, 0, 0])));
    rig.engine.flush(rig.now);
    rig.engine.drop_broken(0);
    let first_free = |engine: &mut Engine| {
        engine.last_id = u32::MAX;
        engine.new_id() - ENGINE_IDS
    };
    assert_eq!(first_free(&mut rig.engine), 4);
    while take_event(&mut rig.engine).is_some() {
        assert_eq!(first_free(&mut rig.engine), 4);
    }
    assert_eq!(first_free(&mut rig.engine), 1);
}

#[test]
fn a_client_cannot_use_the_ids_of_a_closed_connection_until_it_is_gone() {
    let mut rig = Rig::new(Side::Client);
    let peers = [(); 2].map(|()| rig.connected(parameters(&[])));
    assert!(rig.engine.open_lane(CONNECTION, 7));
    rig.engine.close(CONNECTION, 0, Bytes::new(), rig.now);
    assert!(!rig.engine.open_lane(2, 7));
    rig.engine.connect(CONNECTION, peers[0].address, "localhost", client_config(), rig.now);
    rig.wait(Duration::from_secs(3));
    assert_eq!(rig.ending(), Some("the id of the connection is still in use"));
    assert!(rig.engine.open_lane(2, 7));
}
