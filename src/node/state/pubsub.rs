//! Publish and subscribe across nodes. A subscriber must get a message whichever node the publisher
//! has used.
//!
//! PUBLISH sends a *direct* message over the links, without the log. A *logged* message, as from a
//! script, is delivered by each node when it applies the entry. To keep a client's order between
//! the two kinds, its node sends a *marker* among the direct messages at the position of the entry.
//! The same links carry *notes*: messages with the number 0 on a reserved channel of Sentinel, by
//! which members announce their zone, settings and Sentinel ports.
//!
//! The file also delivers the other pushes to subscribers: MONITOR lines, keyspace notifications
//! and Sentinel events.
//!
//! All publishers share the lock of the table of listeners. The lock order is: the held messages,
//! the table of listeners, a client's messages, a loop's mailbox. A thread that holds the table
//! waits for nothing else.
//!
//! # The path of a message
//!
//! 1. SUBSCRIBE: `src/protocol/command/pubsub.rs:subscribe` notes the connection's channel, and
//!    `src/node/state/subscriptions.rs:listen` notes the client in the node's table
//!    (`src/service/pubsub/subscriptions.rs:change`). With `--io threads` the client moves to a
//!    poll loop (`src/node/frontend/threads/client.rs:move_to_a_loop`).
//! 2. PUBLISH: `publish` serves this node's listeners, numbers the message and gives it to each
//!    link (`src/node/state/core.rs:relay`). No replica takes part. `src/node/links/link.rs:gather`
//!    sends the message behind the replica's messages (`src/node/links/relay.rs:put_part`).
//! 3. On the other nodes `relayed` takes it; `src/service/pubsub/subscriptions.rs:is_news` drops
//!    late messages and copies. `src/service/pubsub/message_order.rs:release` orders it with logged
//!    messages.
//! 4. `src/service/pubsub/subscriptions.rs:publish` finds the listeners.
//!    `src/node/clients/registry.rs:tell` queues the message for each, and closes a client that
//!    does not read. Keyspace notifications come the same way, from the apply thread of each node
//!    (`tell_changes`).
//! 5. `src/node/frontend/loops.rs:tell` and `src/node/frontend/loop_socket.rs:take_pushes` write it
//!    between two replies. `src/protocol/framing/push.rs:encoded` makes its bytes once for each
//!    protocol.

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Index, NodeId, Publication, Relayed, SentinelChannel, Term};
use nodesync_groups::GroupInput;
use nodesync_protocol::{EventClasses, MonitorLine, NodeRequest, Push, Reply, zone_name};
use nodesync_service::{Marker, MessageOrder, SentinelPorts, SubscribersQuery, notify};
use nodesync_store::Writer;
use parking_lot::RwLock;

use super::declarations::announced;
use super::shared::Shared;
use super::subscriptions::{
    ClientListeners, ClientSubscriptions, OutgoingSequence, SubscriberScope,
};
use crate::clients::pushes::SharedPush;

/// Sends commands to the clients that use MONITOR. `address` is that of the client that has sent
/// them, if it is connected to this node. Commands of scripts show `lua` instead.
pub fn show(shared: &Shared, address: Option<&str>, lines: &[MonitorLine]) {
    let micros = wall_micros();
    let (seconds, micros) = (micros / 1_000_000, micros % 1_000_000);
    tell(shared, &shared.pubsub.subscriptions, |subscriptions, tell| {
        for MonitorLine { database, is_of_script, words } in lines {
            let caller = address.filter(|_| !is_of_script).unwrap_or("lua");
            let line = format!("{seconds}.{micros:06} [{database} {caller}] {words}");
            tell(Push::new(Reply::Status(line)), subscriptions.monitors());
        }
    });
}

