//! A script must run in the Raft group that owns its keys, which may not be the group of its
//! client's node. This file encodes a [`Job`] (the scripts of a pipeline with the commands between
//! them, or a MULTI) for the trip there, and decodes its result on the way back. All steps of a
//! transaction travel, but of a pipeline only the leading steps, its *bundle* (`bundle.rs`).
//!
//! A *unit* (a script, a plain command or a MULTI) that a follower *delegates*, so that its own
//! leader runs it, has the same byte form. A group's *feature level* is the version of commands and
//! formats that all its members understand.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::fallible::reserve;
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form, put_bytes, put_count};
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{
    Database, Failure, Key, KeyState, Level, Outcome, Publication, Rejected, UnixTime, Unserved,
    Value, Version,
};
use nodesync_commands::Command;
use nodesync_commands::table::{Args, Reply, ReplyShape, Span};

use crate::command::{Guard, JobStep, LibraryStep, QueuedCommand, ScriptCall};
use crate::script_calls::caller::Caller;
use crate::script_calls::job::{Job, JobEnd, JobHandle, JobOrigin, ReadConsistency};
use crate::server::info::ServerInfo;

/// The approximate length of the fields that follow the words of a job's only call.
const JOB_TAIL_BYTES: usize = 64;

/// The first byte of a result that begins with [`KeyVersions`]. No [`ForwardedEnd`] has this tag.
const WITH_VERSIONS: u8 = 70;

/// The result of a forwarded job, as the node that has run the job reports it.
#[derive(Debug)]
pub enum ForwardedEnd {
    /// One reply for each step.
    Done(Vec<Reply>),
    /// One reply for each step, and the messages that the job [returns](Job::returns_messages).
    WithMessages(Vec<Reply>, Vec<Publication>),
    /// The replies and messages, and the undeclared keys that the job
    /// [returns](Job::returns_reads).
    WithReads(Vec<Reply>, Vec<Publication>, Vec<Key>),
    /// A key of WATCH has changed, and nothing is done.
    Discarded,
    /// Nothing is done, because the receiving group does not serve this slot.
    Elsewhere(u16),
}

/// The versions of a key's value around the entry of a forwarded job. With them, the client's node
/// tells the changes of other clients from the job's own (NOLOOP).
#[derive(Debug)]
pub struct KeyVersions {
    /// The key's stored name.
    pub key: Key,
    /// The default if the key had no value.
    pub before: Version,
    /// The version that the entry has left.
    pub after: Version,
}

/// One unit of a job on its way to the leader of its own group.
#[derive(Debug)]
pub struct DelegatedJob {
    job: Bytes,
    /// The ACL rules of the job's user at the client's node.
    rights: Bytes,
}

/// The positions of the commands in a delegated transaction, with the shapes of their replies.
#[derive(Debug, Default)]
pub struct ReplyShapes(Vec<(usize, ReplyShape)>);

struct ForwardedJob {
    steps: Vec<ForwardedStep>,
    is_transaction: bool,
    watched: Vec<(Key, KeyState)>,
    consistency: ReadConsistency,
    /// The user's name, the client's id and its random state ([`Caller::identity`]).
    caller: (String, (u64, u64)),
}

enum ForwardedStep {
    Run { words: EncodedWords, keys: u32, database: u8, is_by_sha: bool, is_read_only: bool },
    Load(Vec<u8>),
    Exists(Vec<Vec<u8>>),
    Show(Vec<u8>),
    Flush,
    Store(Vec<u8>),
    Failed(Reply),
    Function { words: EncodedWords, keys: u32, database: u8, is_read_only: bool },
    Library(LibraryStep),
    Protect(Vec<Bytes>),
    // Marks the position of `Job::publish_barrier`. Only a bundle has one, so its reader is at
    // feature level 9.
    PublishBarrier,
    Guard(Guard),
    // After the last step: the client's address, if its node has an audit log.
    Address(String),
    // After those: `Job::returns_messages`.
    ReturnMessages,
    // After those: `Job::returns_reads`.
    ReturnReads,
    // After all others: `Job::returns_versions`.
    ReturnVersions,
}

/// The words of a call, in the byte form of a list. A job queue's call has some thirty words, so
/// they share one allocation.
struct EncodedWords(Vec<u8>);

