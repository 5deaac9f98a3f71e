//! The bytes of a release keep their meaning: entries and commands of the log, frames between
//! nodes, calls between groups, handshakes, and snapshots with their digests.
//!
//! `tests/released/COMMIT.bytes` has a line for each variant: the form, the bytes in hexadecimal,
//! the feature level of a command, and the value as that commit has decoded it. Today's program
//! must decode the same value and encode the same bytes. A value may gain fields. After a type or a
//! field is renamed, rename it in these lines, too; their bytes and levels never change.
//! A file leaves out the variants of earlier releases.
//!
//! No variant can be forgotten, because a second test tries all 256 values of each tag in these
//! lines. It prints the lines that are missing, which are those for the file of the next release.
//! It cannot find a new field, a new step of a job or a new section of a snapshot: add those lines
//! yourself.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use nodesync::codec::{ByteForm, Malformed, Reader};
use nodesync::commands::Command;
use nodesync::groups::{Addressed, Response};
use nodesync::protocol::{ForwardedEnd, Job, REDIS_VERSION, ServerInfo};
use nodesync::repair::RepairMessage;
use nodesync::replica::{Claim, Envelope, Greeting, Message};
use nodesync::script_runs::{DelegatedCalls, LeaderReport};
use nodesync::store::{Promises, Snapshot, Writer};
use nodesync::types::{
    Entry, Founding, Level, Members, NodeId, Outcome, Payload, Proposal, RequestId, UnixTime,
};
use nodesync::wire::handshake::{
    self, Acceptor, Credentials, Dialer, DialerProof, HandshakeError, groups,
};
use nodesync::wire::{self, Frame, LongMessage};

/// Variants outside of commands that came after the last release, each with the file that guards
/// it: a node may write one only above [`Level::RELEASED`]. (A command states its level itself.)
const UNRELEASED: &[&str] = &[
    "AwaitsQuota",    // src/groups/compat/responses.rs
    "Durable",        // src/raft/replica/raft/follower_commit.rs
    "ReadIndexAhead", // src/raft/replica/raft/follower_commit.rs
    "OverQuota",      // src/groups/compat/responses.rs
    "ReportApplied",  // src/raft/replica/raft/applied.rs
    "WithReads",      // src/groups/routing/job_forwarding.rs
];

/// Bytes of a frame's length and checksum.
const FRAME_HEAD_LEN: usize = 8;

/// Zeros behind a changed tag: enough for the fields of any variant.
const ZEROS: [u8; 256] = [0; 256];

/// A value with its byte form: one line of a file.
struct Sample {
    form: String,
    bytes: Vec<u8>,
    /// Only a command has one.
    level: Option<Level>,
    value: String,
}

impl Sample {
    fn parse(line: &str) -> Sample {
        let words: Vec<&str> = line.splitn(4, ' ').collect();
        let [form, hex, level, value] = words[..] else { panic!("no sample: {line}") };
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes = (0..hex.len()).step_by(2).map(byte).collect();
        Sample {
            form: form.into(),
            bytes,
            level: level.parse().ok().map(Level),
            value: value.into(),
        }
    }

    fn new(form: &str, bytes: Vec<u8>, value: &dyn Debug) -> Sample {
        Sample { form: form.into(), bytes, level: None, value: format!("{value:?}") }
    }

    /// Shows the merged writes of these entries as records. An entry keeps short ones as bytes.
    fn with_records(mut self, entries: &[Entry]) -> Sample {
        for entry in entries {
            if let Payload::Merge(writes) = &entry.payload {
                let records = format!("{:?}", writes.to_records());
                self.value = self.value.replace(&format!("{writes:?}"), &records);
            }
        }
        self
    }

