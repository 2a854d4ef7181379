//! A QUIC client or server that has keys but follows no rules: it packs any frames into any kind of packet. It has no socket and no clock, and never
//! sends anything again.

use quinn_proto::ConnectionId;
use quinn_proto::crypto::rustls::QuicServerConfig;
use quinn_proto::crypto::{HeaderKey, PacketKey, ServerConfig as _};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{PrivateKeyDer, ServerName, UnixTime};
use rustls::quic::{self, DirectionalKeys, KeyChange, Secrets, Version};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use super::wire::*;
use super::*;

/// The kinds of packets, numbered as in a long header (RFC 9000, 17.2).
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Level {
    Initial,
    Early,
    Handshake,
    Data,
}
use Level::*;

pub struct RawPeer {
    pub address: SocketAddr,
    pub id: Vec<u8>,
    pub engine_id: Vec<u8>,
    /// What a client shows in its Initial packets.
    pub token: Vec<u8>,
    /// Of the next packet, at any level.
    pub number: u64,
    /// Flipped in the first byte of the next packet, under its protection.
    pub flipped_bits: u8,
    /// The data of the engine's latest frame of each type.
    pub latest: BTreeMap<u64, Vec<u8>>,
    /// How much the engine has sent on streams, repeats included.
    pub stream_bytes: usize,
    /// What the Initial keys come from. A client sends all its Initials there: at another id, a server that has forgotten it would read random bits.
    initial_id: Vec<u8>,
    side: Side,
    tls: quic::Connection,
    tls_level: Level,
    spaces: [Space; 4],
    secrets: Option<Secrets>,
    key_phase: u8,
}

#[derive(Default)]
struct Space {
    sealing: Option<DirectionalKeys>,
    opening: Option<DirectionalKeys>,
    received: BTreeSet<u64>,
    owes_ack: bool,
    tls_output: Vec<u8>,
    tls_sent: usize,
    tls_read: u64,
}

impl RawPeer {
    pub fn client(address: SocketAddr, config: &Arc<rustls::ClientConfig>, parameters: Parameters) -> RawPeer {
        let name = "localhost".try_into().expect("a name");
        let tls = quic::ClientConnection::new(Arc::clone(config), Version::V1, name, encode(&parameters)).expect("a client");
        let mut peer = RawPeer::new(address, tls.into(), &parameters);
        peer.engine_id = u64::from(address.port()).to_be_bytes().to_vec();
        peer.set_initial_keys(&peer.engine_id.clone());
        peer.spaces[Early as usize].sealing = peer.tls.zero_rtt_keys();
        peer.write_tls();
        peer
    }

    /// `parameters` must have the `FIRST_ID` that the client chose.
    pub fn server(address: SocketAddr, config: &Arc<rustls::ServerConfig>, parameters: Parameters) -> RawPeer {
        let tls = quic::ServerConnection::new(Arc::clone(config), Version::V1, encode(&parameters)).expect("a server");
        let mut peer = RawPeer::new(address, tls.into(), &parameters);
        peer.set_initial_keys(parameters.get(&RETRY_ID).unwrap_or(&parameters[&FIRST_ID]));
        peer
    }

    fn new(address: SocketAddr, tls: quic::Connection, parameters: &Parameters) -> RawPeer {
        RawPeer {
            address,
            id: parameters[&SOURCE_ID].clone(),
            engine_id: Vec::new(),
            token: Vec::new(),
            number: 0,
            flipped_bits: 0,
            latest: BTreeMap::new(),
            stream_bytes: 0,
            initial_id: Vec::new(),
            side: if matches!(tls, quic::Connection::Client(_)) { Side::Client } else { Side::Server },
            tls,
            tls_level: Initial,
            spaces: Default::default(),
            secrets: None,
            key_phase: 0,
        }
    }

    pub fn can_send(&self, level: Level) -> bool {
        self.spaces[level as usize].sealing.is_some()
    }

    /// A protected packet. The Initial of a client is padded to the size that servers ask for.
    pub fn packet(&mut self, level: Level, frames: &[u8]) -> Vec<u8> {
        let mut packet = match level {
            Data => [&[0x43 | self.key_phase][..], &self.engine_id].concat(),
            Initial => [self.long_header(0xc3), with_data(&[], &self.token)].concat(),
            _ => self.long_header(0xc3 | (level as u8) << 4),
        };
        packet[0] ^= std::mem::take(&mut self.flipped_bits);
        let least = if level == Initial && self.side.is_client() { 1_198 - packet.len() } else { 0 };
        let length = least.max(4 + frames.len() + TAG_BYTES);
        if level != Data {
            packet.extend(ints(&[length as u64]));
        }
        let number_at = packet.len();
        packet.extend((self.number as u32).to_be_bytes());
        packet.extend(frames);
        packet.resize(number_at + length, 0);
        let keys = self.spaces[level as usize].sealing.as_ref().expect("keys");
        keys.packet.encrypt(self.number, &mut packet, number_at + 4);
        keys.header.encrypt(number_at, &mut packet);
        self.number += 1;
        packet
    }

