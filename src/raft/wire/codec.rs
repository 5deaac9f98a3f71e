//! Messages ⇄ bytes. The bytes of entries and proposals stay slices of the frame that they arrived
//! in: log, write-ahead log, peers and apply share them.

use bytes::{BufMut, Bytes};
use nodesync_base::codec::sharing::{self, Share};
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form, put_bytes};
use nodesync_base::types::{
    Entry, LimitParts, MemoryLimit, NodeId, Proposal, Rejected, Relayed, RequestId, SnapshotMeta,
    Term, Version, Writes, decode_writes, share_writes,
};

use crate::replica::{
    Append, AppendAck, Chunk, Envelope, Heartbeat, Message, Timing, VoteReply, VoteRequest,
};

use super::HEAD_LEN;

pub(super) mod kind {
    pub const HEARTBEAT: u8 = 1;
    pub const APPEND: u8 = 2;
    pub const APPEND_MATCHED: u8 = 3;
    pub const APPEND_MISSING: u8 = 4;
    pub const VOTE: u8 = 5;
    pub const VOTE_REPLY: u8 = 6;
    pub const FORWARD: u8 = 7;
    pub const REFUSE: u8 = 8;
    pub const READ_INDEX: u8 = 9;
    pub const READ_INDEX_REPLY: u8 = 10;
    pub const CAMPAIGN: u8 = 11;
    pub const CHUNK: u8 = 12;
    pub const STAMP: u8 = 13;
    pub const STAMPED: u8 = 14;
    pub const SPREAD: u8 = 15;
    pub const APPEND_RECEIVED: u8 = 16;
    pub const RELAYED: u8 = 17;
    /// A part of a long message, see `long.rs`.
    pub const PIECE: u8 = 18;
    pub const ACCESS_HINTS: u8 = 19;
    pub const FETCH_STATE: u8 = 20;
    pub const FETCH_REFUSED: u8 = 21;
    pub const REPAIR: u8 = 22;
    pub const REPORT_APPLIED: u8 = 23;
    pub const DURABLE: u8 = 24;
    pub const READ_INDEX_AHEAD: u8 = 25;
}

/// The content of a frame. The ends of the link are known from its handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A message, and the sender's term.
    Message(Term, Message),
    /// A part of a snapshot.
    Chunk(Chunk),
    /// A client's message to the clients of all nodes.
    Relayed(Relayed),
    /// A batch of the keys that the sender's clients have used, from feature level 8 on. The store
    /// knows its layout.
    AccessHints(Bytes),
    /// A call of repair or its response, from feature level 9 on. `repair` knows its layout.
    Repair(Bytes),
}

byte_form!(struct VoteRequest { pre, transfer, last_index, last_term });
byte_form!(struct Timing { sent, echo, sync_micros, quorum_round_trip_micros });
byte_form!(struct VoteReply { pre, granted });

/// Appends the frame of a message.
pub fn encode(envelope: &Envelope, out: &mut Vec<u8>) {
    frame(out, |out| put_content(envelope, out, &mut sharing::copy));
}

