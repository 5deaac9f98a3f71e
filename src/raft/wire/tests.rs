//! Frames under arbitrary values, arbitrary bytes, flipped bits and odd splits.

use bytes::Bytes;
use nodesync_base::types::{
    Consumer, Entry, Founding, FreeMemory, MemoryLimit, NodeId, Payload, Proposal, Publication,
    Purge, Rejected, Relayed, RequestId, SnapshotMeta, Stamp, UnixTime, Version, Write, Writes,
};
use proptest::prelude::*;

use super::*;
use crate::replica::{
    Append, AppendAck, Chunk, Envelope, Heartbeat, Message, Timing, VoteReply, VoteRequest,
};

const MAX: usize = 1 << 20;

fn some_bytes() -> impl Strategy<Value = Bytes> {
    // One in 21 is long enough for memory of its own.
    prop_oneof![
        20 => prop::collection::vec(any::<u8>(), 0..200),
        1 => (any::<u8>(), 60_000..200_000usize).prop_map(|(byte, len)| vec![byte; len]),
    ]
    .prop_map(Bytes::from)
}

fn request_id() -> impl Strategy<Value = RequestId> {
    any::<(u32, u64, u64)>().prop_map(|(node, boot, seq)| RequestId {
        node: NodeId(node),
        boot,
        seq,
    })
}

fn proposal() -> impl Strategy<Value = Proposal> {
    (request_id(), any::<u64>(), some_bytes()).prop_map(|(id, floor, commands)| Proposal {
        id,
        floor,
        commands,
    })
}

fn version() -> impl Strategy<Value = Version> {
    any::<u64>().prop_map(Version)
}

fn stamp() -> impl Strategy<Value = Result<Version, Rejected>> {
    prop_oneof![version().prop_map(Ok), rejected().prop_map(Err)]
}

fn writes() -> impl Strategy<Value = Writes> {
    let deadline = prop::option::of(any::<u64>().prop_map(UnixTime));
    let write = (version(), some_bytes(), prop::option::of(some_bytes()), deadline);
    let write = write.prop_map(|(version, key, value, deadline)| {
        Write::expiring(version, &key[..], value.as_deref(), deadline)
    });
    prop::collection::vec(write, 0..4).prop_map(Writes::from)
}

fn memory_limit() -> impl Strategy<Value = MemoryLimit> {
    let set = any::<(u64, u64)>().prop_map(|(soft, hard)| MemoryLimit::new(soft, hard));
    let tiered = any::<(u32, bool)>().prop_map(|(load, is_disk)| MemoryLimit {
        load: load / 2,
        is_disk,
        ..MemoryLimit::new(1, 2)
    });
    let process = prop_oneof![Just(u64::MAX), any::<u64>()];
    let set = (prop_oneof![set, tiered], process);
    let set = set.prop_map(|(limit, process)| MemoryLimit { process, ..limit });
    prop_oneof![1 => Just(MemoryLimit::NONE), 4 => set]
}

fn entry() -> impl Strategy<Value = Entry> {
    let stamp = (version(), any::<u64>().prop_map(UnixTime), memory_limit());
    let stamp = stamp.prop_map(|(version, time, memory)| Stamp { version, time, memory });
    let batch = (stamp, proposal());
    let payload = prop_oneof![
        Just(Payload::Noop),
        (1..u64::MAX, any::<u64>())
            .prop_map(|(id, at_ms)| Payload::Founding(Founding { id, at_ms })),
        batch.prop_map(|(stamp, proposal)| Payload::Batch { stamp, proposal }),
        writes().prop_map(|writes| Payload::Merge(writes.into())),
        (version(), any::<Option<u32>>()).prop_map(|(floor, count)| Payload::Checkpoint {
            floor,
            purge: count.map_or(Purge::Unbounded, Purge::Bounded)
        }),
    ];
    (any::<u64>(), any::<u64>(), payload).prop_map(|(index, term, payload)| Entry {
        index,
        term,
        payload,
    })
}

