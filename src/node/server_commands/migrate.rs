//! MIGRATE moves keys to another server. A thread of the pool reads the keys, sends them with
//! RESTORE, and then deletes them here.
//!
//! Redis blocks all clients meanwhile, so no key can change. Here other clients go on. The thread
//! therefore reads each key's version as WATCH does, and logs the deletion as a transaction that
//! watches the key. A key that has changed stays, and the reply says so.
//!
//! In a cluster of several Raft groups, the reads and deletions are forwarded to the keys' owners.
//! A long value of another group is not fetched as a whole. The thread relays its DUMP payload in
//! pieces, called *windows*.

mod target;

use std::io::{self, Write};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use nodesync_base::types::{
    Database, Failure, KeyState, Outcome, Rejected, RemoteReply, Unknown, Unserved, Value,
};
use nodesync_base::values::cold;
use nodesync_client::{write_long_request, write_request_around};
use nodesync_commands::rdb::{Family, payload};
use nodesync_commands::table::{excerpt, millis_until};
use nodesync_commands::{Command, Del, Dump, Exec, Ttl, Watch};
use nodesync_protocol::{MigrateRequest, PortableShape, Protocol, Reply};
use nodesync_service::{Answer, ForwardedRequest, Rendering, Request, RoutedCommand};
use target::TargetConnection;

use crate::clients::registry::{ConnectedClient, MigrationState};
use crate::state::shared::Shared;
use crate::state::threads::PanicWatch;
use crate::threading::waiter::Waiter;

/// The most clients that may migrate keys at the same time. Each has a thread and a socket.
const MIGRATIONS_MAX: usize = 16;

/// The most keys that are read, sent and deleted together.
const BATCH_KEYS_MAX: usize = 256;

/// With one group, a batch takes no further key once it has loaded this many bytes of values from
/// the disk.
const LOADED_BYTES_MAX: usize = 4 << 20;

/// The number of commands that [`put_reads`] writes for a key.
const READS_PER_KEY: usize = 4;

/// Begins a client's MIGRATE at the first call. Returns `None` until the migration has ended, which
/// wakes the client, and then the reply.
pub fn migrate(
    shared: &Shared,
    client: &Arc<ConnectedClient>,
    migration: &Arc<MigrateRequest>,
) -> Option<Reply> {
    let mut state = client.migration.lock();
    match mem::replace(&mut *state, MigrationState::Running) {
        MigrationState::Running => None,
        MigrationState::Ended(reply) => {
            *state = MigrationState::None;
            Some(*reply)
        }
        MigrationState::None => {
            drop(state);
            let refusal = begin(shared, client, migration).err()?;
            *client.migration.lock() = MigrationState::None;
            Some(Reply::error(format!("TRYAGAIN {refusal}: the command was not done")))
        }
    }
}

/// Starts the thread of a migration. The error says why no thread could start.
fn begin(
    shared: &Shared,
    client: &Arc<ConnectedClient>,
    migration: &Arc<MigrateRequest>,
) -> Result<(), String> {
    let too_many = || format!("{MIGRATIONS_MAX} clients of this node run MIGRATE already");
    let counted = shared.clients.migration(MIGRATIONS_MAX).ok_or_else(too_many)?;
    let owned = shared.to_arc();
    let (client, migration) = (Arc::clone(client), Arc::clone(migration));
    let task = move || {
        let watch = PanicWatch(&owned);
        let reply = RunningMigration::new(watch.0, &client, &migration).run();
        drop(counted);
        *client.migration.lock() = MigrationState::Ended(Box::new(reply));
        client.wake();
    };
    shared
        .pool
        .run_within(shared.connections.limits().threads, Box::new(task))
        .map_err(|error| error.to_string())
}

/// A key that exists, with all that RESTORE and the later deletion need.
struct KeyToMigrate<'a> {
    /// The stored name, which includes the database.
    name: &'a [u8],
    state: KeyState,
    source: PayloadSource,
    /// 0 if the key does not expire.
    ttl_ms: i64,
}

enum PayloadSource {
    Value(Value),
    /// The reply to DUMP, at a member of the key's group.
    Remote(RemoteReply),
}