/// Appends the checked part of a message's frame.
pub(super) fn put_content(envelope: &Envelope, out: &mut Vec<u8>, share: Share<'_>) {
    let term = envelope.term;
    match &envelope.message {
        Message::Heartbeat(heartbeat) => {
            head(out, kind::HEARTBEAT, term);
            put_heartbeat(out, heartbeat);
        }
        Message::Append(append) => {
            head(out, kind::APPEND, term);
            put_append(out, append, share);
        }
        Message::AppendAck(AppendAck::Matched(index)) => {
            with_index(out, kind::APPEND_MATCHED, term, *index);
        }
        Message::AppendAck(AppendAck::Received(index)) => {
            with_index(out, kind::APPEND_RECEIVED, term, *index);
        }
        Message::AppendAck(AppendAck::Missing { prev_index, hint_index, hint_term }) => {
            head(out, kind::APPEND_MISSING, term);
            put_u64s(out, &[*prev_index, *hint_index, *hint_term]);
        }
        Message::Vote(vote) => {
            head(out, kind::VOTE, term);
            vote.put(out);
        }
        Message::VoteReply(reply) => {
            head(out, kind::VOTE_REPLY, term);
            reply.put(out);
        }
        Message::Forward(proposals) => {
            head(out, kind::FORWARD, term);
            out.put_u32_le(proposals.len() as u32);
            proposals.iter().for_each(|proposal| proposal.encode(out, share));
        }
        Message::Refuse { ids, reason } => {
            head(out, kind::REFUSE, term);
            out.put_u8(reason_code(*reason));
            ids.put(out);
        }
        Message::ReadIndex { position } => {
            head(out, kind::READ_INDEX, term);
            out.put_u64_le(*position);
        }
        Message::ReadIndexReply { position, index } => {
            head(out, kind::READ_INDEX_REPLY, term);
            put_u64s(out, &[*position, *index]);
        }
        Message::Stamp { sent, seen, floor, requests } => {
            head(out, kind::STAMP, term);
            put_u64s(out, &[*sent, seen.0, *floor]);
            put_stamp_requests(out, requests, share);
        }
        Message::Stamped(stamps) => {
            head(out, kind::STAMPED, term);
            put_stamps(out, stamps);
        }
        Message::Spread(writes) => {
            head(out, kind::SPREAD, term);
            share_writes(writes, out, share);
        }
        Message::Campaign => head(out, kind::CAMPAIGN, term),
        Message::FetchState { index } => with_index(out, kind::FETCH_STATE, term, *index),
        Message::FetchRefused => head(out, kind::FETCH_REFUSED, term),
        Message::ReportApplied { index } => with_index(out, kind::REPORT_APPLIED, term, *index),
        Message::Durable { index } => with_index(out, kind::DURABLE, term, *index),
        Message::ReadIndexAhead { position, index } => {
            head(out, kind::READ_INDEX_AHEAD, term);
            put_u64s(out, &[*position, *index]);
        }
    }
}

/// Appends a message whose only field is an index.
fn with_index(out: &mut Vec<u8>, kind: u8, term: u64, index: u64) {
    head(out, kind, term);
    out.put_u64_le(index);
}

fn put_stamp_requests(out: &mut Vec<u8>, requests: &[(RequestId, Writes)], share: Share<'_>) {
    out.put_u32_le(requests.len() as u32);
    for (id, writes) in requests {
        id.put(out);
        share_writes(writes, out, share);
    }
}

fn put_stamps(out: &mut Vec<u8>, stamps: &[(RequestId, Result<Version, Rejected>)]) {
    out.put_u32_le(stamps.len() as u32);
    for (id, stamp) in stamps {
        id.put(out);
        out.put_u8(stamp.err().map_or(0, reason_code));
        out.put_u64_le(stamp.map_or(0, |version| version.0));
    }
}

/// Appends the frame of a part of a snapshot.
pub fn encode_chunk(chunk: &Chunk, out: &mut Vec<u8>) {
    frame(out, |out| {
        head(out, kind::CHUNK, chunk.term);
        put_u64s(out, &[chunk.meta.index, chunk.meta.term, chunk.offset, chunk.total]);
        put_bytes(out, &chunk.data);
    });
}

/// Appends the frame of a publication. It has no term: no replica sees it.
pub fn encode_relayed(relayed: &Relayed, out: &mut Vec<u8>) {
    frame(out, |out| {
        head(out, kind::RELAYED, 0);
        relayed.put(out);
    });
}

/// Appends the frame of a batch of access hints. It has no term either.
pub fn encode_hints(batch: &[u8], out: &mut Vec<u8>) {
    frame(out, |out| {
        head(out, kind::ACCESS_HINTS, 0);
        put_bytes(out, batch);
    });
}

/// Appends the frame of a message of repair, which has no term.
pub fn encode_repair(message: &[u8], out: &mut Vec<u8>) {
    frame(out, |out| {
        head(out, kind::REPAIR, 0);
        put_bytes(out, message);
    });
}

/// Appends the bytes that `body` appends, behind their length and checksum.
pub(super) fn frame(out: &mut Vec<u8>, body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.put_bytes(0, HEAD_LEN);
    body(out);
    let content = &out[start + HEAD_LEN..];
    let len = u32::try_from(content.len()).expect("limits keep every frame below 4 GiB");
    let checksum = crate::checksum::of(content);
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
    out[start + 4..start + HEAD_LEN].copy_from_slice(&checksum.to_le_bytes());
}

/// There is one group today.
const GROUP: u32 = 0;

pub(super) fn head(out: &mut Vec<u8>, kind: u8, term: Term) {
    out.put_u32_le(GROUP);
    out.put_u8(kind);
    out.put_u64_le(term);
}

fn put_u64s(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| out.put_u64_le(*number));
}