fn heartbeat() -> impl Strategy<Value = Heartbeat> {
    let numbers = any::<[u64; 8]>();
    let options = any::<(Option<u32>, Option<u64>, Option<u64>, Option<u64>)>();
    let checkpoint = any::<Option<(u64, u64)>>();
    (numbers, options, any::<[bool; 6]>(), checkpoint, memory_limit()).prop_map(
        |(numbers, options, flags, checkpoint, memory_limit)| {
            let [commit, last, matched, read_round, read_round_seen, incarnation, clock, drained] =
                numbers;
            let [admitted, voter, fit, memory_full, disk_full, serves_queries] = flags;
            let (leader, founder, answers, disk_headroom) = options;
            let leader = leader.map(NodeId);
            Heartbeat {
                leader,
                commit,
                last,
                matched,
                applied: disk_headroom.map_or(0, u64::reverse_bits),
                durable: founder.map_or(0, u64::reverse_bits),
                read_round,
                read_round_seen,
                incarnation,
                admitted,
                voter,
                fit,
                memory_full,
                memory_limit,
                disk_full,
                disk_headroom,
                serves_queries,
                standby_is_outgrown: clock % 2 == 1,
                standby_memory_max: founder.map(u64::reverse_bits),
                request_ticket: answers.map(u64::reverse_bits),
                timing: checkpoint.map(|(sent, echo)| {
                    Box::new(Timing {
                        sent,
                        echo,
                        sync_micros: commit as u32,
                        quorum_round_trip_micros: last as u32,
                    })
                }),
                founder,
                answers,
                clock,
                drained: Version(drained),
                checkpoint,
            }
        },
    )
}

fn rejected() -> impl Strategy<Value = Rejected> {
    prop::sample::select(vec![
        Rejected::NoQuorum,
        Rejected::NoLeader,
        Rejected::Busy,
        Rejected::Stopping,
        Rejected::DiskFull,
        Rejected::OutOfMemory,
        Rejected::OutOfDisk,
        Rejected::DiskStalled,
        Rejected::Joining,
        Rejected::ClockSkew,
    ])
}

fn message() -> impl Strategy<Value = Message> {
    let entries = prop::collection::vec(entry(), 0..5);
    let ids = prop::collection::vec(request_id(), 0..5);
    prop_oneof![
        heartbeat().prop_map(Message::Heartbeat),
        (any::<[u64; 3]>(), entries).prop_map(|([prev_index, prev_term, commit], entries)| {
            Message::Append(Append { prev_index, prev_term, commit, entries })
        }),
        any::<u64>().prop_map(|index| Message::AppendAck(AppendAck::Matched(index))),
        any::<u64>().prop_map(|index| Message::AppendAck(AppendAck::Received(index))),
        any::<[u64; 3]>().prop_map(|[prev_index, hint_index, hint_term]| {
            Message::AppendAck(AppendAck::Missing { prev_index, hint_index, hint_term })
        }),
        any::<(bool, bool, u64, u64)>().prop_map(|(pre, transfer, last_index, last_term)| {
            Message::Vote(VoteRequest { pre, transfer, last_index, last_term })
        }),
        any::<[bool; 2]>()
            .prop_map(|[pre, granted]| Message::VoteReply(VoteReply { pre, granted })),
        prop::collection::vec(proposal(), 0..5).prop_map(Message::Forward),
        (ids, rejected()).prop_map(|(ids, reason)| Message::Refuse { ids, reason }),
        any::<u64>().prop_map(|position| Message::ReadIndex { position }),
        any::<[u64; 2]>().prop_map(|[position, index]| Message::ReadIndexReply { position, index }),
        (any::<[u64; 3]>(), prop::collection::vec((request_id(), writes()), 0..3)).prop_map(
            |([sent, seen, floor], requests)| Message::Stamp {
                sent,
                seen: Version(seen),
                floor,
                requests,
            }
        ),
        prop::collection::vec((request_id(), stamp()), 0..3).prop_map(Message::Stamped),
        writes().prop_map(Message::Spread),
        Just(Message::Campaign),
        any::<u64>().prop_map(|index| Message::FetchState { index }),
        Just(Message::FetchRefused),
        any::<u64>().prop_map(|index| Message::ReportApplied { index }),
        any::<u64>().prop_map(|index| Message::Durable { index }),
        any::<[u64; 2]>().prop_map(|[position, index]| Message::ReadIndexAhead { position, index }),
    ]
}