byte_form!(enum ForwardedEnd {
    0 Done(replies), 1 Discarded, 2 Elsewhere(slot), 3 WithMessages(replies, messages),
    4 WithReads(replies, messages, keys),
});
byte_form!(struct DelegatedJob { job, rights });
byte_form!(struct KeyVersions { key, before, after });
byte_form!(enum ReadConsistency { 0 Strong, 1 Update, 2 Local });
byte_form!(struct ForwardedJob { steps, is_transaction, watched, consistency, caller });
byte_form!(enum ForwardedStep {
    0 Run { words, keys, database, is_by_sha, is_read_only },
    1 Load(text),
    2 Exists(names),
    3 Flush,
    4 Store(command),
    5 Failed(reply),
    50 Function { words, keys, database, is_read_only },
    51 Library(step),
    52 PublishBarrier,
    60 Guard(guard),
    70 Show(name),
    71 Address(address),
    72 ReturnMessages,
    73 Protect(prefixes),
    74 ReturnVersions,
    75 ReturnReads,
});

impl Job {
    /// The steps that travel to the other group.
    pub fn forwarded_steps(&self) -> &[JobStep] {
        &self.steps[..if self.is_transaction {
            self.steps.len()
        } else {
            self.steps.len().min(self.bundle_len)
        }]
    }

    /// The stored names of the keys that the travelling steps name or watch.
    pub fn forwarded_keys(&self) -> Vec<Key> {
        let mut keys = Vec::new();
        self.for_each_forwarded_key(|key| keys.push(key.into()));
        keys
    }

    /// Visits the [`Job::forwarded_keys`], and allocates none of them.
    pub fn for_each_forwarded_key(&self, mut visit: impl FnMut(&[u8])) {
        self.watched.iter().for_each(|(key, _)| visit(key));
        let mut name = Vec::new();
        for step in self.forwarded_steps() {
            step.for_each_named_key(&mut name, &mut visit);
        }
    }

    /// The approximate size of the travelling steps.
    pub fn forwarded_bytes(&self) -> usize {
        let bytes = |step: &JobStep| match step {
            JobStep::Run(call) => call.words().map(<[u8]>::len).sum(),
            JobStep::Store(queued) => queued.encoded.len(),
            JobStep::Logged(encoded) => encoded.len(),
            _ => 0,
        };
        self.forwarded_steps().iter().map(bytes).sum()
    }

    /// True if a travelling step can write.
    pub fn forwarded_may_write(&self) -> bool {
        self.forwarded_steps().iter().any(|step| match step {
            JobStep::Logged(encoded) => Command::any_changes_data(encoded),
            step => !step.is_read_only(),
        })
    }

    /// True if a travelling step can change the function libraries. Only the metadata group, which
    /// keeps the state of the whole cluster, may change them.
    pub fn forwarded_changes_libraries(&self) -> bool {
        self.forwarded_steps().iter().any(JobStep::changes_libraries)
    }

    /// The feature level that the travelling steps need. The commands of a script are checked where
    /// the script runs.
    pub fn forwarded_level(&self) -> Level {
        self.forwarded_steps().iter().map(JobStep::level).max().unwrap_or_default()
    }

    /// Rewrites the job's plain commands in the forms of an older group's feature level.
    pub fn downgrade(&mut self, level: Level) {
        self.caller.omits_address = !level.rules().has_audit_addresses;
        for step in &mut self.steps {
            if let JobStep::Store(queued) = step
                && queued.command().level() > level
            {
                queued.encoded = {
                    let mut command = queued.command();
                    command.downgrade(level);
                    command.to_vec()
                };
            }
        }
    }

    /// Encodes the travelling steps. Only a job that `stays` on its node may see that node's
    /// eventual writes, which the log lacks so far. `text_of` finds a script by its SHA-1.
    pub fn forward(&self, stays: bool, text_of: &dyn Fn(&[u8]) -> Option<Value>) -> Bytes {
        self.encode(self.forwarded_steps(), stays, text_of)
    }

    /// Encodes the unit that begins at step `at`, for the leader of this group.
    pub fn delegate(&mut self, at: usize) -> (DelegatedJob, ReplyShapes) {
        let steps = &self.steps[self.unit_at(at)];
        let job = self.encode(steps, true, &|_| None);
        let shapes = steps.iter().enumerate().filter_map(|(at, step)| match step {
            JobStep::Store(queued) => Some((at, queued.shape)),
            _ => None,
        });
        let shapes = ReplyShapes(shapes.collect());
        self.caller.skip_copy();
        (DelegatedJob { job, rights: self.caller.rights().into() }, shapes)
    }