fn put_option(out: &mut Vec<u8>, value: Option<u64>) {
    out.put_u8(u8::from(value.is_some()));
    out.put_u64_le(value.unwrap_or(0));
}

fn put_heartbeat(out: &mut Vec<u8>, heartbeat: &Heartbeat) {
    put_option(out, heartbeat.leader.map(|leader| leader.0.into()));
    put_u64s(
        out,
        &[
            heartbeat.commit,
            heartbeat.last,
            heartbeat.matched,
            heartbeat.read_round,
            heartbeat.read_round_seen,
        ],
    );
    out.put_u64_le(heartbeat.incarnation);
    heartbeat.admitted.put(out);
    let has_limit = heartbeat.memory_limit.is_set();
    // Feature levels guard the higher bits, so no older program meets them.
    out.put_u8(
        u8::from(heartbeat.voter)
            | u8::from(heartbeat.standby_is_outgrown) << 1
            | u8::from(heartbeat.standby_memory_max.is_some()) << 2
            | u8::from(heartbeat.timing.is_some()) << 3
            | u8::from(has_limit && heartbeat.memory_limit.has_process()) << 4
            | u8::from(heartbeat.applied > 0) << 5
            | u8::from(heartbeat.durable > 0) << 6,
    );
    put_u64s(out, heartbeat.standby_memory_max.as_slice());
    // One byte, from its lowest bit on. A memory limit, a headroom and a ticket stand at the end.
    let flags = [
        heartbeat.fit,
        heartbeat.memory_full,
        heartbeat.disk_full,
        has_limit,
        heartbeat.disk_headroom.is_some(),
        heartbeat.serves_queries,
        heartbeat.request_ticket.is_some(),
        has_limit && heartbeat.memory_limit.is_tiered(),
    ];
    out.put_u8(flags.iter().rev().fold(0, |byte, flag| byte << 1 | u8::from(*flag)));
    put_option(out, heartbeat.founder);
    put_option(out, heartbeat.answers);
    put_u64s(out, &[heartbeat.clock, heartbeat.drained.0]);
    put_option(out, heartbeat.checkpoint.map(|(index, _)| index));
    put_option(out, heartbeat.checkpoint.map(|(_, digest)| digest));
    if has_limit {
        heartbeat.memory_limit.encode(out);
    }
    put_u64s(out, heartbeat.disk_headroom.as_slice());
    put_u64s(out, heartbeat.request_ticket.as_slice());
    if let Some(timing) = &heartbeat.timing {
        timing.put(out);
    }
    for index in [heartbeat.applied, heartbeat.durable] {
        if index > 0 {
            out.put_u64_le(index);
        }
    }
}

fn put_append(out: &mut Vec<u8>, append: &Append, share: Share<'_>) {
    put_u64s(out, &[append.prev_index, append.prev_term, append.commit]);
    out.put_u32_le(append.entries.len() as u32);
    append.entries.iter().for_each(|entry| entry.encode_sharing(out, share));
}

/// Reads the checked part of a frame.
pub fn decode(body: &Bytes) -> Result<Frame, Malformed> {
    let mut reader = Reader::new(body);
    // A frame of a group that this node does not have comes from a later program.
    if reader.u32("group")? != GROUP {
        return Err(Malformed("group"));
    }
    let kind = reader.u8("kind")?;
    let term = reader.u64("term")?;
    let frame = match kind {
        kind::CHUNK => Frame::Chunk(take_chunk(&mut reader, term, body)?),
        kind::RELAYED if term == 0 => Frame::Relayed(Relayed::take(&mut reader)?),
        kind::ACCESS_HINTS if term == 0 => {
            Frame::AccessHints(body.slice_ref(reader.bytes("hints")?))
        }
        kind::REPAIR if term == 0 => Frame::Repair(body.slice_ref(reader.bytes("repair")?)),
        _ => Frame::Message(term, take_message(&mut reader, kind, body)?),
    };
    reader.finish("frame")?;
    Ok(frame)
}