fn frame() -> impl Strategy<Value = Frame> {
    let chunk = (any::<[u64; 5]>(), some_bytes()).prop_map(|(numbers, data)| {
        let [term, meta_index, meta_term, offset, total] = numbers;
        let meta = SnapshotMeta { index: meta_index, term: meta_term };
        Frame::Chunk(Chunk { term, meta, offset, total, data })
    });
    let message = (any::<u64>(), message()).prop_map(|(term, m)| Frame::Message(term, m));
    let relayed = (any::<(u64, u64, bool)>(), some_bytes(), some_bytes()).prop_map(|parts| {
        let ((boot, number, is_sharded), channel, message) = parts;
        let (channel, message) = (channel[..].into(), message[..].into());
        Frame::Relayed(Relayed {
            boot,
            number,
            publication: Publication { is_sharded, channel, message },
        })
    });
    let hints = any::<Vec<u8>>().prop_map(|batch| Frame::AccessHints(batch.into()));
    let repair = any::<Vec<u8>>().prop_map(|message| Frame::Repair(message.into()));
    prop_oneof![9 => message, 1 => chunk, 1 => relayed, 1 => hints, 1 => repair]
}

fn encoded(frames: &[Frame]) -> Vec<u8> {
    let mut out = Vec::new();
    for frame in frames.iter().cloned() {
        match frame {
            Frame::Message(term, message) => {
                let (from, to) = (NodeId(1), NodeId(2));
                encode(&Envelope { from, to, term, message }, &mut out);
            }
            Frame::Chunk(chunk) => encode_chunk(&chunk, &mut out),
            Frame::Relayed(relayed) => encode_relayed(&relayed, &mut out),
            Frame::AccessHints(batch) => encode_hints(&batch, &mut out),
            Frame::Repair(message) => encode_repair(&message, &mut out),
        }
    }
    out
}

/// Feeds the stream in reads of at most `step(n)` bytes, draining the reader after each.
fn read_all(
    reader: &mut FrameReader,
    mut stream: &[u8],
    mut step: impl FnMut() -> usize,
) -> Result<Vec<Frame>, FrameError> {
    let mut found = Vec::new();
    loop {
        while let Some(frame) = reader.next()? {
            found.push(frame);
        }
        if stream.is_empty() {
            return Ok(found);
        }
        let space = reader.space();
        assert!(!space.is_empty());
        let len = step().clamp(1, space.len()).min(stream.len());
        let (now, later) = stream.split_at(len);
        space[..len].copy_from_slice(now);
        reader.filled(len);
        stream = later;
    }
}

proptest! {
    #[test]
    fn frames_read_back_however_the_stream_is_split(
        frames in prop::collection::vec(frame(), 0..8),
        steps in prop::collection::vec(1..100_000usize, 1..10),
        rest in 0..300usize,
    ) {
        let stream = encoded(&frames);
        let (rest, stream) = stream.split_at(rest.min(stream.len()));
        let mut steps = steps.into_iter().cycle();
        let mut reader = FrameReader::new(MAX, rest);
        let found = read_all(&mut reader, stream, || steps.next().unwrap());
        prop_assert_eq!(found, Ok(frames));
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        mut bytes in prop::collection::vec(any::<u8>(), 0..300),
        sound: bool,
    ) {
        if sound && bytes.len() >= 8 {
            // Past the checksum, into the decoder.
            let len = bytes.len() as u32 - 8;
            bytes[..4].copy_from_slice(&len.to_le_bytes());
            let checksum = crc32fast::hash(&bytes[8..]);
            bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
            if bytes.len() > 12 {
                bytes[8..12].fill(0);
                bytes[12] %= 14;
                let checksum = crc32fast::hash(&bytes[8..]);
                bytes[4..8].copy_from_slice(&checksum.to_le_bytes());
            }
        }
        let _ = read_all(&mut FrameReader::new(MAX, &[]), &bytes, || 64);
    }

    #[test]
    fn a_flipped_bit_never_changes_a_frame(frame in frame(), at: prop::sample::Index) {
        let mut stream = encoded(std::slice::from_ref(&frame));
        let bit = at.index(stream.len() * 8);
        stream[bit / 8] ^= 1 << (bit % 8);
        // A length that grew waits for bytes that never come.
        let found = read_all(&mut FrameReader::new(MAX, &[]), &stream, || 5000);
        prop_assert!(found.as_ref().is_ok_and(Vec::is_empty) || found.is_err(), "{:?}", found);
    }
}

