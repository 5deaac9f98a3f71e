//! `import --follow`: copies a running Redis, or all masters of a Redis Cluster, and then repeats
//! their writes until a signal ends it.
//!
//! | file | content |
//! |---|---|
//! | `shard` | the thread that follows one master, as its replica |
//! | `socket` | its connection to that master |
//! | `source_keys` | keeps the master's commands away from the cluster's other keys |
//! | `apply` | sends the master's commands to the cluster, each at most once |
//! | `release` | gives the keys their real expiries at the end |
//!
//! The cluster is an ordinary one, and may have several groups. Only this process knows the
//! offsets, so it stops as soon as it cannot tell whether a write is done. This thread watches the
//! source's slots and offsets, and shows the lag.

mod apply;
pub mod release;
mod shard;
mod socket;
mod source_keys;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crossbeam_channel::Receiver;
use nodesync_base::types::{counted, counted_keys};
use nodesync_client::{Options, Reply};

use super::destination::Destination;
use super::evictions::Evictions;
use super::expiries::Held;
use crate::admin::info::Info;
use crate::admin::servers::Servers;
use crate::admin::{Failure, contents};
use shard::{Context, Shard};

/// The time between two looks at the source.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two looks at the offsets, while the last writes are on their way.
const END_INTERVAL: Duration = Duration::from_millis(2);

/// The exit code after a signal that has ended the import early.
const INTERRUPTED: u8 = 130;

/// Follows the server at `address` until a signal comes, or until it cannot go on.
pub fn run(
    address: &str,
    login: &Options,
    destination: &Destination,
    evictions: &Evictions,
) -> Result<(), Failure> {
    let servers = Servers::find(address, login.clone())?;
    let shards: Vec<Shard> = servers.shards().into_iter().map(Shard::new).collect();
    if !is_empty(destination)? {
        eprintln!(
            "{} has keys already: those that the source lacks stay, also if an earlier import has \
             brought them, until the source writes a key of the same name",
            destination.address
        );
    }
    let stop = AtomicBool::new(false);
    let context = Context { login, destination, stop: &stop };
    let source = Source { servers: &servers, shards: &shards, context: &context };
    // Without the offsets there is no lag and no clean end, so fail before the first write.
    source.offsets()?;
    servers.warn_of_users();
    let signals = catch_signals()?;
    eprintln!("following {} masters: stop the writers, then press Ctrl-C", shards.len());
    let followed = thread::scope(|scope| {
        let follow = |shard: &Shard| {
            let followed = shard.follow(&context);
            stop.store(true, Ordering::Relaxed);
            followed
        };
        let threads: Vec<_> =
            shards.iter().map(|shard| scope.spawn(move || follow(shard))).collect();
        let watched = source.watch(&signals);
        stop.store(true, Ordering::Relaxed);
        let ends: Vec<_> = threads.into_iter().map(|it| it.join().expect("no panic")).collect();
        ends.into_iter().chain([watched]).collect::<Result<(), _>>()
    });
    end(followed, &shards, destination, evictions)
}

/// Releases the expiries, also after a failure, and says how the import has ended.
fn end(
    followed: Result<(), Failure>,
    shards: &[Shard],
    destination: &Destination,
    evictions: &Evictions,
) -> Result<(), Failure> {
    let states: Vec<_> = shards.iter().map(|shard| shard.state.lock().clone()).collect();
    let held = states.iter().map(|state| state.held).max().unwrap_or_default();
    if let Err(failure) = &followed
        && held > Held::Nothing
    {
        // The release may take a while.
        eprintln!("stopped following: {}", failure.text);
    }
    let released = release::run(destination, held);
    if let Err(failure) = followed {
        let rest = released.err().map(|it| format!("; {}", it.text)).unwrap_or_default();
        let remedy = "the copy is incomplete: delete the imported keys, and begin anew";
        return Err(failure.followed_by(&format!("; {remedy}{rest}")));
    }
    released?;
    let [keys, commands, left_out] =
        states.iter().fold([0; 3], |[keys, commands, left_out], it| {
            [keys + it.keys, commands + it.commands, left_out + it.left_out]
        });
    let (keys, commands) =
        (counted_keys(keys), counted(commands, "later command", "later commands"));
    eprintln!("imported {keys} and {commands}: all writes before the signal{}", evictions.caveat());
    match left_out {
        0 => Ok(()),
        _ => Err(Failure::refused(super::describe_left_out(left_out))),
    }
}

/// True if no database of the cluster has a key.
fn is_empty(destination: &Destination) -> Result<bool, Failure> {
    let (address, mut node) =
        (&destination.address, destination.with_retries(|| destination.connect(0))?);
    let is_zero_empty = contents::ask(address, &mut node, &["DBSIZE"])? == Reply::Integer(0);
    Ok(is_zero_empty && contents::databases(address, &mut node)?.len() == 1)
}

