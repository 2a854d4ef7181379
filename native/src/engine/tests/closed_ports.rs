//! What an engine reads from its socket before it gives up a peer whose port seems to be closed.

use super::busy_loop::{count_unread, fill};
use super::pair::{Pair, clock};
use super::*;

/// The two ways in which a client learns that its server may be gone.
const HINTS: [fn(&mut Pair); 2] = [
    |pair| pair.client.on_closed_ports(vec![pair.server.socket().local_address().expect("an address"); 2], clock()),
    |pair| pair.client.check_peer(CONNECTION, clock()),
];

#[test]
fn responses_in_the_socket_are_delivered_and_are_no_sign_of_life() {
    for hint in HINTS {
        let (mut pair, lane) = with_request();
        fill(&pair.client, 100);
        pair.server.write(lane, b"response");
        pair.server.flush(clock() + LATER);
        hint(&mut pair);
        pair.client.flush(clock());
        let events = events_after_deadline(&mut pair.client);
        assert_eq!(events.iter().map(|event| event.0).collect::<Vec<_>>(), [Kind::Data as u32, Kind::Closed as u32]);
        assert_eq!(events[0].2, b"response");
    }
}

#[test]
fn a_server_stays_connected_if_its_response_to_the_ping_waits_behind_other_datagrams() {
    for hint in HINTS {
        let (mut pair, _) = with_request();
        hint(&mut pair);
        pair.client.flush(clock() + LATER);
        fill(&pair.client, 100);
        pair.server.receive(clock());
        pair.server.flush(clock());
        pair.server.expire(clock() + LATER);
        pair.server.flush(clock() + LATER);
        assert_eq!(events_after_deadline(&mut pair.client), []);
    }
}

#[test]
fn the_closed_port_of_a_client_does_not_make_a_server_read_its_socket_empty() {
    let (mut pair, _) = with_request();
    fill(&pair.server, 100);
    pair.server.on_closed_ports(vec![pair.client.socket().local_address().expect("an address"); 2], clock());
    pair.server.flush(clock());
    assert_eq!(events_after_deadline(&mut pair.server)[0].0, Kind::Closed as u32);
    assert!(count_unread(&mut pair.server) >= 100);
}

/// Returns a pair whose server has received a request, and the server's lane of that request.
fn with_request() -> (Pair, u32) {
    let mut pair = Pair::connect(bind_server());
    pair.open(1, b"request");
    let lane = pair.wait_for(Kind::Data).1;
    pair.work();
    while take_event(&mut pair.client).is_some() {}
    (pair, lane)
}

fn events_after_deadline(engine: &mut Engine) -> Vec<Heard> {
    let now = clock() + Duration::from_secs(15);
    engine.expire(now);
    engine.flush(now);
    std::iter::from_fn(|| take_event(engine)).collect()
}

/// Long enough that neither pacing nor a delayed acknowledgment holds back a datagram.
const LATER: Duration = Duration::from_secs(1);