    fn encode(
        &self,
        steps: &[JobStep],
        stays: bool,
        text_of: &dyn Fn(&[u8]) -> Option<Value>,
    ) -> Bytes {
        let step = |step: &JobStep| match step {
            JobStep::Run(call) if call.is_function => ForwardedStep::Function {
                words: EncodedWords::of(call, call.script()),
                keys: call.keys().count() as u32,
                database: call.database.0,
                is_read_only: call.is_read_only,
            },
            JobStep::Library(step) => ForwardedStep::Library(step.clone()),
            JobStep::Run(call) => {
                let is_needed = call.is_by_sha && !stays;
                let text =
                    is_needed.then(|| text_of(&call.script().to_ascii_lowercase())).flatten();
                let words = EncodedWords::of(call, text.as_deref().unwrap_or(call.script()));
                ForwardedStep::Run {
                    words,
                    keys: call.keys().count() as u32,
                    database: call.database.0,
                    is_by_sha: call.is_by_sha && text.is_none(),
                    is_read_only: call.is_read_only,
                }
            }
            JobStep::Load(text) => ForwardedStep::Load(text.clone()),
            JobStep::Exists(names) => ForwardedStep::Exists(names.clone()),
            JobStep::Guard(guard) => ForwardedStep::Guard(guard.clone()),
            JobStep::Show(name) => ForwardedStep::Show(name.clone()),
            JobStep::Flush => ForwardedStep::Flush,
            JobStep::Protect(prefixes) => ForwardedStep::Protect(prefixes.clone()),
            JobStep::Store(queued) => ForwardedStep::Store(queued.encoded.clone()),
            JobStep::Failed(reply) => ForwardedStep::Failed(reply.clone()),
            JobStep::Logged(encoded) => ForwardedStep::Store(encoded.clone()),
        };
        let travelling = steps.iter().map(step);
        let mut steps = Vec::with_capacity(travelling.len() + 1);
        steps.extend(travelling);
        if let Some(at) = self.barrier_in_bundle().filter(|at| *at < steps.len()) {
            steps.insert(at, ForwardedStep::PublishBarrier);
        }
        if let Some(address) = self.caller.audited_address() {
            steps.push(ForwardedStep::Address(address.into()));
        }
        if self.returns_messages {
            steps.push(ForwardedStep::ReturnMessages);
        }
        if self.returns_reads {
            steps.push(ForwardedStep::ReturnReads);
        }
        if self.returns_versions {
            steps.push(ForwardedStep::ReturnVersions);
        }
        let job = ForwardedJob {
            steps,
            is_transaction: self.is_transaction,
            watched: self.watched.clone(),
            consistency: if stays { self.consistency } else { ReadConsistency::Strong },
            caller: self.caller.identity(),
        };
        job.to_bytes()
    }

