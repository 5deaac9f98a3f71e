//! A cluster may have several Raft groups, each of which owns some hash slots, and a client may
//! send any command to any node. A request that the node's own group cannot serve is *forwarded*.
//! This file defines those requests, and decodes each command once to find the groups that it must
//! reach. The connection and the shell make the requests, and the crate `groups` carries them out.
//!
//! An *eventual* command needs no majority: a read sees the node's own state, and a write is
//! acknowledged before it is in the log. A *strong* command is linearizable.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::{Reader, byte_form};
use nodesync_base::types::groups::{GroupStep, Layout, SlotRange, SlotSet};
use nodesync_base::types::{Database, GroupId, Index, Outcome, ReplyId, TopicKind, Value, Write};
use nodesync_commands::{AllKeysKind, Command, Scan, Scope};
use nodesync_protocol::{ClusterPosition, Job, NodeRequest, Protocol, Reply, SearchCall};
use nodesync_store::slot::slot_number;
use nodesync_store::{Verdict, slots_of_range, verdict};

use crate::completion::ReplyTo;
use crate::forwarding::rendering::Rendering;

/// A client's request that its own group may be unable to serve. It always gets an
/// [`Answer`](crate::Answer), so `Shell::cancel` leaves it alone. Each variant names its kind of
/// answer after the arrow.
#[derive(Debug)]
pub enum ForwardedRequest {
    /// Consecutive commands, of which at least one writes → `Outcomes`.
    Write(Vec<RoutedCommand>),
    /// Reads → `Outcomes` of the first few reads, at least of one.
    Read {
        /// The reads.
        commands: Vec<RoutedCommand>,
        /// True if the reads of this node's group are eventual. All others are strong.
        is_eventual: bool,
    },
    /// Eventual writes, which become strong ones → `Stamped`.
    Stamp(Vec<Write>),
    /// The outcomes of the entry with this index. The commands with the outcome `Elsewhere` must
    /// still be done → `Outcomes`.
    Rest(Vec<Outcome>, Index),
    /// A `Write` or a `Rest` with eventual commands at these positions → `Outcomes` of its first
    /// commands. The later commands are not done.
    Piggybacked(Box<ForwardedRequest>, Vec<usize>),
    /// A job, a client's steps with scripts → `Job`.
    Job(Box<Job>),
    /// A listener's request → `Reply`.
    Listen(Box<ListenRequest>),
    /// A search command → `Shares`, or `Reply`.
    Search(Arc<SearchCall>),
    /// The next part of a long reply that another group keeps → `Reply`: a bulk string, or `OK`
    /// after the last part.
    Window(ReplyId, Protocol),
}

/// A request of a client that listens to the whole cluster.
#[derive(Debug)]
pub enum ListenRequest {
    /// `CHANGES … CLUSTER`.
    Changes {
        /// The position to continue from; empty for the present one.
        since: ClusterPosition,
        /// The wanted changes.
        query: ChangesQuery,
        /// The time of the reply if there is no change until then.
        until: Now,
    },
    /// Send this reply once the node gets the keyspace notifications of all groups.
    Notifications(Reply),
    /// PUBSUB.
    Subscribers(SubscribersQuery),
}

/// The options of CHANGES that select changes.
#[derive(Clone, Debug)]
pub struct ChangesQuery {
    /// The database whose changes the client sees.
    pub database: Database,
    /// The glob that keys must match.
    pub pattern: Option<Value>,
    /// True for commands that replay the changes, instead of values.
    pub in_commands: bool,
    /// The number of changes to look through in each group.
    pub count: u32,
}

/// The topics that a subcommand of PUBSUB asks about.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug)]
pub enum SubscribersQuery {
    /// CHANNELS and SHARDCHANNELS.
    Matching { is_sharded: bool, pattern: Option<Value> },
    /// NUMSUB and SHARDNUMSUB.
    Named { is_sharded: bool, names: Vec<Value> },
    /// NUMPAT.
    Patterns,
}

byte_form!(struct ChangesQuery { database, pattern, in_commands, count });
byte_form!(enum SubscribersQuery {
    0 Matching { is_sharded, pattern }, 1 Named { is_sharded, names }, 2 Patterns,
});