impl PayloadSource {
    /// `None` unless DUMP has found a value.
    fn of(dumped: &Outcome) -> Option<PayloadSource> {
        match dumped {
            Outcome::Value(value) | Outcome::Object(value) => {
                Some(PayloadSource::Value(value.clone()))
            }
            Outcome::Remote(handle) => Some(PayloadSource::Remote(handle.clone())),
            _ => None,
        }
    }
}

/// One MIGRATE on its thread.
struct RunningMigration<'a> {
    shared: &'a Shared,
    client: &'a ConnectedClient,
    migration: &'a MigrateRequest,
    waiter: Arc<Waiter>,
    /// The connection to the target, which is made for the first key that exists.
    target: Option<TargetConnection<'a>>,
    /// True once the target has taken a key.
    has_sent: bool,
    /// The first error that concerns only one key.
    error: Option<Reply>,
}

impl<'a> RunningMigration<'a> {
    fn new(shared: &'a Shared, client: &'a ConnectedClient, migration: &'a MigrateRequest) -> Self {
        let (waiter, target, error) = (Arc::default(), None, None);
        RunningMigration { shared, client, migration, waiter, target, has_sent: false, error }
    }

    fn run(mut self) -> Reply {
        match self.move_all() {
            Err(reply) => reply,
            Ok(()) if self.target.is_none() => Reply::Simple("NOKEY"),
            Ok(()) => self.error.unwrap_or(Reply::OK),
        }
    }

    fn move_all(&mut self) -> Result<(), Reply> {
        let mut rest = &self.migration.keys[..];
        while !rest.is_empty() {
            if self.shared.stop.is_set() || self.client.has_left.load(Ordering::Relaxed) {
                return Err(self.failed(Reply::Unserved(Rejected::Stopping.into())));
            }
            let batch = &rest[..rest.len().min(BATCH_KEYS_MAX)];
            let (count, found) = self.find(batch).map_err(|reply| self.failed(reply))?;
            rest = &rest[count..];
            let mut taken = Vec::new();
            let sent = self.send(&found, &mut taken);
            self.has_sent |= !taken.is_empty();
            // As in Redis, the keys that the target has confirmed are deleted even if the
            // connection breaks.
            if !self.migration.copies && !taken.is_empty() {
                self.delete(&taken).map_err(|reply| self.failed(reply))?;
            }
            sent?;
        }
        Ok(())
    }

    /// The reply if this cluster has refused a step. Once the target has a key, the command has had
    /// an effect, which an error such as CLUSTERDOWN would deny.
    fn failed(&self, reply: Reply) -> Reply {
        if self.has_sent { Reply::Unserved(Unknown::Partly.into()) } else { reply }
    }

    /// Reads a prefix of these keys. Returns the length of that prefix, and the keys in it that
    /// exist.
    fn find(&self, names: &'a [Vec<u8>]) -> Result<(usize, Vec<KeyToMigrate<'a>>), Reply> {
        let mut reads = Vec::new();
        names.iter().for_each(|name| put_reads(name, &mut reads));
        let outcomes = self.read(reads.into()).map_err(Reply::Unserved)?;
        let (mut count, mut found) = (0, Vec::new());
        for (name, outcomes) in names.iter().zip(outcomes.as_chunks::<READS_PER_KEY>().0) {
            match outcomes {
                [
                    Outcome::States(states),
                    Outcome::Lifetime(before),
                    dumped,
                    Outcome::Lifetime(after),
                ] if let [state] = states[..]
                    && let Some(source) = PayloadSource::of(dumped) =>
                {
                    // The reads are not atomic, and the expiry has changed between them. The next
                    // batch reads this key again.
                    if before.deadline != after.deadline {
                        break;
                    }
                    let ttl_ms = after.deadline.map_or(0, |at| millis_until(at, after.now).max(1));
                    found.push(KeyToMigrate { name, state, source, ttl_ms });
                }
                _ if let Some(failure) = outcomes.iter().find_map(failure_in) => {
                    return Err(Reply::of_failure(failure));
                }
                // The key was missing at one of the reads.
                _ => {}
            }
            count += 1;
        }
        Ok((count, found))
    }