    /// Decodes a forwarded job. `state` is this node's feature level, clock and refusal of new
    /// data. `None` if the bytes are malformed, or if this node does not know the job's user.
    pub fn of_forwarded(
        bytes: &[u8],
        id: Option<ForeignId>,
        server_info: Arc<ServerInfo>,
        state: (Level, UnixTime, Option<Rejected>),
    ) -> Option<Job> {
        let ForwardedJob { mut steps, is_transaction, watched, consistency, caller } =
            ForwardedJob::from_bytes(bytes).ok()?;
        let mut caller = Caller::of_identity(caller, server_info, state)?;
        let no_loop = steps.pop_if(|step| matches!(step, ForwardedStep::ReturnVersions)).is_some();
        let tracks_keys = steps.pop_if(|step| matches!(step, ForwardedStep::ReturnReads)).is_some();
        let returns_messages =
            steps.pop_if(|step| matches!(step, ForwardedStep::ReturnMessages)).is_some();
        if let Some(ForwardedStep::Address(address)) = steps.last_mut() {
            caller.audit_as(std::mem::take(address));
            steps.pop();
        }
        let publish_barrier =
            steps.iter().position(|step| matches!(step, ForwardedStep::PublishBarrier));
        if let Some(at) = publish_barrier {
            steps.remove(at);
        }
        let step = |step| match step {
            ForwardedStep::PublishBarrier
            | ForwardedStep::Address(_)
            | ForwardedStep::ReturnMessages
            | ForwardedStep::ReturnReads
            | ForwardedStep::ReturnVersions => None,
            ForwardedStep::Run { words, keys, database, is_by_sha, is_read_only } => {
                let (request, spans) = words.join().filter(|(_, spans)| spans.len() > 2)?;
                let args = Args::new(&request, &spans);
                let mut call = ScriptCall::new(args, keys as usize, is_by_sha, is_read_only);
                call.database = Database(database);
                Some(JobStep::Run(call))
            }
            ForwardedStep::Function { words, keys, database, is_read_only } => {
                let (request, spans) = words.join().filter(|(_, spans)| spans.len() > 2)?;
                let args = Args::new(&request, &spans);
                let mut call = ScriptCall::of_function(args, keys as usize, is_read_only);
                call.database = Database(database);
                Some(JobStep::Run(call))
            }
            ForwardedStep::Library(step) => Some(JobStep::Library(step)),
            ForwardedStep::Load(text) => Some(JobStep::Load(text)),
            ForwardedStep::Exists(names) => Some(JobStep::Exists(names)),
            ForwardedStep::Guard(guard) => Some(JobStep::Guard(guard)),
            ForwardedStep::Show(name) => Some(JobStep::Show(name)),
            ForwardedStep::Flush => Some(JobStep::Flush),
            ForwardedStep::Protect(prefixes) => Some(JobStep::Protect(prefixes)),
            ForwardedStep::Store(encoded) => {
                Command::decode(&mut Reader::new(&encoded)).ok()?;
                Some(JobStep::Store(QueuedCommand { encoded, shape: ReplyShape::Script }))
            }
            ForwardedStep::Failed(reply) => Some(JobStep::Failed(reply)),
        };
        Some(Job {
            bundle_len: steps.len(),
            steps: steps.into_iter().map(step).collect::<Option<_>>()?,
            is_transaction,
            watched,
            consistency,
            tracks_keys,
            no_loop,
            returns_versions: false,
            returns_reads: false,
            has_searched: true,
            request_bytes: 0,
            suspended: None,
            caller,
            origin: JobOrigin::Forwarded(id),
            after: None,
            earlier_commands: Vec::new(),
            handle: JobHandle::default(),
            publish_barrier,
            returns_messages,
        })
    }

    /// Decodes the result of the travelling steps. Commands on keys have come back as outcomes,
    /// because only this node knows the shapes of their replies.
    pub fn take_forwarded_end(&self, bytes: &[u8]) -> Option<ForwardedEnd> {
        let mut end = ForwardedEnd::from_bytes(bytes).ok()?;
        if let ForwardedEnd::Done(replies)
        | ForwardedEnd::WithMessages(replies, _)
        | ForwardedEnd::WithReads(replies, ..) = &mut end
        {
            for (step, reply) in self.steps.iter().zip(replies) {
                if let (JobStep::Store(queued), Reply::Bulk(outcome)) = (step, &*reply) {
                    *reply = queued.reply(Outcome::from_bytes(outcome).ok()?, &self.caller);
                }
            }
        }
        Some(end)
    }

    /// The result of a job whose travelling steps have failed.
    pub fn failed_elsewhere(&mut self, failure: Failure) -> JobEnd {
        match failure {
            Failure::Unserved(unserved) => self.unserved_elsewhere(unserved),
            _ if self.is_transaction => JobEnd::Failed(failure),
            _ => self.done_elsewhere(vec![Reply::of_failure(failure)]),
        }
    }

    /// The result of a job whose travelling steps have these replies.
    pub fn done_elsewhere(&mut self, mut replies: Vec<Reply>) -> JobEnd {
        // A plain command that is certainly not done goes again, as an ordinary request.
        if let [JobStep::Logged(_), ..] = self.steps[..]
            && let [Reply::Error(_) | Reply::Unserved(Unserved::Rejected(_)), ..] = replies[..]
        {
            replies.clear();
        }
        let mut end = JobEnd::of_replies(replies, Vec::new());
        if self.tracks_keys {
            end.add_read_elsewhere(self.forwarded_keys());
        }
        self.unbundle(&mut end);
        end
    }
}

impl JobEnd {
    /// Notes keys that the job has read in another group. No change there reaches this node, so
    /// they count as changed at once.
    pub fn add_read_elsewhere(&mut self, keys: Vec<Key>) {
        if let JobEnd::Done { read, .. } = self {
            read.extend(keys.into_iter().map(|key| (key, KeyState::Present(Version::default()))));
        }
    }
}