    pub fn long_header(&self, first: u8) -> Vec<u8> {
        let to = if first >> 4 == 0xc && self.side.is_client() { &self.initial_id } else { &self.engine_id };
        [vec![first, 0, 0, 0, 1], with_data(&[], to), with_data(&[], &self.id)].concat()
    }

    pub fn retry(&self, first_id: &[u8], token: &[u8]) -> Vec<u8> {
        let packet = [&self.long_header(0xf0), token].concat();
        let tag = QuicServerConfig::try_from(server_tls()).expect("a server").retry_tag(1, &ConnectionId::new(first_id), &packet);
        [&packet[..], &tag].concat()
    }

    pub fn stateless_reset(&self) -> Vec<u8> {
        [&[0x40][..], &self.engine_id, &[0; 20], &RESET_TOKEN].concat()
    }

    /// The frames that an honest peer would send now: an acknowledgment, its part of the handshake, and the answer to a challenge.
    pub fn due(&mut self, level: Level) -> Vec<u8> {
        let mut frames =
            if std::mem::take(&mut self.spaces[level as usize].owes_ack) { self.ack(level, 0, usize::MAX) } else { Vec::new() };
        frames.extend(self.crypto(level, 1_000));
        if level == Data
            && let Some(challenge) = self.latest.remove(&PATH_CHALLENGE)
        {
            frames.extend([ints(&[PATH_RESPONSE]), challenge].concat());
        }
        frames
    }

    /// A frame with up to so many of the next bytes of TLS, if there are any.
    pub fn crypto(&mut self, level: Level, limit: usize) -> Vec<u8> {
        let space = &mut self.spaces[level as usize];
        let Some(data) = space.tls_output[space.tls_sent..].chunks(limit).next() else { return Vec::new() };
        let frame = with_data(&[CRYPTO, space.tls_sent as u64], data);
        space.tls_sent += data.len();
        frame
    }

    /// A frame that acknowledges up to `count` of the latest packets, if there are any.
    pub fn ack(&self, level: Level, delay: u64, count: usize) -> Vec<u8> {
        let numbers: Vec<u64> = self.spaces[level as usize].received.iter().rev().take(count).copied().collect();
        let ranges: Vec<_> = numbers.chunk_by(|high, low| *high == low + 1).take(20).collect();
        let Some(first) = ranges.first() else { return Vec::new() };
        let mut fields = vec![ACK, first[0], delay, ranges.len() as u64 - 1, first.len() as u64 - 1];
        fields.extend(ranges.windows(2).flat_map(|two| [two[0][0] - two[0].len() as u64 - two[1][0] - 1, two[1].len() as u64 - 1]));
        ints(&fields)
    }

    pub fn update_keys(&mut self) {
        if let (Some(secrets), Space { sealing: Some(sealing), opening: Some(opening), .. }) =
            (&mut self.secrets, &mut self.spaces[Data as usize])
        {
            let next = secrets.next_packet_keys();
            (sealing.packet, opening.packet) = (next.local, next.remote);
            self.key_phase ^= KEY_PHASE;
        }
    }

    /// Reads a datagram of the engine, and skips packets for which it has no keys.
    pub fn receive(&mut self, mut datagram: &[u8]) {
        while let Some(first) = datagram.first() {
            if first & 0x80 == 0 {
                return self.open(Data, datagram.to_vec(), 1 + self.id.len());
            }
            let (version, mut rest) = datagram[1..].split_at(4);
            if version == [0; 4] {
                return;
            }
            take_data(&mut rest);
            self.engine_id = take_data(&mut rest);
            let Some(&level) = [Initial, Early, Handshake].get(usize::from(first >> 4 & 3)) else {
                // A retry.
                self.token = rest[..rest.len() - TAG_BYTES].to_vec();
                self.spaces[Initial as usize].tls_sent = 0;
                return self.set_initial_keys(&self.engine_id.clone());
            };
            if level == Initial {
                take_data(&mut rest);
            }
            let length = take_int(&mut rest) as usize;
            let number_at = datagram.len() - rest.len();
            self.open(level, datagram[..number_at + length].to_vec(), number_at);
            datagram = &rest[length..];
        }
    }