    /// Runs linearizable reads. Returns the outcomes of a prefix of them, which covers at least one
    /// key.
    fn read(&self, reads: Bytes) -> Result<Vec<Outcome>, Unserved> {
        let Shared { core, store, .. } = self.shared;
        // Log the keys' eventual writes first: those are acknowledged before they are in the Raft
        // log. Otherwise the deletion would beat an acknowledged write that was never sent.
        let merges = store.overlays().undrained(&reads);
        if !merges.is_empty() {
            core.admit_merges(merges.newest(), merges.encoded_len())?;
            let (commands, _reserved) = merges.encode_before(&[], store.working_memory())?;
            self.ask(Request::Write(commands))?;
        }
        if !store.has_groups() {
            self.ask(Request::Read)?;
            if store.overdue().is_read_by(&reads, core.time()) {
                self.ask(Request::ReadAfterTick)?;
            }
            let view = store.applied_view(core.time()).without_waiting();
            let (mut outcomes, mut loaded) = (Vec::new(), 0);
            for command in Command::decode_all(&reads).flatten() {
                let outcome = view.read(&command);
                loaded += outcome.own_bytes();
                outcomes.push(outcome);
                if loaded > LOADED_BYTES_MAX && outcomes.len().is_multiple_of(READS_PER_KEY) {
                    break;
                }
            }
            // If a second group has come meanwhile, a key whose slot has moved looks absent.
            if !store.has_groups() {
                return Ok(outcomes);
            }
        }
        let mut outcomes = Vec::new();
        while outcomes.len() < READS_PER_KEY {
            let mut commands = RoutedCommand::decode_all(&reads);
            let renderings = Command::decode_all(&reads).flatten().map(|read| match read {
                Command::QueryCollection(_) => Rendering::Whole(PortableShape::Dump),
                _ => Rendering::AtCaller,
            });
            RoutedCommand::set_renderings(&mut commands, renderings);
            let commands = commands.split_off(outcomes.len());
            let request = ForwardedRequest::Read { commands, is_eventual: false };
            outcomes.extend(self.ask(Request::Forwarded(request))?);
        }
        Ok(outcomes)
    }

    fn answer_to(&self, request: Request) -> Answer {
        let deadline = self.shared.clock.now() + self.shared.config.request_timeout;
        self.shared.core.ask_and_wait(request, &self.waiter, deadline)
    }

    fn ask(&self, request: Request) -> Result<Vec<Outcome>, Unserved> {
        match self.answer_to(request) {
            Answer::Outcomes(outcomes, _) => Ok(outcomes),
            Answer::Unserved(unserved) => Err(unserved),
            _ => Ok(Vec::new()),
        }
    }