/// Answers PUBLISH and PUBSUB.
pub fn answer(shared: &Shared, request: &NodeRequest) -> Reply {
    match (request, SubscribersQuery::of(request)) {
        (NodeRequest::Publish(publication), _) => {
            Reply::Integer(publish(shared, publication) as i64)
        }
        // The table knows this number without a visit to each pattern.
        (_, Some(SubscribersQuery::Patterns) | None) => {
            Reply::Integer(shared.pubsub.counts()[1] as i64)
        }
        (_, Some(query)) => query.reply(&shared.pubsub.subscribers(&query)),
    }
}

/// Sends a client's message to the listeners on all nodes. Returns the number of listeners on
/// this node, as in a Redis Cluster: to count the others, the publisher would have to wait for
/// them.
pub fn publish(shared: &Shared, publication: &Publication) -> usize {
    tell_other_groups(shared, publication);
    publish_in_group(shared, publication)
}

/// Sends a message to the listeners in all other Raft groups, if the cluster has several.
pub fn tell_other_groups(shared: &Shared, publication: &Publication) {
    if shared.store.has_groups() {
        shared.groups.give(GroupInput::Published(publication.clone()));
    }
}

/// Sends a message to the listeners in this node's Raft group. Returns their number on this node.
pub fn publish_in_group(shared: &Shared, publication: &Publication) -> usize {
    let count = deliver(shared, publication);
    relay(shared, publication);
    count
}

/// Sends a message to the other members.
fn relay(shared: &Shared, publication: &Publication) {
    if shared.core.has_links() {
        let mut sent = shared.pubsub.sent.lock();
        send_marker(shared, &mut sent);
        sent.number += 1;
        let relayed = Relayed {
            boot: shared.boot.id(),
            number: sent.number,
            publication: publication.clone(),
        };
        let lost = shared.core.relay(&Arc::new(relayed));
        shared.pubsub.lost.fetch_add(lost as u64, Ordering::Relaxed);
    }
}

/// Marks the position of this node's entry among its direct messages. Unless the other members wait
/// for the marker, the marker leaves only with the next direct message.
pub fn mark_entry(shared: &Shared, entry: Index, is_awaited: bool) {
    let mut sent = shared.pubsub.sent.lock();
    sent.marker = Some(Marker(entry));
    if is_awaited {
        send_marker(shared, &mut sent);
    }
}

fn send_marker(shared: &Shared, sent: &mut OutgoingSequence) {
    if let Some(publication) = sent.marker.take().map(Marker::to_note) {
        shared.core.relay(&Arc::new(Relayed { boot: shared.boot.id(), number: 0, publication }));
    }
}

/// Holds back the messages of an entry until its proposer's earlier direct messages have arrived.
pub fn await_marker(shared: &Shared, proposer: NodeId, entry: Index) {
    change_order(shared, |order| order.await_marker(shared.clock.now(), proposer, entry));
}

/// Releases the direct messages that wait for the entries up to `entry`.
pub fn note_applied(shared: &Shared, entry: Index) {
    change_order(shared, |order| order.applied(entry));
}

/// Releases the messages whose waits have timed out.
pub fn release_overdue(shared: &Shared) {
    change_order(shared, |_| {});
}

/// Changes the held messages, and delivers those whose turn has come.
fn change_order(
    shared: &Shared,
    change: impl FnOnce(&mut MessageOrder<(SubscriberScope, Publication)>),
) {
    let mut order = shared.pubsub.order.lock();
    change(&mut order);
    order.release(shared.clock.now(), &mut |(audience, message)| {
        _ = deliver_now(shared, audience, &message)
    });
    // Pairs with the load in `deliver_in_order`: no message bypasses the lock before the released
    // messages are delivered.
    shared.pubsub.is_holding.store(order.is_holding(), Ordering::Release);
}

/// Records that a host uses Sentinel, here and at the other members.
pub fn note_sentinel_host(shared: &Shared, host: IpAddr, term: Term) {
    let must_tell = shared.pubsub.sentinel_hosts.lock().asked(host, shared.clock.now(), term);
    if must_tell {
        relay(shared, &SentinelChannel::Host.message(host.to_string()));
    }
}