/// The first SIGINT or SIGTERM arrives in the channel. A second one ends the process.
fn catch_signals() -> Result<Receiver<()>, Failure> {
    let (sender, signals) = crossbeam_channel::bounded(1);
    let mut sender = Some(sender);
    let caught = ctrlc::set_handler(move || match sender.take() {
        Some(sender) => _ = sender.send(()),
        None => {
            eprintln!("nodesync: interrupted: writes may be missing, and {}", release::REMEDY);
            std::process::exit(INTERRUPTED.into());
        }
    });
    caught.map(|()| signals).map_err(|error| Failure::io(format!("cannot handle signals: {error}")))
}

/// The source, as the watching thread sees it.
struct Source<'a> {
    /// Its state at the beginning.
    servers: &'a Servers,
    shards: &'a [Shard],
    context: &'a Context<'a>,
}

impl Source<'_> {
    /// Shows the lag until a signal comes, then waits for all earlier writes. It also returns once
    /// a shard has failed.
    fn watch(&self, signals: &Receiver<()>) -> Result<(), Failure> {
        let mut shown = String::new();
        while signals.recv_timeout(LOOK_INTERVAL).is_err() {
            if self.context.is_stopping() {
                return Ok(());
            }
            // During a failover no node may know all masters. The shards decide how long to wait.
            if let Ok(servers) = self.examine() {
                self.locate(&servers)?;
            }
            let status = self.status();
            if status != shown {
                eprintln!("{status}");
                shown = status;
            }
        }
        if self.applied().is_none() {
            return Err(Failure::new(INTERRUPTED, "interrupted during the copy"));
        }
        self.locate(&self.examine()?)?;
        let offsets = self.offsets()?;
        while self.lag(&offsets) > 0 && !self.context.is_stopping() {
            thread::sleep(END_INTERVAL);
        }
        self.locate(&self.examine()?)?;
        // A replica that has lost its master has no lag either.
        let doubt = if self.servers.is_cluster() { None } else { self.servers.doubt() };
        doubt.map_or(Ok(()), |doubt| Err(Failure::refused(doubt)))
    }

    /// Asks one master after the other for the present masters.
    fn examine(&self) -> Result<Servers, Failure> {
        let find = |shard: &Shard| Servers::find(&shard.address(), self.context.login.clone());
        let first = find(&self.shards[0]);
        self.shards[1..].iter().fold(first, |found, shard| found.or_else(|_| find(shard)))
    }

    /// Tells each shard its present master, which is another one after a failover.
    fn locate(&self, servers: &Servers) -> Result<(), Failure> {
        let masters = servers.shards();
        for shard in self.shards {
            // The keys of a moving slot pass from one stream to another, in no known order.
            let Some((address, _)) = masters.iter().find(|(_, slots)| *slots == shard.slots) else {
                return Err(Failure::refused(format!("slots of {} have moved", shard.address())));
            };
            shard.state.lock().address.clone_from(address);
        }
        Ok(())
    }

    /// The end of each master's stream.
    fn offsets(&self) -> Result<Vec<u64>, Failure> {
        let offset = |shard: &Shard| {
            let address = shard.address();
            let mut master = self.servers.connect(&address)?;
            let info = Info::of(&contents::ask(&address, &mut master, &["INFO"])?);
            let info = info.unwrap_or_default();
            if info.field("nodesync_version").is_some() {
                return Err(Failure::refused(format!("{address} is no Redis: omit --follow")));
            }
            let offset = info.field("master_repl_offset").and_then(|it| it.parse().ok());
            offset.ok_or_else(|| Failure::refused(format!("{address} has no replication offset")))
        };
        self.shards.iter().map(offset).collect()
    }

    /// The offset up to which each stream is in the cluster; `None` until all copies are there.
    fn applied(&self) -> Option<Vec<u64>> {
        self.shards.iter().map(|shard| shard.state.lock().applied).collect()
    }

    /// The bytes up to these offsets that are not in the cluster yet.
    fn lag(&self, offsets: &[u64]) -> u64 {
        let applied = self.applied().unwrap_or_default();
        offsets.iter().zip(applied).map(|(end, applied)| end.saturating_sub(applied)).sum()
    }

    fn status(&self) -> String {
        if self.applied().is_none() {
            let keys: u64 = self.shards.iter().map(|shard| shard.state.lock().keys).sum();
            return format!("copying: {}", counted_keys(keys));
        }
        match self.offsets() {
            Ok(offsets) => format!("lag: {} bytes", self.lag(&offsets)),
            Err(failure) => format!("lag: unknown: {}", failure.text),
        }
    }
}