    /// Restores keys at the target, and adds the confirmed keys to `taken`.
    fn send<'f>(
        &mut self,
        found: &'f [KeyToMigrate<'a>],
        taken: &mut Vec<&'f KeyToMigrate<'a>>,
    ) -> Result<(), Reply> {
        if found.is_empty() {
            return Ok(());
        }
        let mut target = match self.target.take() {
            Some(target) => target,
            None => TargetConnection::connect(self.shared, self.client, self.migration)?,
        };
        let mut unsent: Vec<&KeyToMigrate<'a>> = found.iter().collect();
        // Try Redis's payload first. Valkey refuses the later payload versions of Redis, and has
        // its own version for the expiries of fields.
        for family in [Family::Redis, Family::Valkey] {
            let keys = mem::take(&mut unsent);
            let write = |key: &&KeyToMigrate<'a>| self.write_restore(key, family, &mut target);
            // The target may have taken the earlier keys. They stay here too, as after any IOERR.
            let sent = cold::catch(|| keys.iter().try_for_each(write));
            let sent =
                sent.map_err(|_| Reply::error("IOERR a value is damaged on this node's disk"))?;
            sent.and_then(|()| target.flush()).map_err(|_| target::io_error("writing"))?;
            for key in keys {
                match target.receive().map_err(|_| target::io_error("reading"))? {
                    Ok(()) => taken.push(key),
                    Err(text) if family == Family::Redis && text.contains("version") => {
                        unsent.push(key);
                    }
                    Err(text) => _ = self.error.get_or_insert(target::refusal(&text)),
                }
            }
        }
        self.target = Some(target);
        Ok(())
    }

    fn write_restore(
        &self,
        key: &KeyToMigrate<'a>,
        family: Family,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let (name, ttl) = (Database::split(key.name).1, key.ttl_ms.to_string());
        let before: [&[u8]; 3] = [b"RESTORE", name, ttl.as_bytes()];
        let after = self.migration.replaces.then_some(&b"REPLACE"[..]);
        let value = match &key.source {
            PayloadSource::Value(value) => value.clone(),
            PayloadSource::Remote(handle) if family == Family::Redis => {
                return write_request_around(
                    &before,
                    |out| self.relay(handle, out),
                    after.as_slice(),
                    out,
                );
            }
            // A remote DUMP has only the payload of Redis, so Valkey's payload needs the whole
            // value.
            PayloadSource::Remote(_) => self.fetch(key.name).ok_or(io::ErrorKind::NotFound)?,
        };
        let len = payload::len(&value, family);
        write_long_request(
            &before,
            len,
            |out| payload::write(&value, family, out),
            after.as_slice(),
            out,
        )
    }

    /// Copies a reply from another group to `out`, window by window. In RESP a bulk string has the
    /// same bytes as an argument.
    fn relay(&self, handle: &RemoteReply, out: &mut dyn Write) -> io::Result<()> {
        loop {
            let request = ForwardedRequest::Window(handle.id(), Protocol::Resp2);
            let Answer::Reply(reply) = self.answer_to(Request::Forwarded(request)) else {
                return Err(io::ErrorKind::UnexpectedEof.into());
            };
            let Reply::Bulk(window) = &*reply else { return Ok(()) };
            out.write_all(window)?;
        }
    }

    /// The whole value of a key in another group.
    fn fetch(&self, name: &[u8]) -> Option<Value> {
        let commands = RoutedCommand::decode_all(&Dump::of(name).to_vec().into());
        let request = ForwardedRequest::Read { commands, is_eventual: false };
        match self.ask(Request::Forwarded(request)).ok()?.pop()? {
            Outcome::Value(value) | Outcome::Object(value) => Some(value),
            _ => None,
        }
    }

    /// Deletes each key that has not changed since it was sent.
    fn delete(&mut self, keys: &[&KeyToMigrate<'a>]) -> Result<(), Reply> {
        let mut batch = Vec::new();
        for key in keys {
            let commands = &Command::Del(Del { keys: vec![key.name], by: None }).to_vec();
            Command::Exec(Exec { watched: vec![(key.name, key.state)], commands })
                .encode(&mut batch);
        }
        let request = match self.shared.store.layout_revision() {
            0 => Request::Write(batch.into()),
            _ => Request::Forwarded(ForwardedRequest::Write(RoutedCommand::decode_all(
                &batch.into(),
            ))),
        };
        for (key, outcome) in keys.iter().zip(self.ask(request).map_err(Reply::Unserved)?) {
            if let Some(failure) = failure_in(&outcome) {
                return Err(Reply::of_failure(failure));
            }
            // EXEC was aborted by its WATCH.
            if !matches!(outcome, Outcome::All(_)) {
                let name = excerpt(Database::split(key.name).1).replace(['\r', '\n'], " ");
                self.error.get_or_insert(Reply::error(format!(
                    "ERR '{name}' has changed since it was sent, and was not deleted: the target \
                     has its former value"
                )));
            }
        }
        Ok(())
    }
}

/// Appends the reads of a key: first its version, and then its expiry before and after its value.
fn put_reads(key: &[u8], out: &mut Vec<u8>) {
    let reads: [Command<'_>; READS_PER_KEY] = [
        Watch { keys: vec![key], id: None }.into(),
        Ttl { key }.into(),
        Dump::of(key),
        Ttl { key }.into(),
    ];
    reads.iter().for_each(|read| read.encode(out));
}

fn failure_in(outcome: &Outcome) -> Option<Failure> {
    if let Outcome::Failed(failure) = outcome { Some(*failure) } else { None }
}
