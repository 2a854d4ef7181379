//! The fuzzer's random frames and transport parameters. Most are legal, however odd, because the first illegal one ends the connection.

use super::raw_peer::{Level, RawPeer};
use super::wire::*;

pub struct Dice {
    state: u64,
    /// One choice in so many ignores the rules.
    wildness: u64,
    /// Where the data of each stream ends.
    offsets: std::collections::BTreeMap<u64, u64>,
    last_id: u64,
    /// The lowest bit of the streams that the peer may open.
    initiator: u64,
    /// How many streams the engine has opened.
    pub engine_streams: u64,
}

impl Dice {
    pub fn new(seed: u64, peer: quinn_proto::Side) -> Dice {
        let mut dice =
            Dice { state: seed, wildness: 1, offsets: Default::default(), last_id: 0, initiator: peer as u64, engine_streams: 0 };
        dice.wildness = dice.pick(&[10, 100, 1_000, u64::MAX]);
        dice
    }

    /// SplitMix64.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % limit
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    pub fn is_wild(&mut self) -> bool {
        self.one_in(self.wildness)
    }

    /// Small, next to a power of two, or the largest there is.
    pub fn extreme(&mut self) -> u64 {
        let choices = [self.below(3), self.below(30), (1 << self.below(62)) - self.below(2), (1 << 62) - 1];
        self.pick(&choices)
    }

    fn mostly(&mut self, legal: &[u64]) -> u64 {
        if self.is_wild() { self.extreme() } else { self.pick(legal) }
    }

    /// Fewer bytes than `limit`, and often only a few.
    pub fn junk(&mut self, limit: u64) -> Vec<u8> {
        let limit = self.pick(&[limit, limit.min(8)]);
        (0..self.below(limit)).map(|_| self.extreme() as u8).collect()
    }

    /// Some leave little room in a packet, or none.
    pub fn token(&mut self) -> Vec<u8> {
        let lengths = [1, 60, 1 + self.below(1_300), 1_080 + self.below(100)];
        vec![7; self.pick(&lengths) as usize]
    }

    pub fn parameters(&mut self) -> Parameters {
        let ack_delay = self.mostly(&[0, 1, 25, 16_383]);
        let mut changes = vec![
            (IDLE_TIMEOUT, self.extreme()),
            (MAX_PAYLOAD, self.mostly(&[1_200, 1_201, 1_452, 65_536, 1 << 40])),
            (WINDOW, self.extreme()),
            (OWN_STREAM_WINDOW, self.extreme()),
            (OTHER_STREAM_WINDOW, self.extreme()),
            (STREAM_LIMIT, self.mostly(&[0, 1, 2, 1 << 60])),
            (ACK_EXPONENT, self.mostly(&[0, 20])),
            (ID_LIMIT, self.mostly(&[3, 8, u64::MAX])),
            (MIN_ACK_DELAY, self.mostly(&[0, ack_delay, ack_delay.saturating_mul(1_000)])),
        ];
        let rarity = self.pick(&[2, 10]);
        changes.retain(|_| self.one_in(rarity));
        changes.push((MAX_ACK_DELAY, ack_delay));
        let mut parameters = parameters(&changes);
        if self.initiator == 1 && self.one_in(4) {
            parameters.insert(PREFERRED_ADDRESS, [&[1; 24][..], &with_data(&[], &[1; 8]), &RESET_TOKEN].concat());
        }
        if self.is_wild() {
            parameters.insert(self.below(0x21), self.junk(50));
        }
        parameters.insert(SOURCE_ID, vec![0xee; self.pick(&[0, 1, 8, 8, 20])]);
        parameters
    }

    /// A type of frame.
    pub fn kind(&mut self, level: Level) -> u64 {
        let any = self.below(0x20);
        match level {
            _ if self.is_wild() => self.pick(&[any, any, any, CLOSE, DATAGRAM, JUNK]),
            Level::Initial | Level::Handshake => self.pick(&[PADDING, PING, ACK, ACK_ECN, CRYPTO]),
            _ => match any {
                CLOSE | APPLICATION_CLOSE => ACK_FREQUENCY,
                NEW_TOKEN | HANDSHAKE_DONE if self.initiator == 0 => PATH_CHALLENGE,
                0x08..=0x0d => STREAM,
                _ => any,
            },
        }
    }