    /// The variants in the value, each with its place: `Set.when=Absent`.
    fn variants(&self) -> BTreeSet<String> {
        let (mut variants, mut places) = (BTreeSet::new(), vec![self.form.clone()]);
        let mut name = "";
        let is_mark = |c: char| !c.is_alphanumeric() && c != '_';
        // Capitals and brackets within quotes are data.
        let unescaped = self.value.replace(r"\\", "").replace(r#"\""#, "");
        let unquoted: String = unescaped.split('"').step_by(2).collect();
        for piece in unquoted.split_inclusive(is_mark) {
            let (word, place) = (piece.trim_end_matches(is_mark), places.last_mut().unwrap());
            if word.starts_with(char::is_uppercase) {
                variants.insert(format!("{place}={word}"));
                name = word;
            }
            match piece.chars().last() {
                Some(':') => *place = format!("{}.{word}", place.split('.').next().unwrap()),
                // An option, a list and a tuple are no places of their own.
                Some('(' | '{' | '[') => {
                    let inner =
                        if matches!(name, "" | "Some") { place.clone() } else { name.into() };
                    places.push(inner);
                }
                Some(')' | '}' | ']') => _ = places.pop(),
                _ => {}
            }
            if !piece.ends_with(' ') {
                name = "";
            }
        }
        variants
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex: String = self.bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let level = self.level.map_or("-".into(), |level| level.to_string());
        write!(f, "{} {hex} {level} {}", self.form, self.value)
    }
}

/// The samples of all releases.
fn pinned() -> Vec<Sample> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")).unwrap();
    let paths = files.map(|file| file.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|it| it == "bytes"));
    let text: String = paths.map(|path| fs::read_to_string(path).unwrap()).collect();
    assert!(!text.is_empty(), "there is no release");
    text.lines().map(Sample::parse).collect()
}

/// Decodes the value at the start of `bytes`, and encodes it again.
fn recode(form: &str, bytes: &[u8]) -> Result<Sample, Malformed> {
    fn by_form<T: ByteForm + Debug>(form: &str, bytes: &[u8]) -> Result<Sample, Malformed> {
        let value = T::take(&mut Reader::new(bytes))?;
        Ok(Sample::new(form, value.to_bytes().into(), &value))
    }
    match form {
        "entry" => {
            let (frame, mut again) = (Bytes::copy_from_slice(bytes), Vec::new());
            let entry = Entry::decode(&mut Reader::new(&frame), &frame)?;
            entry.encode(&mut again);
            Ok(Sample::new(form, again, &entry).with_records(&[entry]))
        }
        "command" => {
            let command = Command::decode(&mut Reader::new(bytes))?;
            let level = Some(command.level());
            Ok(Sample { level, ..Sample::new(form, command.to_vec(), &command) })
        }
        "frame" => recode_frame(bytes),
        "call" => by_form::<Addressed>(form, bytes),
        "response" => by_form::<Response>(form, bytes),
        "outcome" => by_form::<Outcome>(form, bytes),
        "job" => recode_job(bytes),
        "job-end" => by_form::<ForwardedEnd>(form, bytes),
        "repair" => by_form::<RepairMessage>(form, bytes),
        "delegated-calls" => by_form::<DelegatedCalls>(form, bytes),
        "leader-report" => by_form::<LeaderReport>(form, bytes),
        "promises" => by_form::<Promises>(form, bytes),
        "snapshot" => Ok(recode_snapshot(bytes)),
        _ => panic!("there is no form {form}"),
    }
}

/// The value of a snapshot is the digest that replicas compare. Then follow, for each level, the
/// digest and the checksum of the metadata that its group sends to other groups.
fn recode_snapshot(mut bytes: &[u8]) -> Sample {
    let (mut writer, mut again) = (Writer::new(), Vec::new());
    drop(writer.restore(Snapshot::read(&mut bytes).unwrap()));
    writer.snapshot().write(&mut again).unwrap();
    let store = writer.store();
    let copies = [Level(6), Level(7), Level(8), Level(9), Level(10)].map(|level| {
        let copy = store.metadata().snapshot().encode_copy(level);
        (store.metadata().copy_digest(level), crc32fast::hash(&copy))
    });
    Sample::new("snapshot", again, &(writer.digest(), copies))
}

