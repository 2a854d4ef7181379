//! What a socket does when the system refuses a datagram.

use quinn_proto::{EcnCodepoint, Transmit};

use super::*;

#[test]
fn an_address_that_the_system_refuses_turns_off_neither_offload_nor_ecn() {
    let (mut socket, mut receiver) = (open(), open());
    let (segments, address) = (socket.max_segments(), receiver.local_address().expect("an address"));
    for segment_size in [None, Some(50)] {
        socket.send(Transmit { segment_size, ..to(ANY_PORT) }, &[0; 100]);
        socket.send(Transmit { segment_size, src_ip: Some([224, 0, 0, 1].into()), ..to(address) }, &[0; 100]);
    }
    socket.send(to(address), &[0; 100]);
    assert_eq!((socket.max_segments(), next_origin(&mut receiver).ecn), (segments, Some(EcnCodepoint::Ect0)));
}

#[test]
fn offload_that_the_system_refuses_stays_off() {
    let (mut socket, receiver) = (open(), open());
    // Offload needs checksums.
    let on: libc::c_int = 1;
    // SAFETY: the socket is open, and the value has the size given beside it.
    assert_eq!(unsafe { libc::setsockopt(socket.raw(), libc::SOL_SOCKET, libc::SO_NO_CHECK, (&raw const on).cast(), 4) }, 0);
    socket.send(Transmit { segment_size: Some(50), ..to(receiver.local_address().expect("an address")) }, &[0; 100]);
    socket.send(to(ANY_PORT), &[0; 100]);
    assert_eq!(socket.max_segments(), 1);
}

fn open() -> Socket {
    Socket::bind(ANY_PORT, Sharing::Never).expect("a free port")
}

fn to(destination: SocketAddr) -> Transmit {
    Transmit { destination, ecn: Some(EcnCodepoint::Ect0), size: 100, segment_size: None, src_ip: None }
}

fn next_origin(socket: &mut Socket) -> Origin {
    let mut found = None;
    (0..1_000_000)
        .find_map(|_| {
            socket.receive(|origin, _| found = Some(origin));
            found
        })
        .expect("a datagram")
}