impl SubscribersQuery {
    /// The query for a node request, if that is a subcommand of PUBSUB.
    pub fn of(request: &NodeRequest) -> Option<SubscribersQuery> {
        Some(match request {
            NodeRequest::ActiveChannels { kind, pattern } => SubscribersQuery::Matching {
                is_sharded: *kind == TopicKind::Shard,
                pattern: pattern.clone(),
            },
            NodeRequest::Listeners { kind, names } => SubscribersQuery::Named {
                is_sharded: *kind == TopicKind::Shard,
                names: names.clone(),
            },
            NodeRequest::Patterns => SubscribersQuery::Patterns,
            _ => return None,
        })
    }

    /// The reply for these numbers of subscribers.
    pub fn reply(&self, counts: &BTreeMap<Value, u64>) -> Reply {
        match self {
            SubscribersQuery::Matching { .. } => {
                Reply::Array(counts.keys().cloned().map(Reply::Bulk).collect())
            }
            SubscribersQuery::Named { names, .. } => {
                let count =
                    |name| Reply::Integer(counts.get(name).map_or(0, |it| it.cast_signed()));
                let pairs = names.iter().flat_map(|name| [Reply::Bulk(name.clone()), count(name)]);
                Reply::Array(pairs.collect())
            }
            SubscribersQuery::Patterns => Reply::Integer(counts.len() as i64),
        }
    }
}

/// Takes requests to the router in the crate `groups`, from any thread.
pub trait Forwarder: fmt::Debug + Send + Sync {
    /// Takes a request. Must not block: the caller holds the shell's lock.
    fn forward(&self, request: ForwardedRequest, reply_to: ReplyTo);
}

/// An encoded command with the facts that route it, so that no round of a fan-out decodes it again.
#[derive(Debug)]
pub struct RoutedCommand {
    /// The encoded command.
    pub bytes: Bytes,
    /// True if the command writes.
    pub is_write: bool,
    /// True for a read that may take long.
    pub is_long_read: bool,
    /// True if the command publishes Pub/Sub messages.
    pub has_messages: bool,
    /// The groups that the command must reach.
    pub target: RouteTarget,
    /// Whether the owner may encode the reply itself.
    pub rendering: Rendering,
}

/// The groups that a command must reach.
#[derive(Debug)]
pub enum RouteTarget {
    /// The owners of the command's keys. A command without keys stays in this group.
    Keys {
        /// The slot of the first key, if there is a key.
        first_slot: Option<u16>,
        /// The slots of further keys that differ from `first_slot`. Mostly empty, which saves an
        /// allocation.
        other_slots: Vec<u16>,
        /// True if the command also uses keys that it does not name, as SORT BY does.
        concerns_all_keys: bool,
    },
    /// The owners of these slots, one after the other. The `Outcome` is the result for no slots,
    /// such as 0 for DBSIZE.
    Slots(SlotSet, Outcome),
    /// The group that keeps the users, the eviction policies and the catalog of search indexes.
    MetadataGroup,
    /// The group that is to leave the cluster.
    Leaver(GroupId),
    /// This group: the command merges an eventual write into the log, so that later commands see
    /// it. It has no outcome.
    Merge,
}

impl RoutedCommand {
    /// Finds the route of a command, whose encoded form is `bytes`.
    pub fn new(command: &Command<'_>, bytes: Bytes) -> RoutedCommand {
        let is_write = command.is_write();
        RoutedCommand {
            bytes,
            is_write,
            is_long_read: !is_write && command.may_take_long(),
            has_messages: command.has_messages(),
            target: RouteTarget::of(command),
            rendering: Rendering::AtCaller,
        }
    }

    /// Gives each command that has an outcome its rendering. Its outcome may then be `Remote`.
    pub fn set_renderings(commands: &mut [RoutedCommand], all: impl Iterator<Item = Rendering>) {
        let answered =
            commands.iter_mut().filter(|command| !matches!(command.target, RouteTarget::Merge));
        for (command, rendering) in answered.zip(all) {
            // A command with another target gets no rendering: this node joins its outcomes from
            // several groups.
            if matches!(command.target, RouteTarget::Keys { .. }) {
                command.rendering = rendering;
            }
        }
    }

    /// Decodes a batch of commands.
    pub fn decode_all(batch: &Bytes) -> Vec<RoutedCommand> {
        with_bytes(batch)
            .map(|(command, bytes)| Self::new(&command, batch.slice_ref(bytes)))
            .collect()
    }