    fn open(&mut self, level: Level, mut packet: Vec<u8>, number_at: usize) {
        let Some(keys) = self.spaces[level as usize].opening.as_ref().filter(|_| packet.len() >= number_at + 4 + TAG_BYTES) else { return };
        keys.header.decrypt(number_at, &mut packet);
        let payload_at = number_at + 1 + usize::from(packet[0] & 3);
        let (header, payload) = packet.split_at_mut(payload_at);
        let space = if level == Early { Data } else { level } as usize;
        let number = expand(&header[number_at..], self.spaces[space].received.last().copied().unwrap_or(0));
        let is_update = level == Data && header[0] & KEY_PHASE != self.key_phase;
        let next = is_update.then(|| self.secrets.clone().expect("secrets").next_packet_keys().remote);
        let Ok(mut frames) = next.as_ref().unwrap_or(&keys.packet).decrypt_in_place(number, header, payload) else { return };
        if is_update {
            self.update_keys();
        }
        self.spaces[space].received.insert(number);
        while !frames.is_empty() {
            let (kind, fields, data) = take_frame(&mut frames);
            match kind {
                PADDING | ACK | ACK_ECN => continue,
                CRYPTO => self.read_tls(level, fields[0], &data),
                STREAM => self.stream_bytes += data.len(),
                _ => {}
            }
            self.spaces[space].owes_ack |= !matches!(kind, CLOSE | APPLICATION_CLOSE);
            self.latest.insert(kind, data);
        }
    }

    #[allow(deprecated, reason = "the engine is trusted to put its TLS messages into the right packets")]
    fn read_tls(&mut self, level: Level, offset: u64, data: &[u8]) {
        let read = &mut self.spaces[level as usize].tls_read;
        if offset == *read && self.tls.read_hs(data).is_ok() {
            *read += data.len() as u64;
            self.write_tls();
            if level == Initial && self.side.is_server() {
                self.spaces[Early as usize].opening = self.tls.zero_rtt_keys();
            }
        }
    }

    fn write_tls(&mut self) {
        while let Some(change) = self.tls.write_hs(&mut self.spaces[self.tls_level as usize].tls_output) {
            let keys;
            (self.tls_level, keys, self.secrets) = match change {
                KeyChange::Handshake { keys } => (Handshake, keys, None),
                KeyChange::OneRtt { keys, next } => (Data, keys, Some(next)),
            };
            self.set_keys(self.tls_level, keys);
        }
    }

    fn set_initial_keys(&mut self, id: &[u8]) {
        self.initial_id = id.to_vec();
        let suite = rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().and_then(|suite| suite.quic_suite());
        self.set_keys(Initial, suite.expect("a suite").keys(id, self.side.into(), Version::V1));
    }

    fn set_keys(&mut self, level: Level, keys: quic::Keys) {
        let space = &mut self.spaces[level as usize];
        (space.sealing, space.opening) = (Some(keys.local), Some(keys.remote));
    }
}

/// The packet number with these last bytes that is closest to `near` (RFC 9000, A.3).
fn expand(bytes: &[u8], near: u64) -> u64 {
    let low = bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte));
    let window = 1 << (8 * bytes.len());
    (near + window / 2).saturating_sub(low) / window * window + low
}

fn encode(parameters: &Parameters) -> Vec<u8> {
    parameters.iter().flat_map(|(&id, value)| with_data(&[id], value)).collect()
}

/// Servers that share it accept each other's session tickets.
pub fn server_tls() -> Arc<rustls::ServerConfig> {
    let (cert, key) = (CertificateDer::from_pem_slice(PEM).expect("a certificate"), PrivateKeyDer::from_pem_slice(PEM).expect("a key"));
    let mut config = rustls::ServerConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![cert], key)
        .expect("a server");
    config.alpn_protocols = vec![ALPN.into()];
    config.max_early_data_size = u32::MAX;
    Arc::new(config)
}

/// For clients that have this verdict on every certificate. It keeps their session tickets.
pub fn client_tls(verdict: Result<(), Error>) -> Arc<rustls::ClientConfig> {
    client_tls_with((*tls::provider()).clone(), verdict)
}

pub fn client_tls_with(provider: rustls::crypto::CryptoProvider, verdict: Result<(), Error>) -> Arc<rustls::ClientConfig> {
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verdict(verdict)))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.into()];
    config.enable_early_data = true;
    Arc::new(config)
}

#[derive(Debug)]
struct Verdict(Result<(), Error>);

impl ServerCertVerifier for Verdict {
    fn verify_server_cert(
        &self,
        _: &CertificateDer,
        _: &[CertificateDer],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.clone().map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, _: &[u8], _: &CertificateDer, _: &DigitallySignedStruct) -> Result<HandshakeSignatureValid, Error> {
        unreachable!()
    }

    fn verify_tls13_signature(&self, _: &[u8], _: &CertificateDer, _: &DigitallySignedStruct) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

const TAG_BYTES: usize = 16;
const KEY_PHASE: u8 = 0x04;
pub const RESERVED_BITS: u8 = 0x18;