#[test]
fn nothing_is_read_behind_a_frame_that_was_refused() {
    let frame = Frame::Message(7, Message::Campaign);
    let mut stream = encoded(&[frame.clone(), frame.clone(), frame.clone()]);
    let len = stream.len() / 3;
    stream[len + 10] ^= 1;
    let mut reader = FrameReader::new(MAX, &stream);
    assert_eq!(reader.next(), Ok(Some(frame)));
    for _ in 0..3 {
        assert_eq!(reader.next(), Err(FrameError::Checksum));
    }
}

#[test]
fn every_split_of_a_stream_gives_the_same_frames() {
    let proposal = Proposal {
        id: RequestId { node: NodeId(3), boot: 4, seq: 5 },
        floor: 1,
        commands: Bytes::from_static(b"commands"),
    };
    let frames = [
        Frame::Message(7, Message::Forward(vec![proposal])),
        Frame::Message(7, Message::Campaign),
        Frame::Message(8, Message::Heartbeat(Heartbeat::default())),
    ];
    let stream = encoded(&frames);
    for split in 0..=stream.len() {
        let mut reader = FrameReader::new(MAX, &[]);
        let mut steps = [split, stream.len()].into_iter().filter(|len| *len > 0);
        let found = read_all(&mut reader, &stream, || steps.next().unwrap());
        assert_eq!(found.unwrap(), frames, "split {split}");
    }
}

#[test]
fn a_length_is_believed_only_as_its_bytes_arrive() {
    let mut reader = FrameReader::new(MAX << 6, &[]);
    let mut head = (64_u32 << 20).to_le_bytes().to_vec();
    head.extend([0; 4]);
    reader.space()[..8].copy_from_slice(&head);
    reader.filled(8);
    assert_eq!(reader.next(), Ok(None));
    assert!(reader.space().len() <= 1 << 20);

    let mut reader = FrameReader::new(MAX, &[]);
    reader.space()[..8].copy_from_slice(&head);
    reader.filled(8);
    assert_eq!(reader.next(), Err(FrameError::TooLong(64 << 20)));
}

#[test]
fn the_memory_of_a_long_frame_ends_where_the_frame_ends() {
    let commands = Bytes::from(vec![7; 300_000]);
    let id = RequestId { node: NodeId(1), boot: 1, seq: 1 };
    let long = Message::Forward(vec![Proposal { id, floor: 0, commands }]);
    let frames = [Frame::Message(1, long), Frame::Message(1, Message::Campaign)];
    let stream = encoded(&frames);
    let mut reader = FrameReader::new(MAX, &[]);
    let mut fed = 0;
    let found = loop {
        if let Some(frame) = reader.next().unwrap() {
            break frame;
        }
        let space = reader.space();
        let len = space.len().min(stream.len() - fed);
        space[..len].copy_from_slice(&stream[fed..fed + len]);
        reader.filled(len);
        fed += len;
    };
    assert_eq!(found, frames[0]);
    // Nothing behind the frame was read into its memory.
    assert_eq!(fed, encoded(&frames[..1]).len());
}

/// The frames of `message` as a link sends it: in pieces, each followed by a heartbeat.
fn in_pieces(message: &Message) -> Vec<u8> {
    let envelope = |message| Envelope { from: NodeId(1), to: NodeId(2), term: 9, message };
    let mut out = Vec::new();
    let mut long = LongMessage::encode(envelope(message.clone()), &mut out).expect("it is long");
    assert!(out.is_empty());
    let mut has_more = true;
    while has_more {
        has_more = long.put_pieces(1, &mut out);
        encode(&envelope(Message::Heartbeat(Heartbeat::default())), &mut out);
    }
    out
}

