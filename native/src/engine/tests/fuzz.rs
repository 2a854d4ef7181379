//! A fuzzer. Each seed is the life of one connection, in which a raw peer, the clock and JavaScript do random things next to an honest connection.
//! `check` and `finish` say what must hold. README.md says how to run more seeds.

use quinn_proto::EcnCodepoint;

use super::dice::Dice;
use super::meters::{memory, panics};
use super::raw_peer::Level::{self, *};
use super::raw_peer::{RawPeer, client_tls, server_tls};
use super::rig::*;
use super::wire::*;
use super::*;

#[test]
fn random_peers_do_no_harm() {
    let seeds = std::env::var("RPCNET_FUZZ_SEEDS").unwrap_or("0..400".into());
    let (from, to) = seeds.split_once("..").and_then(|(from, to)| from.parse().ok().zip(to.parse().ok())).expect("seeds such as 0..400");
    let fails = |&seed: &u64| {
        let before = panics();
        drop(catch_unwind(|| Run::new(seed, to == from + 1).play()));
        panics() > before
    };
    let failed: Vec<_> = (from..to).filter(fails).take(10).collect();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

struct Run {
    dice: Dice,
    /// That of the engine.
    side: Side,
    setup: Setup,
    rig: Rig,
    neighbour: RawPeer,
    peer: RawPeer,
    /// What JavaScript knows of the peer.
    connection: Option<u32>,
    lanes: Vec<u32>,
    /// The peer's first address, until it has shown a token or a packet of the handshake.
    unproven: Option<SocketAddr>,
    first_memory: isize,
    written_bytes: isize,
    is_verbose: bool,
}

impl Run {
    fn new(seed: u64, is_verbose: bool) -> Run {
        let side = if seed.is_multiple_of(2) { Side::Server } else { Side::Client };
        let mut dice = Dice::new(seed, !side);
        let setup = Setup { seed: dice.below(256) as u8, mtu: dice.pick(&[1_452, 1_452, 16_383]), max_segments: dice.pick(&[1, 64]) };
        let mut rig = Rig::with(side, setup);
        let neighbour = rig.connected(parameters(&[]));
        rig.heard.clear();
        // The neighbour's session ticket allows early data, unless one side forgets it.
        match dice.below(4) {
            0 if side.is_server() => serve_with_mtu(&mut rig.engine, setup.mtu),
            0 => rig.server_tls = server_tls(),
            1 => (rig.client_tls, rig.config) = (client_tls(Ok(())), client_config()),
            _ => {}
        }
        let first_memory = memory();
        let retry = dice.one_in(4).then(|| dice.token());
        let mut peer = if side.is_server() { rig.client(dice.parameters()) } else { rig.server(dice.parameters(), retry.as_deref()) };
        if side.is_server() && retry.is_some() {
            (0..handshakes::UNCHECKED_HANDSHAKES).for_each(|_| rig.engine.handshakes.failed(rig.now));
        }
        if side.is_server() && dice.one_in(2) {
            peer.token = neighbour.latest[&NEW_TOKEN].clone();
        }
        let (connection, unproven) = (side.is_client().then_some(2), side.is_server().then_some(peer.address));
        Run { dice, side, setup, rig, neighbour, peer, connection, lanes: Vec::new(), unproven, first_memory, written_bytes: 0, is_verbose }
    }

    fn play(mut self) {
        self.log(format_args!("the engine is a {:?}, {:?}", self.side, self.setup));
        for _ in 0..self.dice.pick(&[0, 10]) {
            self.call();
        }
        for _ in 0..self.dice.pick(&[0, 0, 1, 2, 5]) {
            self.behave();
        }
        // Each run has its own mix of steps: some faults need many of one kind, or none of another.
        let mix: Vec<_> = (0..12).map(|_| self.dice.pick(STEPS)).collect();
        for _ in 0..self.dice.pick(&[20, 100, 300]) {
            self.dice.pick(&mix)(&mut self);
            if !self.dice.one_in(4) {
                self.check();
            }
        }
        self.finish();
    }

    fn behave(&mut self) {
        self.rig.deliver(&mut self.peer);
        for level in [Initial, Handshake, Data] {
            let frames = self.peer.due(level);
            if !frames.is_empty() {
                let packet = self.packet(level, &frames);
                self.rig.feed(self.peer.address, &packet);
            }
        }
        self.check();
    }

    /// One datagram, with one packet or several.
    fn send(&mut self) {
        self.rig.deliver(&mut self.peer);
        let mut datagram = Vec::new();
        for _ in 0..self.dice.pick(&[1, 1, 1, 3]) {
            let level = self.level();
            let kinds: Vec<_> = (0..self.dice.pick(&[1, 1, 2, 5])).map(|_| self.dice.kind(level)).collect();
            datagram.extend(self.random_packet(level, &kinds));
            if level == Data {
                break;
            }
        }
        self.rig.feed(self.peer.address, &datagram);
    }

    /// Many packets of one kind, perhaps with gaps between their numbers.
    fn flood(&mut self) {
        let (level, gap) = (self.level(), self.dice.pick(&[0, 0, 1, 100, 1 << 30]));
        let kinds = vec![self.dice.kind(level); self.dice.pick(&[1, 1, 20])];
        let (count, batch) = (if self.dice.one_in(100) { 3_000 } else { self.dice.below(80) }, self.dice.pick(&[1, 64]));
        for index in 1..=count {
            let packet = self.random_packet(level, &kinds);
            self.rig.feed(self.peer.address, &packet);
            if self.rig.engine.handles.len() == 1 {
                return;
            }
            self.peer.number += gap * u64::from(index < count);
            if index % batch == 0 {
                self.check();
            }
        }
    }

    fn forge_address(&mut self) {
        let level = self.level();
        if let Early | Data = level {
            let kinds = [self.dice.kind(level), PING, PATH_CHALLENGE];
            let kind = self.dice.pick(&kinds);
            let frames = [self.dice.frame(kind, level, &mut self.peer), vec![0; self.dice.pick(&[1, 1, 400, 1_200])]].concat();
            let (packet, from) = (self.packet(level, &frames), self.dice.pick(&self.victims()));
            self.log(format_args!("  from {from}"));
            self.rig.feed(from, &packet);
        }
    }

    /// `quinn_proto` treats a new port differently from a new host.
    fn victims(&self) -> [SocketAddr; 2] {
        [VICTIM, SocketAddr::new(self.neighbour.address.ip(), 9)]
    }

    fn disturb(&mut self) {
        let choice = self.dice.below(9);
        self.log(format_args!("disturbance {choice}"));
        let Run { dice, rig, peer, .. } = self;
        match choice {
            0 => peer.update_keys(),
            1 => peer.number = peer.number.saturating_sub(dice.below(5)),
            2 => rig.ecn = EcnCodepoint::from_bits(dice.below(4) as u8),
            3 => rig.traffic.entry(peer.address).or_default().undelivered.retain(|_| dice.one_in(2)),
            4 => rig.engine.on_closed_ports(vec![peer.address], rig.now),
            5 if peer.latest.contains_key(&HANDSHAKE_DONE) => peer.address = ([192, 0, 2, dice.pick(&[1, 2])], dice.pick(&[2, 3])).into(),
            6 if dice.is_wild() => peer.flipped_bits = 1 << dice.below(6),
            7 if dice.is_wild() => rig.feed(peer.address, &peer.stateless_reset()),
            8 => {
                // Packets without protection: a retry, a list of versions, an unknown version.
                let mut header = peer.long_header(dice.pick(&[0xd0, 0xe0, 0xf0]));
                header[4] = dice.below(3) as u8;
                rig.feed(peer.address, &[header, dice.junk(1_300)].concat());
            }
            _ => {}
        }
    }

    fn pass_time(&mut self) {
        let limit = self.dice.pick(&[1, 3, 3, 30, 30, 1_000, 20_000]);
        let (duration, is_blocked) = (Duration::from_micros(self.dice.below(limit * 1_000)), self.dice.one_in(4));
        self.log(format_args!("{duration:?} pass, event loop blocked: {is_blocked}"));
        self.rig.send(&mut self.neighbour, Data, &ints(&[PING]));
        if is_blocked { self.rig.now += duration } else { self.rig.wait(duration) }
    }

    /// What JavaScript can call, also for lanes that have ended.
    fn call(&mut self) {
        let Some(connection) = self.connection else { return };
        let lane = if self.lanes.is_empty() { 0 } else { self.dice.pick(&self.lanes[..self.lanes.len().min(6)]) };
        let (choice, size) = (self.dice.below(40), self.dice.pick(&[0, 1, 100, 1_200, 5_000, 100_000]));
        self.log(format_args!("call {choice}, lane {lane}, size {size}"));
        let Rig { engine, now, .. } = &mut self.rig;
        match choice {
            0 => {
                engine.close(connection, self.dice.extreme() as u32, vec![b'x'; size].into(), *now);
                self.connection = None;
            }
            1..10 => {
                let lane = 1 + self.dice.engine_streams as u32;
                if engine.open_lane(connection, lane) {
                    self.dice.engine_streams += 1;
                    self.lanes.insert(0, lane);
                }
            }
            10..18 => engine.pause(lane, choice < 14),
            _ => {
                engine.write(lane, &vec![0; size]);
                self.written_bytes += size as isize;
            }
        }
    }

    fn level(&mut self) -> Level {
        let levels: Vec<_> =
            [Initial, Early, Early, Handshake].into_iter().chain([Data; 8]).filter(|&level| self.peer.can_send(level)).collect();
        self.dice.pick(&levels)
    }

    fn random_packet(&mut self, level: Level, kinds: &[u64]) -> Vec<u8> {
        let mut frames = kinds.iter().map(|&kind| self.dice.frame(kind, level, &mut self.peer)).collect::<Vec<_>>().concat();
        frames.push(PADDING as u8);
        if self.dice.is_wild() {
            frames.truncate(self.dice.below(frames.len() as u64) as usize);
        }
        self.packet(level, &frames)
    }

    fn packet(&mut self, level: Level, frames: &[u8]) -> Vec<u8> {
        self.log(format_args!("{level:?} {}, {} bytes: {:02x?}", self.peer.number, frames.len(), &frames[..frames.len().min(32)]));
        self.unproven.take_if(|_| level == Handshake || !self.peer.token.is_empty());
        self.peer.packet(level, frames)
    }

    fn check(&mut self) {
        self.rig.turn();
        for (kind, id, bytes) in std::mem::take(&mut self.rig.heard) {
            self.log(format_args!("  event {kind} of {id}: {}", bytes[..bytes.len().min(80)].escape_ascii()));
            if kind == Kind::Connected as u32 && self.side.is_server() {
                self.connection = Some(id);
            } else if kind == Kind::Lane as u32 {
                self.lanes.push(id);
            } else if kind == Kind::Closed as u32 {
                assert!(!bytes.ends_with(BROKEN.as_bytes()), "the engine panicked, or sent without end");
                self.connection.take_if(|known| *known == id);
            }
        }
        // In a handshake, `quinn_proto` finishes the datagram with which it reaches the limit.
        let unproven = self.unproven.map(|address| (address, usize::from(self.setup.mtu)));
        for (address, extra) in self.victims().map(|address| (address, 0)).into_iter().chain(unproven) {
            let &mut Traffic { received_bytes, sent_bytes, .. } = self.rig.traffic.entry(address).or_default();
            assert!(sent_bytes <= 3 * received_bytes + extra, "{address} got {sent_bytes} bytes for {received_bytes}");
        }
        for Traffic { undelivered, .. } in self.rig.traffic.values_mut() {
            let largest = undelivered.iter().map(Vec::len).max().unwrap_or(0);
            assert!(largest <= self.setup.mtu.into(), "a datagram has {largest} bytes");
            // As a full socket would, so that they do not count as the engine's memory.
            undelivered.truncate(100);
        }
        let used = memory() - self.first_memory - self.written_bytes;
        assert!(used < MAX_MEMORY_BYTES, "the connection takes {used} bytes");
    }

    fn finish(mut self) {
        self.check();
        let Run { rig, neighbour, side, .. } = &mut self;
        rig.send(neighbour, Data, &with_data(&[STREAM, !*side as u64, 0], b"hello"));
        let lane = rig.heard.iter().find(|heard| heard.2 == b"hello").expect("the neighbour's data").1;
        rig.engine.write(lane, b"hello");
        rig.settle(neighbour);
        assert!(neighbour.stream_bytes >= 5, "the neighbour got no answer");
        // A peer that acknowledges late stretches the idle timeout.
        rig.wait(Duration::from_secs(3_600));
        self.check();
        assert_eq!(self.connection, None, "JavaScript was not told of the end");
        self.rig.assert_empty();
        drop((self.peer, self.rig.traffic));
        let left = memory() - self.first_memory;
        assert!(left < MAX_LEFT_BYTES, "{left} bytes are left behind");
    }

    fn log(&self, line: std::fmt::Arguments) {
        if self.is_verbose {
            println!("{line}");
        }
    }
}

const STEPS: &[fn(&mut Run)] = &[
    Run::behave,
    Run::behave,
    Run::send,
    Run::send,
    Run::send,
    Run::flood,
    Run::forge_address,
    Run::disturb,
    Run::pass_time,
    Run::call,
    Run::call,
];
/// Besides what JavaScript has written: twice the largest window.
const MAX_MEMORY_BYTES: isize = 8 << 20;
/// The engine's tables and queues keep their capacity.
const MAX_LEFT_BYTES: isize = 256 << 10;