impl KeyVersions {
    /// Puts versions before an encoded [`ForwardedEnd`].
    pub fn prepend(versions: Vec<KeyVersions>, end: &[u8]) -> Bytes {
        let mut bytes = vec![WITH_VERSIONS];
        versions.put(&mut bytes);
        bytes.extend_from_slice(end);
        bytes.into()
    }

    /// Splits the result of a forwarded job into its versions, if it has any, and its encoded
    /// [`ForwardedEnd`].
    pub fn split(bytes: &[u8]) -> (Vec<KeyVersions>, &[u8]) {
        let Some(rest) = bytes.strip_prefix(&[WITH_VERSIONS]) else { return (Vec::new(), bytes) };
        let mut reader = Reader::new(rest);
        match Vec::take(&mut reader) {
            Ok(versions) => (versions, reader.rest()),
            Err(_) => (Vec::new(), bytes),
        }
    }
}

impl DelegatedJob {
    /// The approximate length of the byte form.
    pub fn bytes(&self) -> usize {
        self.job.len() + self.rights.len()
    }

    /// Decodes the unit as a job of this node. `None` if it is malformed, or if its user has other
    /// rights here: a leader's store can lag behind a follower's.
    pub fn open(
        &self,
        server_info: &Arc<ServerInfo>,
        level: Level,
        clock: UnixTime,
    ) -> Option<Job> {
        let state = (level, clock, None);
        let mut job = Job::of_forwarded(&self.job, None, Arc::clone(server_info), state)?;
        job.origin = JobOrigin::OwnClient;
        // A standby (a member that never votes) also delegates the jobs of clients with eventual
        // consistency.
        job.consistency = ReadConsistency::Strong;
        if let (false, [JobStep::Store(queued)]) = (job.is_transaction, &mut job.steps[..]) {
            job.steps = vec![JobStep::Logged(std::mem::take(&mut queued.encoded))];
        }
        (self.rights == job.caller.rights()).then_some(job)
    }
}

impl ReplyShapes {
    /// Turns the encoded outcomes among the replies of the transaction into replies.
    pub fn apply(&self, replies: &mut [Reply], caller: &Caller) {
        for &(at, shape) in &self.0 {
            if let Some(Reply::Bulk(encoded)) = replies.get(at) {
                let lost = Outcome::Failed(Failure::TooLongToForward);
                let outcome = Outcome::from_bytes(encoded).unwrap_or(lost);
                replies[at] = caller.limits().reply(shape, outcome);
            }
        }
    }
}

impl EncodedWords {
    /// Encodes the words of a call, with `script` in place of the second word.
    fn of(call: &ScriptCall, script: &[u8]) -> EncodedWords {
        let words =
            || call.words().enumerate().map(|(at, word)| if at == 1 { script } else { word });
        let (count, len) = words().fold((0, 0), |(count, len), word| (count + 1, len + word.len()));
        let mut bytes = Vec::with_capacity((1 + count) * size_of::<u32>() + len);
        put_count(&mut bytes, count);
        words().for_each(|word| put_bytes(&mut bytes, word));
        EncodedWords(bytes)
    }

    /// The words concatenated, and the span of each. `None` if they are too long for a request.
    fn join(&self) -> Option<(Vec<u8>, Vec<Span>)> {
        u32::try_from(self.0.len()).ok()?;
        let (mut reader, mut request) = (Reader::new(&self.0), Vec::with_capacity(self.0.len()));
        let mut spans = Vec::with_capacity(reader.count(size_of::<u32>(), "words").ok()?);
        while let Ok(word) = reader.bytes("word") {
            request.extend_from_slice(word);
            spans.push(Span::new(request.len() - word.len(), request.len()));
        }
        Some((request, spans))
    }
}

impl ByteForm for EncodedWords {
    fn put(&self, out: &mut Vec<u8>) {
        out.reserve(self.0.len() + JOB_TAIL_BYTES);
        out.extend_from_slice(&self.0);
    }

    fn take(reader: &mut Reader<'_>) -> Result<EncodedWords, Malformed> {
        let (all, mut copy) = (reader.rest(), Vec::new());
        for _ in 0..reader.count(size_of::<u32>(), "words")? {
            reader.bytes("word")?;
        }
        let bytes = &all[..all.len() - reader.rest().len()];
        reserve(&mut copy, bytes.len())?;
        copy.extend_from_slice(bytes);
        Ok(EncodedWords(copy))
    }
}