    pub fn frame(&mut self, kind: u64, level: Level, peer: &mut RawPeer) -> Vec<u8> {
        match kind {
            ACK | ACK_ECN if self.is_wild() => {
                ints(&[ACK, self.below(20), self.extreme(), 1, self.below(3), self.extreme(), self.extreme()])
            }
            ACK | ACK_ECN => match &peer.ack(level, self.extreme(), self.pick(&[1, 3, 200]))[..] {
                [_, fields @ ..] if kind == ACK_ECN => [&ints(&[kind]), fields, &ints(&[self.extreme(), 0, self.extreme()])].concat(),
                frame => frame.to_vec(),
            },
            CRYPTO if self.is_wild() => with_data(&[kind, self.extreme()], &self.junk(300)),
            CRYPTO => peer.crypto(level, self.pick(&[1, 50, 1_000])),
            NEW_TOKEN | DATAGRAM => with_data(&[kind], &self.token()),
            RESET_STREAM | STOP_SENDING | 0x08..=0x0f | MAX_STREAM_DATA | STREAM_DATA_BLOCKED => self.stream_frame(kind),
            MAX_DATA | DATA_BLOCKED => ints(&[kind, self.extreme()]),
            MAX_STREAMS | 0x13 | STREAMS_BLOCKED | 0x17 => ints(&[kind, self.mostly(&[0, 3, 300, 1 << 60])]),
            NEW_CONNECTION_ID if peer.id.is_empty() && !self.is_wild() => Vec::new(),
            NEW_CONNECTION_ID => {
                self.last_id += self.pick(&[0, 1, 1, 2]);
                let sequence = self.mostly(&[self.last_id, self.last_id, self.last_id / 2]);
                new_id(sequence, self.mostly(&[sequence, sequence.saturating_sub(2)]), peer.id.len())
            }
            RETIRE_CONNECTION_ID => ints(&[kind, self.mostly(&[1, 1, 2])]),
            PATH_CHALLENGE | PATH_RESPONSE => ints(&[kind, u64::MAX]),
            CLOSE => with_data(&[kind, self.extreme(), self.extreme()], &self.junk(1_100)),
            APPLICATION_CLOSE => with_data(&[kind, self.extreme()], &self.junk(1_100)),
            ACK_FREQUENCY => ints(&[kind, self.extreme(), self.extreme(), self.mostly(&[1_000, 1 << 24, u64::MAX]), self.extreme()]),
            JUNK => self.junk(40),
            _ => ints(&[kind]),
        }
    }

    fn stream_frame(&mut self, kind: u64) -> Vec<u8> {
        let count = self.pick(&[1, 1, 4, 4, 16, 256]);
        let is_engines = self.engine_streams > 0 && self.one_in(2);
        let stream =
            if is_engines { self.below(self.engine_streams) * 4 + 1 - self.initiator } else { self.below(count) * 4 + self.initiator };
        let stream = self.mostly(&[stream]);
        let end = self.offsets.get(&stream).copied().unwrap_or(0);
        match kind {
            STOP_SENDING | MAX_STREAM_DATA | STREAM_DATA_BLOCKED => ints(&[kind, stream, self.extreme()]),
            RESET_STREAM => ints(&[kind, stream, self.extreme(), self.mostly(&[end])]),
            STREAM_END => with_data(&[kind, stream, self.mostly(&[end])], b""),
            _ => {
                let earlier = self.below(end + 1);
                let (offset, length) = (self.mostly(&[end, end, end, end, end + 1, earlier, 0]), self.pick(&[0, 1, 1, 30, 30, 300, 1_100]));
                self.offsets.insert(stream, end.max(offset + length));
                with_data(&[kind, stream, offset], &vec![0; length as usize])
            }
        }
    }
}

/// Not a type: random bytes in place of a frame.
const JUNK: u64 = u64::MAX;
