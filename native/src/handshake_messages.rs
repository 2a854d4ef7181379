//! Which messages of a TLS 1.3 handshake OpenSSL may read. It parses them before it checks anything, and a stranger can make that slow.
//!
//! A key on an elliptic curve of the sender's own making takes 0.2 s to decode, and a chain has room for dozens. The time for a ClientHello is quadratic in its
//! length.

/// `message` begins with its type and length (RFC 8446, 4). A malformed chain counts as costly, because OpenSSL also reads forms that this does not.
pub fn is_costly(message: &[u8]) -> bool {
    match message {
        [CLIENT_HELLO, ..] => message.len() > MAX_HELLO_BYTES,
        [CERTIFICATE, _, _, _, body @ ..] => body.len() > MAX_CHAIN_BYTES || check_chain(body).is_none(),
        // RpcNet does not offer that.
        [COMPRESSED_CERTIFICATE, ..] => true,
        _ => false,
    }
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
        check_key(entries.vector(3)?)?;
        let _extensions = entries.vector(2)?;
    }
    entries.0.is_empty().then_some(())
}

/// RFC 5280, 4.1.
fn check_key(mut certificate: Reader) -> Option<()> {
    let mut fields = certificate.element(SEQUENCE)?.element(SEQUENCE)?;
    if fields.0.first() == Some(&VERSION) {
        fields.element(VERSION)?;
    }
    // The serial number, signature algorithm, issuer, validity and subject.
    for tag in [INTEGER, SEQUENCE, SEQUENCE, SEQUENCE, SEQUENCE] {
        fields.element(tag)?;
    }
    let mut algorithm = fields.element(SEQUENCE)?.element(SEQUENCE)?;
    match algorithm.element(OBJECT_ID)?.0 {
        // Only a curve with a name (RFC 5480, 2.1.1).
        ELLIPTIC_CURVE => algorithm.element(OBJECT_ID).map(drop),
        RSA | RSA_PSS | ED25519 | ED448 => Some(()),
        // ML-DSA and SLH-DSA.
        [0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03, 17..=31] => Some(()),
        _ => None,
    }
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

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }
}

const CLIENT_HELLO: u8 = 1;
const CERTIFICATE: u8 = 11;
const COMPRESSED_CERTIFICATE: u8 = 25;

const INTEGER: u8 = 0x02;
const OBJECT_ID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;

const ELLIPTIC_CURVE: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const ED448: &[u8] = &[0x2b, 0x65, 0x71];

/// An ordinary one has up to 2 KB, and the client's certificate in its session ticket.
const MAX_HELLO_BYTES: usize = 16_384;
/// Ordinary chains have 1 to 5 KB, and three certificates with post-quantum keys up to 23.
const MAX_CHAIN_BYTES: usize = 24_576;
/// As in Java.
const MAX_CERTIFICATES: usize = 10;