/// Tells the other members this node's zone after a change.
pub fn announce_zone(shared: &Shared) {
    send_note(shared, |shared| format!("zone {}", shared.zone_of(shared.id).unwrap_or_default()));
}

/// Tells the other members this node's settings after a change of a limit.
pub fn announce_settings(shared: &Shared) {
    send_note(shared, settings_note);
}

fn send_note(shared: &Shared, note: fn(&Shared) -> String) {
    // Of two concurrent changes, the later change must also send the later note.
    let _in_order = shared.pubsub.sent.lock();
    let publication = SentinelChannel::Host.message(note(shared));
    shared.core.relay(&Arc::new(Relayed { boot: shared.boot.id(), number: 0, publication }));
}

fn settings_note(shared: &Shared) -> String {
    let limits = shared.data_limits().map(|(name, bytes)| (name, bytes.to_string()));
    let settings = announced(&shared.config).into_iter().chain(limits);
    format!("settings {}", serde_json::Value::from_iter(settings))
}

/// The first publications on each new stream to a peer: the ports on which this node is a Sentinel,
/// its zone, and the settings in which members must agree. The peer assumes the default ports and
/// zone after each handshake.
pub fn first_notes(shared: &Shared) -> Vec<Arc<Relayed>> {
    let config = &shared.config;
    let ports = SentinelPorts {
        second: config.sentinel_advertise_port.or(config.sentinel_port),
        is_main_off: !config.is_sentinel_on_main_port,
    };
    let ports = (ports != SentinelPorts::default()).then(|| ports.note());
    let zone = shared.zone_of(shared.id).map(|zone| format!("zone {zone}"));
    let settings = Some(settings_note(shared));
    // Older releases ignore a note on this channel that is no address.
    let notes = [ports, zone, settings]
        .into_iter()
        .flatten()
        .map(|note| SentinelChannel::Host.message(note));
    notes
        .map(|publication| Arc::new(Relayed { boot: shared.boot.id(), number: 0, publication }))
        .collect()
}

/// Delivers an event of Sentinel to the listeners on this node, authenticated or not.
pub fn announce(shared: &Shared, event: &Publication) {
    let main = shared.config.is_sentinel_on_main_port.then_some(&*shared.pubsub.subscriptions);
    for table in [main, Some(&shared.pubsub.sentinel_only)].into_iter().flatten() {
        tell(shared, table, |subscriptions, tell| subscriptions.publish(event, tell));
    }
}

/// Makes this node's clients of StackExchange.Redis read the roles of the nodes again.
pub fn remind_of_roles(shared: &Shared) {
    let said = SharedPush::new(Push::role_reminder(), &shared.clients.memory);
    for client in shared.clients.list() {
        if client.latest().1.takes_role_reminders() {
            client.tell(&said, shared.server_info.limits.push_bytes_max);
        }
    }
}

/// Delivers a publication of another node.
pub fn relayed(shared: &Shared, from: NodeId, relayed: &Relayed) {
    if relayed.publication.sentinel_channel() == Some(SentinelChannel::Host) {
        let note = String::from_utf8_lossy(&relayed.publication.message);
        if let Some(marker) = Marker::from_note(&relayed.publication) {
            change_order(shared, |order| order.add_marker(shared.clock.now(), from, marker));
        } else if let Ok(host) = note.parse() {
            shared.pubsub.sentinel_hosts.lock().heard(host, shared.clock.now());
        } else if let Some(ports) = SentinelPorts::from_note(&note) {
            shared.contacts.set_sentinel_ports(from, ports);
        } else if let Some(Ok(zone)) = note.strip_prefix("zone ").map(zone_name) {
            shared.contacts.set_zone(from, zone);
        } else if let Some(Ok(settings)) = note.strip_prefix("settings ").map(serde_json::from_str)
        {
            shared.contacts.set_settings(from, settings);
        }
        return;
    }
    let mut heard = shared.pubsub.heard.lock();
    if heard.is_news(from, relayed) {
        deliver_in_order(shared, Some(from), SubscriberScope::All, &relayed.publication);
    }
}