fn take_message(reader: &mut Reader<'_>, kind: u8, body: &Bytes) -> Result<Message, Malformed> {
    Ok(match kind {
        kind::HEARTBEAT => Message::Heartbeat(take_heartbeat(reader)?),
        kind::APPEND => Message::Append(take_append(reader, body)?),
        kind::APPEND_MATCHED => {
            Message::AppendAck(AppendAck::Matched(reader.u64("matched index")?))
        }
        kind::APPEND_RECEIVED => {
            Message::AppendAck(AppendAck::Received(reader.u64("received index")?))
        }
        kind::APPEND_MISSING => Message::AppendAck(AppendAck::Missing {
            prev_index: reader.u64("previous index")?,
            hint_index: reader.u64("hint index")?,
            hint_term: reader.u64("hint term")?,
        }),
        kind::VOTE => Message::Vote(VoteRequest::take(reader)?),
        kind::VOTE_REPLY => Message::VoteReply(VoteReply::take(reader)?),
        kind::FORWARD => {
            let count = reader.count(Proposal::OVERHEAD, "proposals")?;
            let proposals = (0..count).map(|_| Proposal::decode(reader, body));
            Message::Forward(proposals.collect::<Result<_, _>>()?)
        }
        kind::REFUSE => {
            let reason = reason(reader.u8("reason")?)?;
            Message::Refuse { reason, ids: Vec::take(reader)? }
        }
        kind::READ_INDEX => Message::ReadIndex { position: reader.u64("position")? },
        kind::READ_INDEX_REPLY => Message::ReadIndexReply {
            position: reader.u64("position")?,
            index: reader.u64("index")?,
        },
        kind::STAMP => {
            let (sent, seen) = (reader.u64("time of sending")?, reader.u64("version")?);
            let (seen, floor) = (Version(seen), reader.u64("floor")?);
            let count = reader.count(ID_LEN + 4, "requests")?;
            let requests =
                (0..count).map(|_| Ok((RequestId::take(reader)?, decode_writes(reader)?)));
            let requests = requests.collect::<Result<_, _>>()?;
            Message::Stamp { sent, seen, floor, requests }
        }
        kind::STAMPED => {
            let count = reader.count(ID_LEN + 9, "stamps")?;
            let stamps = (0..count).map(|_| Ok((RequestId::take(reader)?, take_stamp(reader)?)));
            Message::Stamped(stamps.collect::<Result<_, _>>()?)
        }
        kind::SPREAD => Message::Spread(decode_writes(reader)?),
        kind::CAMPAIGN => Message::Campaign,
        kind::FETCH_STATE => Message::FetchState { index: reader.u64("index")? },
        kind::FETCH_REFUSED => Message::FetchRefused,
        kind::REPORT_APPLIED => Message::ReportApplied { index: reader.u64("index")? },
        kind::DURABLE => Message::Durable { index: reader.u64("index")? },
        kind::READ_INDEX_AHEAD => Message::ReadIndexAhead {
            position: reader.u64("position")?,
            index: reader.u64("index")?,
        },
        _ => return Err(Malformed("kind")),
    })
}

/// The length of a request's id, in bytes.
const ID_LEN: usize = 4 + 8 + 8;

fn take_stamp(reader: &mut Reader<'_>) -> Result<Result<Version, Rejected>, Malformed> {
    Ok(match (reader.u8("reason")?, reader.u64("version")?) {
        (0, version) => Ok(Version(version)),
        (code, 0) => Err(reason(code)?),
        _ => return Err(Malformed("version")),
    })
}

fn take_option(reader: &mut Reader<'_>, field: &'static str) -> Result<Option<u64>, Malformed> {
    let (present, value) = (reader.bool(field)?, reader.u64(field)?);
    match (present, value) {
        (true, value) => Ok(Some(value)),
        // One byte form for each value: an absent number is zero.
        (false, 0) => Ok(None),
        (false, _) => Err(Malformed(field)),
    }
}

/// The byte with the bits of a heartbeat.
fn take_health(reader: &mut Reader<'_>) -> Result<u8, Malformed> {
    match reader.u8("health")? {
        // The highest bit describes the memory limit.
        health if health & 128 == 0 || health & 8 != 0 => Ok(health),
        _ => Err(Malformed("health")),
    }
}

