//! Which messages of a TLS 1.3 handshake OpenSSL may read. It parses them before it checks anything, and a stranger can make that slow.
//!
//! A key on an elliptic curve of the sender's own making takes 0.2 s to decode, and a chain has room for dozens. Other messages take quadratic time: a ClientHello, the
//! algorithms in a CertificateRequest, and distribution points that each copy the name of their issuer.

/// `message` begins with its type and length (RFC 8446, 4). A malformed one counts as costly, because OpenSSL also reads forms that this does not.
pub fn is_costly(message: &[u8]) -> bool {
    match message {
        [CLIENT_HELLO, ..] => message.len() > MAX_HELLO_BYTES,
        [CERTIFICATE, _, _, _, body @ ..] => body.len() > MAX_CHAIN_BYTES || check_chain(body).is_none(),
        [CERTIFICATE_REQUEST, _, _, _, body @ ..] => check_request(body).is_none(),
        // RpcNet does not offer that.
        [COMPRESSED_CERTIFICATE, ..] => true,
        _ => false,
    }
}

/// RFC 8446, 4.3.2. Its list of authorities may be long.
fn check_request(body: &[u8]) -> Option<()> {
    let mut body = Reader(body);
    let _context = body.vector(1)?;
    let mut extensions = body.vector(2)?;
    while !extensions.0.is_empty() {
        let (kind, content) = (extensions.take(2)?, extensions.vector(2)?);
        if matches!(kind, SIGNATURE_ALGORITHMS | SIGNATURE_ALGORITHMS_CERT) && content.0.len() > MAX_ALGORITHMS_BYTES {
            return None;
        }
    }
    Some(())
}

/// RFC 8446, 4.4.2.
fn check_chain(body: &[u8]) -> Option<()> {
    let mut body = Reader(body);
    let _context = body.vector(1)?;
    let mut entries = body.vector(3)?;
    for _ in 0..MAX_CERTIFICATES {
        if entries.0.is_empty() {
            break;
        }
        check_certificate(entries.vector(3)?)?;
        let _extensions = entries.vector(2)?;
    }
    entries.0.is_empty().then_some(())
}

/// RFC 5280, 4.1.
fn check_certificate(mut certificate: Reader) -> Option<()> {
    let mut fields = certificate.element(SEQUENCE)?.element(SEQUENCE)?;
    fields.optional(VERSION)?;
    // The serial number, signature algorithm, issuer, validity and subject.
    for tag in [INTEGER, SEQUENCE, SEQUENCE, SEQUENCE, SEQUENCE] {
        fields.element(tag)?;
    }
    check_key(fields.element(SEQUENCE)?)?;
    for tag in UNIQUE_IDS {
        fields.optional(tag)?;
    }
    if fields.0.is_empty() { Some(()) } else { check_extensions(fields.element(EXTENSIONS)?.element(SEQUENCE)?) }
}

fn check_key(mut info: Reader) -> Option<()> {
    let mut algorithm = info.element(SEQUENCE)?;
    match algorithm.element(OBJECT_ID)?.0 {
        ELLIPTIC_CURVE => is_common_curve(algorithm.element(OBJECT_ID)?.0).then_some(()),
        RSA | RSA_PSS => check_rsa_key(info.element(BIT_STRING)?),
        ED25519 | ED448 => Some(()),
        // ML-DSA and SLH-DSA.
        [0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03, 17..=31] => Some(()),
        _ => None,
    }
}

/// A compressed point on P-224 takes milliseconds to decode, and binary curves are slow to verify.
fn is_common_curve(name: &[u8]) -> bool {
    // The last ones are brainpoolP256r1, P384r1 and P512r1 (RFC 5639, 4.1).
    matches!(name, P_256 | P_384 | P_521 | SECP_256_K1 | [0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 7 | 11 | 13])
}

/// RFC 8017, A.1.1. With a long exponent, verifying takes as long as signing.
fn check_rsa_key(mut bits: Reader) -> Option<()> {
    let _unused_bits = bits.take(1)?;
    let mut key = bits.element(SEQUENCE)?;
    let _modulus = key.element(INTEGER)?;
    (key.element(INTEGER)?.0.len() <= MAX_EXPONENT_BYTES).then_some(())
}

/// Each distribution point must have a full name, as RFC 5280, 4.2.1.13 advises.
fn check_extensions(mut extensions: Reader) -> Option<()> {
    while !extensions.0.is_empty() {
        let mut extension = extensions.element(SEQUENCE)?;
        if extension.element(OBJECT_ID)?.0 != DISTRIBUTION_POINTS {
            continue;
        }
        extension.optional(BOOLEAN)?;
        let mut points = extension.element(OCTET_STRING)?.element(SEQUENCE)?;
        while !points.0.is_empty() {
            points.element(SEQUENCE)?.element(POINT_NAME)?.element(FULL_NAME)?;
        }
    }
    Some(())
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Bytes that follow their length, which has `length_bytes`.
    fn vector(&mut self, length_bytes: usize) -> Option<Self> {
        let length = self.take(length_bytes)?.iter().fold(0, |length, &byte| length << 8 | usize::from(byte));
        self.take(length).map(Reader)
    }

    /// The content of the next element of DER, if it has this tag.
    fn element(&mut self, tag: u8) -> Option<Self> {
        match *self.take(2)? {
            [found, _] if found != tag => None,
            [_, length @ ..=0x7f] => self.take(length.into()).map(Reader),
            [_, form @ 0x81..=0x83] => self.vector((form & 0x7f).into()),
            _ => None,
        }
    }

    /// Skips the next element if it has this tag.
    fn optional(&mut self, tag: u8) -> Option<()> {
        if self.0.first() == Some(&tag) { self.element(tag).map(drop) } else { Some(()) }
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }
}

const CLIENT_HELLO: u8 = 1;
const CERTIFICATE: u8 = 11;
const CERTIFICATE_REQUEST: u8 = 13;
const COMPRESSED_CERTIFICATE: u8 = 25;
const SIGNATURE_ALGORITHMS: &[u8] = &[0, 13];
const SIGNATURE_ALGORITHMS_CERT: &[u8] = &[0, 50];

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UNIQUE_IDS: [u8; 2] = [0x81, 0x82];
const EXTENSIONS: u8 = 0xa3;
const POINT_NAME: u8 = 0xa0;
const FULL_NAME: u8 = 0xa0;

const DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 0x1f];
const ELLIPTIC_CURVE: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const P_256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
const P_384: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
const P_521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
const SECP_256_K1: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x0a];
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const ED448: &[u8] = &[0x2b, 0x65, 0x71];

/// An ordinary one has up to 2 KB, and the client's certificate in its session ticket.
const MAX_HELLO_BYTES: usize = 16_384;
/// Ordinary chains have 1 to 5 KB, and three certificates with post-quantum keys up to 23.
const MAX_CHAIN_BYTES: usize = 24_576;
/// Two bytes each; about 50 are registered.
const MAX_ALGORITHMS_BYTES: usize = 512;
/// Nearly all keys have 65,537, which takes three.
const MAX_EXPONENT_BYTES: usize = 5;
/// As in Java.
const MAX_CERTIFICATES: usize = 10;
