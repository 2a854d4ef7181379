//! Chains of certificates, honest and made up, at both sides.

use ring::signature::{Ed25519KeyPair, KeyPair};

use super::rig::{OTHER_RIG, Rig};
use super::*;
use crate::chains::CHECKED;

#[test]
fn made_up_intermediates_with_the_name_of_the_authority_cost_one_check_each() {
    let made_up = [2, 3, 4, 5].map(|key| authority(("root", key), ("root", key)));
    let chain = [&[leaf(("root", 2))], &made_up[..]].concat();
    assert_eq!(check(&chain, &[authority(ROOT, ROOT)]), (false, 5));
}

#[test]
fn a_signature_that_was_good_once_does_not_vouch_for_another_certificate() {
    let real = authority(("middle", 2), ROOT);
    let mut forged = authority(("middle", 3), ROOT);
    let at = real.len() - 64;
    forged[at..].copy_from_slice(&real[at..]);
    assert!(!check(&[leaf(("middle", 3)), real, forged], &[authority(ROOT, ROOT)]).0);
}

#[test]
fn a_chain_through_an_authority_that_has_changed_its_key_twice_is_accepted() {
    let (second, third) = (("root", 2), ("root", 3));
    let middle = authority(("middle", 4), third);
    let chain = [leaf(("middle", 4)), middle, authority(third, third), authority(second, ROOT), authority(third, second)];
    assert!(check(&chain, &[authority(ROOT, ROOT)]).0);
}

#[test]
fn the_last_of_twenty_authorities_with_the_same_name_is_found() {
    let authorities: Vec<_> = (1..=20).map(|key| authority(("root", key), ("root", key))).collect();
    assert_eq!(check(&[leaf(("root", 20))], &authorities), (true, 20));
}

#[test]
fn intermediates_beyond_16_kib_are_not_tried() {
    for (bytes, is_accepted) in [(15_500, true), (16_100, false)] {
        let chain = [leaf(("middle", 2)), authority((&"x".repeat(bytes), 3), ROOT), authority(("middle", 2), ROOT)];
        assert_eq!(check(&chain, &[authority(ROOT, ROOT)]).0, is_accepted);
    }
}

/// Whether a peer with this chain is accepted, and after how many checks of signatures. Both sides must agree.
fn check(chain: &[Vec<u8>], authorities: &[Vec<u8>]) -> (bool, usize) {
    let (cert, ca) = (to_pem(chain), to_pem(authorities));
    let (shown, trusting) = (Identity { cert: &cert, key: PEM, ca: PEM }, Identity { cert: PEM, key: PEM, ca: &ca });
    let pin = || {
        vec![Pin {
            der: CertificateDer::from_pem_slice(PEM).expect("a certificate").to_vec(),
            valid_from: 0.0,
            valid_to: f64::MAX,
            is_self_signed: false,
        }]
    };
    let of_client = handshake(tls::client(&shown, ALPN, pin()), tls::server(&trusting, ALPN, ClientAuth::Require, Vec::new()));
    let of_server = handshake(tls::client(&trusting, ALPN, Vec::new()), tls::server(&shown, ALPN, ClientAuth::None, Vec::new()));
    assert_eq!(of_client, of_server);
    of_client
}

fn handshake(client_config: Result<ClientConfig, tls::Failure>, server_config: Result<ServerConfig, tls::Failure>) -> (bool, usize) {
    let (mut client, mut server) = (Rig::new(Side::Client), Rig::new(Side::Server));
    server.engine.serve(server_config.expect("a server"), 10, 512 << 20);
    client.engine.connect(CONNECTION, OTHER_RIG, "localhost", client_config.expect("a client"), client.now);
    CHECKED.set(0);
    for _ in 0..50 {
        client.talk_to(&mut server, Duration::from_millis(5));
    }
    (server.last(Kind::Connected).is_some(), CHECKED.get())
}

/// A name, and the number of a key.
type Subject<'a> = (&'a str, u8);
const ROOT: Subject = ("root", 1);

fn authority(subject: Subject, issuer: Subject) -> Vec<u8> {
    let is_authority = der(SEQUENCE, &[b"\x06\x03\x55\x1d\x13\x04\x05\x30\x03\x01\x01\xff"]);
    certificate((subject.0, &key(subject.1)), issuer, &is_authority)
}

/// For `localhost`, with the key of `PEM`.
fn leaf(issuer: Subject) -> Vec<u8> {
    let key = rustls::pki_types::PrivateKeyDer::from_pem_slice(PEM).expect("a key");
    let key = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.secret_der()).expect("a key");
    certificate(("leaf", &key), issuer, &der(SEQUENCE, &[b"\x06\x03\x55\x1d\x11\x04\x0d\x30\x0b\x82\x09localhost"]))
}

/// RFC 5280, 4.1.
fn certificate((subject, subject_key): (&str, &Ed25519KeyPair), issuer: Subject, extension: &[u8]) -> Vec<u8> {
    let name = |text: &str| der(SEQUENCE, &[text.as_bytes()]);
    let (version_and_serial, ed25519) = (b"\xa0\x03\x02\x01\x02\x02\x01\x01", b"\x30\x05\x06\x03\x2b\x65\x70");
    let validity = der(SEQUENCE, &[b"\x18\x0f20000101000000Z\x18\x0f29990101000000Z"]);
    let public_key = der(SEQUENCE, &[ed25519, &der(BITS, &[&[0], subject_key.public_key().as_ref()])]);
    let extensions = der(0xa3, &[&der(SEQUENCE, &[extension])]);
    let signed = der(SEQUENCE, &[version_and_serial, ed25519, &name(issuer.0), &validity, &name(subject), &public_key, &extensions]);
    der(SEQUENCE, &[&signed, ed25519, &der(BITS, &[&[0], key(issuer.1).sign(&signed).as_ref()])])
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("a key")
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let head = match (contents.len() as u16).to_be_bytes() {
        [0, low @ ..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, contents].concat()
}

fn to_pem(certificates: &[Vec<u8>]) -> Vec<u8> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut pem = Vec::new();
    for certificate in certificates {
        pem.extend(b"-----BEGIN CERTIFICATE-----\n");
        for three in certificate.chunks(3) {
            let bits = three.iter().zip([16, 8, 0]).fold(0, |bits, (&byte, shift)| bits | usize::from(byte) << shift);
            pem.extend((0..4).map(|at| if at <= three.len() { DIGITS[bits >> (18 - 6 * at) & 63] } else { b'=' }));
        }
        pem.extend(b"\n-----END CERTIFICATE-----\n");
    }
    pem
}

const SEQUENCE: u8 = 0x30;
const BITS: u8 = 0x03;