fn recode_frame(bytes: &[u8]) -> Result<Sample, Malformed> {
    // The decoder refuses bytes behind a message, so look for its end.
    let bytes = Bytes::copy_from_slice(bytes);
    let mut len = bytes.len();
    let frame = loop {
        match wire::codec::decode(&bytes.slice(..len)) {
            Err(Malformed("frame")) => len -= 1,
            result => break result?,
        }
    };
    let mut again = Vec::new();
    match &frame {
        Frame::Message(term, message) => {
            wire::encode(&envelope(*term, message.clone()), &mut again)
        }
        Frame::Chunk(chunk) => wire::encode_chunk(chunk, &mut again),
        Frame::Relayed(relayed) => wire::encode_relayed(relayed, &mut again),
        Frame::AccessHints(batch) => wire::encode_hints(batch, &mut again),
        Frame::Repair(message) => wire::encode_repair(message, &mut again),
    }
    let entries = match &frame {
        Frame::Message(_, Message::Append(append)) => &append.entries[..],
        _ => &[],
    };
    Ok(Sample::new("frame", again.split_off(FRAME_HEAD_LEN), &frame).with_records(entries))
}

fn envelope(term: u64, message: Message) -> Envelope {
    Envelope { from: NodeId(1), to: NodeId(2), term, message }
}

fn recode_job(bytes: &[u8]) -> Result<Sample, Malformed> {
    let server_info = Arc::new(ServerInfo::new(NodeId(1), REDIS_VERSION));
    let job = Job::of_forwarded(bytes, None, server_info, (Level::RELEASED, UnixTime(1), None));
    let job = job.ok_or(Malformed("job"))?;
    let value = (&job.steps, job.is_transaction, &job.watched, job.consistency);
    Ok(Sample::new("job", job.forward(true, &|_| None).into(), &value))
}

/// True if `today` has all names and numbers of `released`, in their order.
fn holds_all_of(today: &str, released: &str) -> bool {
    let is_mark = |c: char| !c.is_alphanumeric() && !"_-.".contains(c);
    let mut today = today.split(is_mark);
    let mut released = released.split(is_mark).filter(|word| !word.is_empty());
    released.all(|word| today.any(|other| other == word))
}

#[test]
fn released_bytes_keep_their_values_and_levels() {
    for released in pinned().iter().filter(|sample| sample.form != "link") {
        let today = recode(&released.form, &released.bytes);
        let today = today.unwrap_or_else(|error| panic!("{error}: {released}"));
        let is_same = (&today.bytes, today.level) == (&released.bytes, released.level)
            && holds_all_of(&today.value, &released.value);
        assert!(is_same, "\nreleased: {released}\ntoday:    {today}");
    }
}

/// The offsets of a sample's tags: the bytes that the decoder refuses if all their bits are set.
fn tags_of(sample: &Sample) -> Vec<usize> {
    let error_at = |at: usize| {
        let mut bytes = sample.bytes.clone();
        bytes[at] = u8::MAX;
        (at, recode(&sample.form, &bytes).err())
    };
    let errors: Vec<_> = (0..sample.bytes.len()).map(error_at).collect();
    // The four bytes of a length give one error.
    let fields = errors.chunk_by(|a, b| a.1 == b.1).filter(|field| field.len() < 4);
    fields.flatten().filter(|(_, error)| error.is_some()).map(|(at, _)| *at).collect()
}

