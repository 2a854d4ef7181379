//! What a stream keeps of unread frames, with `quinn-proto.patch`.

use std::iter::{once, repeat_n};

use bytes::Bytes;
use quinn_proto::{Connection, Side};

use super::meters::{allocations, memory};
use super::raw_peer::Level::{Data, Initial};
use super::rig::Rig;
use super::wire::{CRYPTO, STREAM, parameters, with_data};

/// So many copies of a frame that the chunks are merged.
fn merge() -> impl Iterator<Item = (u64, Bytes)> {
    repeat_n((1, Bytes::from_static(b"x")), 2_100)
}

#[test]
fn merged_chunks_share_no_memory() {
    let frames = (1..=10).map(|index| (index * 1_000, Bytes::from(vec![0; 100])));
    let chunks = Connection::kept_chunks(frames.chain(merge()));
    assert_eq!(chunks.iter().filter(|chunk| chunk.len() == 100 && chunk.is_unique()).count(), 10);
}

#[test]
fn a_chunk_that_is_mostly_overlapped_lets_go_of_its_memory() {
    let first = Bytes::from(vec![0; 100_000]);
    let overlap = (9_000, Bytes::from(vec![0; 100_000]));
    let _chunks = Connection::kept_chunks(once((10_000, first.clone())).chain(merge()).chain([overlap]).chain(merge()));
    assert!(first.is_unique());
}

#[test]
fn tiny_packets_keep_few_datagrams() {
    let datagrams: Vec<_> = (0..500).map(|_| Bytes::from(vec![0; 1_400])).collect();
    let _chunks = Connection::kept_chunks((1..).zip(datagrams.iter().map(|datagram| datagram.slice(..1))));
    assert!(datagrams.iter().filter(|datagram| !datagram.is_unique()).count() < 30);
}

#[test]
fn large_and_small_frames_in_turn_are_not_taken_for_gaps() {
    let sizes = [1_300, 30, 30].into_iter().cycle().take(9_000);
    let frames = sizes.scan(0, |end, size| Some((std::mem::replace(end, *end + size as u64), Bytes::from(vec![0; size]))));
    assert_eq!(Connection::kept_chunks(frames).iter().map(Bytes::len).sum::<usize>(), 3_000 * 1_360);
}

#[test]
#[should_panic(expected = "TooManyChunks")]
fn a_gap_after_every_byte_is_refused() {
    Connection::kept_chunks((1..200).map(|index| (index * 2, Bytes::from_static(b"x"))));
}

#[test]
fn tiny_messages_of_which_every_fourth_is_lost_are_kept() {
    let frames = (0..3_000).filter(|index| index % 4 != 0).map(|index| (index * 16, Bytes::from(vec![0; 16])));
    assert_eq!(Connection::kept_chunks(frames).iter().map(Bytes::len).sum::<usize>(), 2_250 * 16);
}

#[test]
fn a_byte_that_is_repeated_behind_many_gaps_takes_little_work_and_memory() {
    for (level, head, gaps, step) in [(Data, &[STREAM, 0][..], 1_020, 64), (Initial, &[CRYPTO], 310, 52)] {
        let mut rig = Rig::new(Side::Server);
        let mut peer = if level == Data { rig.connected(parameters(&[])) } else { rig.client(parameters(&[])) };
        let frame = |offset| with_data(&[head, &[offset]].concat(), b"x");
        let memory_before = memory();
        let pieces: Vec<_> = (0..gaps).rev().map(|index| frame(1 + index * step)).collect();
        pieces.chunks(170).for_each(|frames| rig.send(&mut peer, level, &frames.concat()));
        let (repeats, allocations_before) = (frame(1).repeat(250), allocations());
        for _ in 0..40 {
            rig.send(&mut peer, level, &repeats);
            assert!(memory() - memory_before < 400_000, "{} bytes", memory() - memory_before);
        }
        assert_eq!(rig.ending(), None);
        assert!(matches!((allocations() - allocations_before) / 10_000, 1..4), "{} allocations", allocations() - allocations_before);
    }
}
