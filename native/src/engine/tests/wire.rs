//! Frames (RFC 9000, 19) and transport parameters (18.2) as bytes.

use std::collections::BTreeMap;

use quinn_proto::VarInt;
use quinn_proto::coding::Codec;

/// Variable-length integers. Most frames are no more than that: their type and their fields.
pub fn ints(numbers: &[u64]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for &number in numbers {
        VarInt::from_u64(number).unwrap_or(VarInt::MAX).encode(&mut bytes);
    }
    bytes
}

/// Integers, followed by bytes with their length.
pub fn with_data(numbers: &[u64], data: &[u8]) -> Vec<u8> {
    [&ints(numbers), &ints(&[data.len() as u64]), data].concat()
}

pub fn new_id(sequence: u64, retire_below: u64, length: usize) -> Vec<u8> {
    [with_data(&[NEW_CONNECTION_ID, sequence, retire_below], &vec![sequence as u8; length]), RESET_TOKEN.to_vec()].concat()
}

pub fn take_int(bytes: &mut &[u8]) -> u64 {
    VarInt::decode(bytes).expect("an integer").into_inner()
}

pub fn take_data(bytes: &mut &[u8]) -> Vec<u8> {
    let length = take_int(bytes);
    take(bytes, length as usize)
}

fn take(bytes: &mut &[u8], length: usize) -> Vec<u8> {
    bytes.split_off(..length).expect("enough bytes").to_vec()
}

/// Reads a frame of the engine: its type, its integers and its data. Panics if it is malformed.
pub fn take_frame(bytes: &mut &[u8]) -> (u64, Vec<u64>, Vec<u8>) {
    let kind = take_int(bytes);
    let count = match kind {
        PADDING | PING | NEW_TOKEN | PATH_CHALLENGE | PATH_RESPONSE | HANDSHAKE_DONE | IMMEDIATE_ACK => 0,
        CRYPTO | 0x08..=0x0b | MAX_DATA | MAX_STREAMS | DATA_BLOCKED | STREAMS_BLOCKED | RETIRE_CONNECTION_ID | APPLICATION_CLOSE => 1,
        0x0c..=0x0f | MAX_STREAM_DATA | STREAM_DATA_BLOCKED | NEW_CONNECTION_ID | CLOSE => 2,
        ACK | ACK_FREQUENCY => 4,
        ACK_ECN => 7,
        _ => panic!("the engine sent a frame of type {kind:#x}"),
    };
    let mut fields: Vec<_> = (0..count).map(|_| take_int(bytes)).collect();
    if let ACK | ACK_ECN = kind {
        fields.extend((0..fields[2] * 2).map(|_| take_int(bytes)));
    }
    let data = match kind {
        0x08..=0x0f if kind & 2 == 0 => take(bytes, bytes.len()),
        0x08..=0x0f | CRYPTO | NEW_TOKEN | CLOSE | APPLICATION_CLOSE => take_data(bytes),
        NEW_CONNECTION_ID => [take_data(bytes), take(bytes, 16)].concat(),
        PATH_CHALLENGE | PATH_RESPONSE => take(bytes, 8),
        _ => Vec::new(),
    };
    (if kind >> 3 == 1 { STREAM } else { kind }, fields, data)
}

pub type Parameters = BTreeMap<u64, Vec<u8>>;

/// Those of a generous peer, with some changes.
pub fn parameters(changes: &[(u64, u64)]) -> Parameters {
    let usual =
        [(WINDOW, 1 << 30), (OWN_STREAM_WINDOW, 1 << 30), (OTHER_STREAM_WINDOW, 1 << 30), (STREAM_LIMIT, 256), (SOURCE_ID, 1 << 60)];
    usual.iter().chain(changes).map(|&(id, value)| (id, ints(&[value]))).collect()
}

/// The same for all connection ids of a raw peer.
pub const RESET_TOKEN: [u8; 16] = [0x77; 16];

// Types of frames.
pub const PADDING: u64 = 0x00;
pub const PING: u64 = 0x01;
pub const ACK: u64 = 0x02;
pub const ACK_ECN: u64 = 0x03;
pub const RESET_STREAM: u64 = 0x04;
pub const STOP_SENDING: u64 = 0x05;
pub const CRYPTO: u64 = 0x06;
pub const NEW_TOKEN: u64 = 0x07;
pub const STREAM: u64 = 0x0e;
pub const STREAM_END: u64 = 0x0f;
pub const MAX_DATA: u64 = 0x10;
pub const MAX_STREAM_DATA: u64 = 0x11;
pub const MAX_STREAMS: u64 = 0x12;
pub const DATA_BLOCKED: u64 = 0x14;
pub const STREAM_DATA_BLOCKED: u64 = 0x15;
pub const STREAMS_BLOCKED: u64 = 0x16;
pub const NEW_CONNECTION_ID: u64 = 0x18;
pub const RETIRE_CONNECTION_ID: u64 = 0x19;
pub const PATH_CHALLENGE: u64 = 0x1a;
pub const PATH_RESPONSE: u64 = 0x1b;
pub const CLOSE: u64 = 0x1c;
pub const APPLICATION_CLOSE: u64 = 0x1d;
pub const HANDSHAKE_DONE: u64 = 0x1e;
pub const IMMEDIATE_ACK: u64 = 0x1f;
pub const DATAGRAM: u64 = 0x31;
pub const ACK_FREQUENCY: u64 = 0xaf;

// Ids of transport parameters.
pub const FIRST_ID: u64 = 0x00;
pub const IDLE_TIMEOUT: u64 = 0x01;
pub const FIRST_RESET_TOKEN: u64 = 0x02;
pub const MAX_PAYLOAD: u64 = 0x03;
pub const WINDOW: u64 = 0x04;
pub const OWN_STREAM_WINDOW: u64 = 0x05;
pub const OTHER_STREAM_WINDOW: u64 = 0x06;
pub const STREAM_LIMIT: u64 = 0x08;
pub const ACK_EXPONENT: u64 = 0x0a;
pub const MAX_ACK_DELAY: u64 = 0x0b;
pub const PREFERRED_ADDRESS: u64 = 0x0d;
pub const ID_LIMIT: u64 = 0x0e;
pub const SOURCE_ID: u64 = 0x0f;
pub const RETRY_ID: u64 = 0x10;
pub const MIN_ACK_DELAY: u64 = 0xff04_de1b;