fn take_heartbeat(reader: &mut Reader<'_>) -> Result<Heartbeat, Malformed> {
    let leader = take_option(reader, "leader")?;
    let leader = leader.map(u32::try_from).transpose().map_err(|_| Malformed("leader"))?;
    let (standing, health);
    Ok(Heartbeat {
        leader: leader.map(NodeId),
        commit: reader.u64("commit")?,
        last: reader.u64("last index")?,
        matched: reader.u64("matched index")?,
        read_round: reader.u64("read round")?,
        read_round_seen: reader.u64("read round seen")?,
        incarnation: reader.u64("incarnation")?,
        admitted: reader.bool("admitted")?,
        // The fields are read in the order in which they stand here.
        voter: {
            standing = reader.u8("voter")?;
            if standing >> 7 != 0 {
                return Err(Malformed("voter"));
            }
            standing & 1 != 0
        },
        standby_is_outgrown: standing & 2 != 0,
        standby_memory_max: (standing & 4 != 0).then(|| reader.u64("maxmemory")).transpose()?,
        fit: {
            health = take_health(reader)?;
            health & 1 != 0
        },
        memory_full: health & 2 != 0,
        disk_full: health & 4 != 0,
        founder: take_option(reader, "founder")?,
        answers: take_option(reader, "answers")?,
        clock: reader.u64("clock")?,
        drained: Version(reader.u64("drained version")?),
        checkpoint: match (take_option(reader, "checkpoint")?, take_option(reader, "digest")?) {
            (Some(index), Some(digest)) => Some((index, digest)),
            (None, None) => None,
            _ => return Err(Malformed("checkpoint")),
        },
        memory_limit: match health & 8 {
            0 if standing & 16 != 0 => return Err(Malformed("memory limit")),
            0 => MemoryLimit::NONE,
            _ => {
                let is_tiered = health & 128 != 0;
                let has_process = standing & 16 != 0;
                MemoryLimit::decode(reader, LimitParts { is_tiered, has_process })?
            }
        },
        disk_headroom: (health & 16 != 0).then(|| reader.u64("disk headroom")).transpose()?,
        serves_queries: health & 32 != 0,
        request_ticket: (health & 64 != 0).then(|| reader.u64("request ticket")).transpose()?,
        timing: (standing & 8 != 0).then(|| Timing::take(reader).map(Box::new)).transpose()?,
        applied: if standing & 32 != 0 { take_nonzero(reader, "applied index")? } else { 0 },
        durable: if standing & 64 != 0 { take_nonzero(reader, "durable index")? } else { 0 },
    })
}

/// One byte form for each value: an optional index of 0 is left out.
fn take_nonzero(reader: &mut Reader<'_>, field: &'static str) -> Result<u64, Malformed> {
    Some(reader.u64(field)?).filter(|index| *index > 0).ok_or(Malformed(field))
}

fn take_append(reader: &mut Reader<'_>, body: &Bytes) -> Result<Append, Malformed> {
    let prev_index = reader.u64("previous index")?;
    let prev_term = reader.u64("previous term")?;
    let commit = reader.u64("commit")?;
    let count = reader.count(Entry::ENCODED_LEN_MIN, "entries")?;
    let entries = (0..count).map(|_| Entry::decode(reader, body));
    Ok(Append { prev_index, prev_term, commit, entries: entries.collect::<Result<_, _>>()? })
}

fn take_chunk(reader: &mut Reader<'_>, term: Term, body: &Bytes) -> Result<Chunk, Malformed> {
    let meta =
        SnapshotMeta { index: reader.u64("snapshot index")?, term: reader.u64("snapshot term")? };
    let (offset, total) = (reader.u64("offset")?, reader.u64("total")?);
    let data = body.slice_ref(reader.bytes("chunk")?);
    Ok(Chunk { term, meta, offset, total, data })
}

fn reason_code(reason: Rejected) -> u8 {
    match reason {
        Rejected::NoQuorum => 1,
        Rejected::NoLeader => 2,
        Rejected::Busy => 3,
        Rejected::Stopping => 4,
        Rejected::DiskFull => 5,
        Rejected::Joining => 6,
        // Only a client's own node gives these answers.
        Rejected::Loading
        | Rejected::NoOwner
        | Rejected::Locked
        | Rejected::ReadOnly
        | Rejected::Copying => 6,
        Rejected::ClockSkew => 7,
        Rejected::OutOfMemory | Rejected::TooMuchToLoad | Rejected::OverQuota(_) => 8,
        Rejected::OutOfDisk => 20,
        Rejected::DiskStalled | Rejected::Unreadable => 9,
    }
}

fn reason(code: u8) -> Result<Rejected, Malformed> {
    Ok(match code {
        1 => Rejected::NoQuorum,
        2 => Rejected::NoLeader,
        3 => Rejected::Busy,
        4 => Rejected::Stopping,
        5 => Rejected::DiskFull,
        6 => Rejected::Joining,
        7 => Rejected::ClockSkew,
        8 => Rejected::OutOfMemory,
        20 => Rejected::OutOfDisk,
        9 => Rejected::DiskStalled,
        _ => return Err(Malformed("reason")),
    })
}