#[test]
fn heartbeats_arrive_between_the_pieces_of_a_long_message() {
    let commands = Bytes::from_iter((0..1_500_000_u32).map(|number| number as u8 ^ 5));
    let id = RequestId { node: NodeId(1), boot: 1, seq: 1 };
    let proposal = Proposal { id, floor: 0, commands: commands.clone() };
    let payload = Payload::Batch { stamp: Stamp::default(), proposal: proposal.clone() };
    let entries = vec![Entry { index: 8, term: 9, payload }];
    let write = Write::new(Version(1), b"k", Some(&commands));
    for message in [
        Message::Append(Append { prev_index: 7, prev_term: 9, commit: 7, entries }),
        Message::Forward(vec![proposal]),
        Message::Spread(Writes::from(vec![write])),
    ] {
        let stream = in_pieces(&message);
        let mut reader = FrameReader::new(2 << 20, &[]);
        let mut frames = read_all(&mut reader, &stream, || 7_000).unwrap();
        let long = frames.iter().position(|frame| *frame == Frame::Message(9, message.clone()));
        assert_eq!(long, Some(frames.len() - 2), "whole, and before the last heartbeat");
        frames.remove(frames.len() - 2);
        let heartbeat = Frame::Message(9, Message::Heartbeat(Heartbeat::default()));
        assert!(frames.len() > 20 && frames.iter().all(|frame| *frame == heartbeat));

        let mut narrow = FrameReader::new(MAX, &[]);
        let refused = read_all(&mut narrow, &stream, || 7_000);
        assert!(matches!(refused, Err(FrameError::TooLong(_))), "{refused:?}");
    }
}

#[test]
fn a_long_spread_is_dropped_while_other_work_needs_the_free_memory() {
    let write = Write::new(Version(1), b"k", Some(&vec![7; 1_500_000]));
    let spread = Message::Spread(Writes::from(vec![write]));
    let (stream, spread) = (in_pieces(&spread), Frame::Message(9, spread));
    let memory = Arc::new(WorkingMemory::default());
    memory.set_gauge(Box::new(|| FreeMemory::exactly(4 << 20)));
    let mut reader = FrameReader::new(2 << 20, &[]).within(&memory);

    let other = memory.try_overdraw(Consumer::Request, 2 << 20).unwrap();
    let heartbeats = read_all(&mut reader, &stream, || 7_000).unwrap();
    assert!(heartbeats.len() > 20 && !heartbeats.contains(&spread));
    drop(other);

    // The budget does not matter.
    memory.set_max(1 << 20);
    let (first, second) = stream.split_at(stream.len() / 2);
    read_all(&mut reader, first, || 7_000).unwrap();
    assert!(memory.used() > 2_900_000);
    assert!(read_all(&mut reader, second, || 7_000).unwrap().contains(&spread));
    assert_eq!(memory.used(), 0);
}

#[test]
fn a_long_publication_may_have_an_empty_channel_or_message() {
    for (channel, message) in [(0, 1 << 20), (1 << 20, 0), (3, 1_500_000)] {
        let [channel, message] = [channel, message].map(|len| vec![7; len].into());
        let publication = Publication { is_sharded: true, channel, message };
        let relayed = Relayed { boot: 5, number: 6, publication };
        let mut stream = Vec::new();
        assert!(!LongMessage::of_relayed(&relayed).unwrap().put_pieces(2 << 20, &mut stream));
        let frames = read_all(&mut FrameReader::new(2 << 20, &[]), &stream, || 7_000);
        assert!(frames == Ok(vec![Frame::Relayed(relayed)]));
    }
}

#[test]
fn pieces_of_two_messages_never_mix() {
    let message = |len| {
        let id = RequestId { node: NodeId(1), boot: 1, seq: 1 };
        let commands = Bytes::from(vec![1; len]);
        Message::Forward(vec![Proposal { id, floor: 0, commands }])
    };
    let mut stream = in_pieces(&message(1_500_000));
    stream.truncate(stream.len() / 2);
    let mut reader = FrameReader::new(2 << 20, &[]);
    // Whole frames only, so that the second message begins where a frame may begin.
    let mut at = 0;
    while let Some(head) = stream.get(at..at + 4) {
        let len = HEAD_LEN + u32::from_le_bytes(head.try_into().unwrap()) as usize;
        if at + len > stream.len() {
            break;
        }
        at += len;
    }
    stream.truncate(at);
    stream.extend(in_pieces(&message(1_200_000)));
    let mixed = read_all(&mut reader, &stream, || 7_000);
    assert_eq!(mixed, Err(FrameError::Malformed(Malformed("piece"))));
}