    /// Lets DBSIZE, KEYS and SCAN cover only these slots.
    pub fn limit_to(&mut self, own: &SlotSet) {
        let is_listing = |(command, _): (Command<'_>, _)| {
            let (_, command) = command.without_database();
            matches!(command, Command::DbSize(_) | Command::Keys(_) | Command::Scan(_))
        };
        if let RouteTarget::Slots(slots, _) = &mut self.target
            && with_bytes(&self.bytes).all(is_listing)
        {
            *slots = slots.and(own);
        }
    }

    /// Decodes a batch that must be forwarded. `None` if this group serves all its commands, by its
    /// `layout` (the map from slots to groups); that case allocates nothing.
    pub fn unless_served(layout: &Layout, batch: &Bytes) -> Option<Vec<RoutedCommand>> {
        let mut rest = with_bytes(batch).enumerate();
        // Even the owner of all slots may have only a copy of the catalog of indexes.
        let (served, first) = rest.find(|(_, (command, _))| {
            verdict(layout, command) != Verdict::Here
                || command.drops_indexes() && !layout.keeps_metadata()
        })?;
        let all = with_bytes(batch).take(served).chain([first]).chain(rest.map(|(_, pair)| pair));
        Some(all.map(|(command, bytes)| Self::new(&command, batch.slice_ref(bytes))).collect())
    }
}

/// The commands of a batch, each with its own bytes.
pub fn with_bytes(batch: &[u8]) -> impl Iterator<Item = (Command<'_>, &[u8])> {
    let mut reader = Reader::new(batch);
    std::iter::from_fn(move || {
        let rest = Some(reader.rest()).filter(|rest| !rest.is_empty())?;
        let command = Command::decode(&mut reader).ok()?;
        Some((command, &rest[..rest.len() - reader.rest().len()]))
    })
}

impl RouteTarget {
    fn of(command: &Command<'_>) -> RouteTarget {
        match command.scope() {
            Scope::NamedKeys | Scope::AllKeys(AllKeysKind::Indivisible) => {
                RouteTarget::of_keys(command)
            }
            Scope::AllKeys(AllKeysKind::Listing) => RouteTarget::of_listing(command),
            Scope::AllKeys(AllKeysKind::Flush) => RouteTarget::all_slots(Outcome::Done),
            Scope::Metadata => RouteTarget::MetadataGroup,
            Scope::Envelope(_) if let Command::Group(group) = command => {
                RouteTarget::of_step(&group.step)
            }
            Scope::Envelope(_) | Scope::Cleanup | Scope::Control => RouteTarget::of_keys(command),
            Scope::Preamble => RouteTarget::Merge,
        }
    }

    fn of_listing(command: &Command<'_>) -> RouteTarget {
        match command.without_database().1 {
            Command::DbSize(_) => RouteTarget::all_slots(Outcome::Integer(0)),
            Command::Keys(_) => RouteTarget::all_slots(Outcome::Names(Vec::new())),
            Command::RandomKey(_) => RouteTarget::all_slots(Outcome::Nil),
            Command::KeyRange(range) => {
                RouteTarget::Slots(slots_of_range(range), Outcome::All(Vec::new()))
            }
            Command::Scan(Scan { cursor, .. }) => {
                let first = u16::try_from(*cursor).ok();
                let rest = first.and_then(|first| SlotRange::new(first, SlotRange::ALL.last));
                let slots = rest.map(SlotSet::of).unwrap_or_default();
                RouteTarget::Slots(slots, Outcome::Page(0, Vec::new()))
            }
            other => unreachable!("{other:?} is no listing"),
        }
    }

    fn of_step(step: &GroupStep) -> RouteTarget {
        match *step {
            GroupStep::Order(order) => RouteTarget::Slots(SlotSet::of(order.slots), Outcome::Done),
            GroupStep::Leave(group) => RouteTarget::Leaver(group),
            _ => RouteTarget::all_slots(Outcome::Done),
        }
    }

    fn of_keys(command: &Command<'_>) -> RouteTarget {
        let mut first_slot = None;
        let mut other_slots = Vec::new();
        command.for_each_key(&mut |key| {
            let slot = slot_number(key);
            if *first_slot.get_or_insert(slot) != slot {
                other_slots.push(slot);
            }
        });
        let concerns_all_keys = command.concerns_all_keys();
        RouteTarget::Keys { first_slot, other_slots, concerns_all_keys }
    }

    fn all_slots(outcome: Outcome) -> RouteTarget {
        RouteTarget::Slots(SlotSet::of(SlotRange::ALL), outcome)
    }
}
