//! What OpenSSL may read. `test/integration/transports/tls-peers.test.ts` has the cases that a peer of Node.js can send.

use crate::handshake_messages::is_costly;

#[test]
fn a_certificate_request_may_list_many_authorities_but_few_algorithms() {
    let request = |kind: u8, length: usize| {
        let extension = [&[0, kind], &vector(2, &vec![4; length])[..]].concat();
        message(13, &[vector(1, &[]), vector(2, &extension)].concat())
    };
    assert!(!is_costly(&request(47, 30_000)));
    for kind in [13, 50] {
        assert!(!is_costly(&request(kind, 100)));
        assert!(is_costly(&request(kind, 600)));
    }
}

#[test]
fn a_distribution_point_needs_a_full_name() {
    assert!(!is_costly(&chain_with_point(&der(0xa0, &der(0xa0, &der(0x86, b"http://a"))))));
    assert!(is_costly(&chain_with_point(&der(0xa0, &der(0xa1, &[])))));
    // OpenSSL also takes a tag in its long form, and an indefinite length.
    assert!(is_costly(&chain_with_point(&[0xbf, 0, 2, 0xa1, 0])));
    assert!(is_costly(&chain_with_point(&[0xa0, 0x80, 0xa1, 0, 0, 0])));
}

#[test]
fn a_chain_that_ends_too_soon_is_refused() {
    let chain = chain_with_point(&der(0xa0, &der(0xa0, &[])));
    assert!((4..chain.len()).all(|length| is_costly(&chain[..length])));
}

fn chain_with_point(point: &[u8]) -> Vec<u8> {
    let sequence = |content: &[u8]| der(0x30, content);
    let extension = [der(6, &[0x55, 0x1d, 0x1f]), der(4, &sequence(&sequence(point)))].concat();
    let key = sequence(&sequence(&der(6, &[0x2b, 0x65, 0x70])));
    let fields = [der(2, &[1]), sequence(&[]).repeat(4), key, der(0xa3, &sequence(&sequence(&extension)))].concat();
    let entry = [vector(3, &sequence(&sequence(&fields))), vector(2, &[])].concat();
    message(11, &[vector(1, &[]), vector(3, &entry)].concat())
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [vec![kind], vector(3, body)].concat()
}

/// Only for up to 127 bytes.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    [vec![tag], vector(1, content)].concat()
}

fn vector(length_bytes: usize, content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[4 - length_bytes..], content].concat()
}