#[test]
fn every_variant_is_pinned_or_needs_a_newer_level() {
    let today = |sample: &Sample| recode(&sample.form, &sample.bytes).ok();
    let has_tags = |sample: &&Sample| !["link", "snapshot"].contains(&&*sample.form);
    let samples: Vec<Sample> = pinned().iter().filter(has_tags).filter_map(today).collect();
    let mut known: BTreeSet<String> = samples.iter().flat_map(Sample::variants).collect();
    let (mut tried, mut missing) = (BTreeSet::new(), String::new());
    for sample in &samples {
        let heads = tags_of(sample).into_iter().map(|at| &sample.bytes[..at]);
        for head in heads.filter(|head| tried.insert((&sample.form, *head))) {
            for tail in [&sample.bytes[head.len() + 1..], &[]] {
                let mut bytes = [head, &[0], tail, &ZEROS].concat();
                for tag in 0..=u8::MAX {
                    bytes[head.len()] = tag;
                    let Ok(found) = recode(&sample.form, &bytes) else { continue };
                    let is_unreleased = found.level > Some(Level::RELEASED)
                        || UNRELEASED.iter().any(|name| holds_all_of(&found.value, name));
                    let variants = found.variants();
                    if !is_unreleased && !variants.is_subset(&known) {
                        missing += &format!("{found}\n");
                        known.extend(variants);
                    }
                }
            }
        }
    }
    assert!(
        missing.is_empty(),
        "The last release cannot read these. Give a command a newer level; let anything else wait \
         for that level, and name its variant in UNRELEASED.\n{missing}"
    );
}

fn credentials(node: NodeId) -> Credentials {
    let founders = vec![NodeId(1), NodeId(2)];
    let greeting = Greeting {
        founding: Some(Founding { id: 3, at_ms: 4 }),
        directory: 5,
        boots: vec![6, 8],
        last: 9,
        claim: Claim::All,
        members: Members::founders(&founders),
        level_known: Level(7),
        level_max: Level(6),
    };
    let (cluster, advertised) = ("name".into(), "host:10".into());
    Credentials { cluster, founders, node, advertised, greeting, secrets: vec![b"secret".into()] }
}

/// The handshakes of both kinds of links, and the frames around their messages.
fn links() -> Vec<Sample> {
    let (dialer, acceptor) = (credentials(NodeId(1)), credentials(NodeId(2)));
    let mut links = Vec::new();
    for (version, name) in [(4, "handshake of peers, version 4"), (5, "the same, version 5")] {
        let (state, hello) =
            Dialer::hello(version, dialer.clone(), acceptor.node, "host:11".into(), [12; 16]);
        let (_, welcome) = Acceptor::hello(acceptor.clone(), [13; 16], &hello).unwrap();
        let (_, DialerProof { message: proof, .. }) = state.welcome(&welcome).unwrap();
        links.push((name, [hello, welcome, proof, handshake::accepted()].concat()));
    }
    links.push(("refusal", handshake::refusal(&HandshakeError::Unsuitable("reason".into()))));

    let hello = groups::hello(&dialer, groups::Purpose::Calls, [12; 16]);
    let welcome = groups::welcome(&acceptor, &hello, [13; 16]).unwrap();
    let proof = groups::proof(&dialer, &hello, &welcome).unwrap().message;
    links.push(("handshake of groups", [hello, welcome, proof].concat()));

    let mut frame = BytesMut::new();
    wire::calls::put_frame(14, b"call", &mut frame);
    links.push(("frame of a call", frame.into()));

    let mut frame = Vec::new();
    wire::encode(&envelope(15, Message::Campaign), &mut frame);
    links.push(("frame of a message", frame));

    let id = RequestId { node: NodeId(1), boot: 16, seq: 17 };
    let proposal = Proposal { id, floor: 18, commands: vec![19; 1 << 20].into() };
    let mut piece = Vec::new();
    let long = LongMessage::encode(envelope(15, Message::Forward(vec![proposal])), &mut piece);
    long.unwrap().put_pieces(120, &mut piece);
    links.push(("start of a long message", piece[..120].into()));

    links.into_iter().map(|(name, bytes)| Sample::new("link", bytes, &name)).collect()
}

#[test]
fn links_keep_their_handshakes_and_frames() {
    let today: Vec<String> = links().iter().map(Sample::to_string).collect();
    let released = pinned().into_iter().filter(|sample| sample.form == "link");
    assert_eq!(released.map(|sample| sample.to_string()).collect::<Vec<_>>(), today);
}