/// Sends keyspace notifications to the listeners on this node. The other nodes apply the same
/// log and notify their own clients.
pub fn tell_changes(shared: &Shared, writer: &Writer, positions: Range<usize>) {
    let classes = EventClasses::from_bits(shared.pubsub.events.load(Ordering::Relaxed));
    if shared.pubsub.counts()[..2] == [0, 0] {
        return;
    }
    for at in positions {
        notify(classes, &writer.changes()[at], writer.subkeys(at), |publication| {
            _ = deliver(shared, publication)
        });
    }
}

/// Closes the listeners of keyspace notifications, because this node had no memory for some
/// notifications. The closed connection tells a listener that it has missed messages.
pub fn close_keyspace_listeners(shared: &Shared) {
    let listeners = shared.pubsub.subscriptions.read().keyspace_listeners();
    for client in listeners.iter().filter(|client| !client.is_evicted()) {
        client.evict();
        shared.pubsub.closed.fetch_add(1, Ordering::Relaxed);
        shared.log_limiter.warn(&format!(
            "Closed a client at {}: the node had no memory for its keyspace notifications",
            client.address.ip()
        ));
    }
}

/// Delivers a keyspace notification of another group to the listeners on this node.
pub fn deliver_notification(shared: &Shared, publication: &Publication) {
    deliver_in_order(shared, None, SubscriberScope::OfKeyspace, publication);
}

/// Delivers a message to the listeners on this node. Returns their number.
pub fn deliver(shared: &Shared, publication: &Publication) -> usize {
    deliver_in_order(shared, None, SubscriberScope::All, publication)
}

/// Delivers a message after the held messages from the same sender. Returns its number of
/// listeners.
fn deliver_in_order(
    shared: &Shared,
    from: Option<NodeId>,
    audience: SubscriberScope,
    publication: &Publication,
) -> usize {
    if !shared.pubsub.is_holding.load(Ordering::Acquire) {
        return deliver_now(shared, audience, publication);
    }
    let count = shared.pubsub.subscriptions.read().publish(publication, |_, _| {});
    let bytes = publication.channel.len() + publication.message.len();
    change_order(shared, |order| order.add(from, (audience, publication.clone()), bytes));
    count
}

fn deliver_now(shared: &Shared, audience: SubscriberScope, publication: &Publication) -> usize {
    // A node of an older release lets its clients and scripts publish on these channels.
    if publication.sentinel_channel().is_some() {
        return 0;
    }
    let table = match audience {
        SubscriberScope::All => &*shared.pubsub.subscriptions,
        SubscriberScope::OfKeyspace => &shared.pubsub.of_keyspace,
    };
    tell(shared, table, |subscriptions, tell| subscriptions.publish(publication, tell))
}

/// Lets `say` deliver messages to the listeners in `table`, and closes those that do not read.
fn tell<T>(
    shared: &Shared,
    table: &RwLock<ClientSubscriptions>,
    say: impl FnOnce(&ClientSubscriptions, &mut dyn FnMut(Push, &ClientListeners)) -> T,
) -> T {
    let (memory, bytes_max) = (&shared.clients.memory, shared.server_info.limits.push_bytes_max);
    let mut closed = Vec::new();
    let result = say(&table.read(), &mut |push, listeners| {
        let said = SharedPush::new(push, memory);
        closed.extend(listeners.values().filter(|client| !client.tell(&said, bytes_max)).cloned());
    });
    for client in closed {
        shared.pubsub.closed.fetch_add(1, Ordering::Relaxed);
        shared.log_limiter.warn(&format!(
            "Closed a client at {}: it did not read its messages",
            client.address.ip()
        ));
    }
    // Each client may be below its own limit while all clients together exceed theirs.
    if memory.is_over() {
        shared.clients.evict_excess();
    }
    result
}
