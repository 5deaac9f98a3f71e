//! PUBSUB must count the subscribers of the whole cluster, but each node knows only its own. So
//! this file asks every reachable node of every Raft group, and adds up the counts.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::types::Value;
use nodesync_protocol::Reply;
use nodesync_service::{Answer, ReplyTo, SubscribersQuery};

use crate::calls::{CallResult, Context, ListenPurpose, OWN, Purpose};
use crate::wire::listen_calls::{ListenCall, ListenReply};
use crate::wire::message::{Addressed, Body, Call};

/// A node that is silent for this long is left out: a message might not reach it either.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The PUBSUB commands under way.
#[derive(Debug, Default)]
pub(super) struct SubscriberCounts {
    counts: BTreeMap<u64, SubscriberCount>,
    last_number: u64,
}

#[derive(Debug)]
struct SubscriberCount {
    reply_to: ReplyTo,
    query: SubscribersQuery,
    /// The number of calls that have not ended.
    calls: usize,
    /// The subscribers of each topic so far.
    sums: BTreeMap<Value, u64>,
}

impl SubscriberCounts {
    /// Asks all nodes.
    pub fn begin(&mut self, cx: &mut Context<'_>, query: SubscribersQuery, reply_to: ReplyTo) {
        self.last_number += 1;
        let (nodes, until) = (nodes(cx), cx.after(WAIT_MAX));
        let purpose = Purpose::Listen(ListenPurpose::Subscribers(self.last_number));
        let calls = nodes.len();
        for (to, address) in nodes {
            let call = Call::Listen(ListenCall::Subscribers(query.clone()));
            cx.call_at(vec![address], Addressed { to, call }, purpose, until);
        }
        let count = SubscriberCount { reply_to, query, calls, sums: BTreeMap::new() };
        self.counts.insert(self.last_number, count);
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, number: u64, ended: CallResult) {
        let Some(mut count) = self.counts.remove(&number) else { return };
        if let Ok(Body::Listened(ListenReply::Subscribers(topics))) = ended {
            for (name, subscribers) in topics {
                *count.sums.entry(name).or_default() += subscribers;
            }
        }
        count.calls -= 1;
        if count.calls > 0 {
            self.counts.insert(number, count);
            return;
        }
        let reply: Reply = count.query.reply(&count.sums);
        cx.answers.push(count.reply_to, Answer::Reply(Box::new(reply)));
    }

    /// The clients that wait.
    pub fn into_clients(self) -> impl Iterator<Item = ReplyTo> {
        self.counts.into_values().map(|count| count.reply_to)
    }
}

/// The log id (which names a group) and address of this node, and of each other node that is
/// reachable and knows the call. A group knows the call if it is new enough for transactions.
fn nodes(cx: &Context<'_>) -> Vec<(u64, String)> {
    let (facts, mut nodes) = (cx.node.facts(), vec![(cx.own_log(), OWN.to_owned())]);
    let groups = cx.hints.layout().into_iter().flat_map(|layout| layout.groups.keys());
    for number in groups.filter(|group| cx.hints.has_transactions(**group) == Some(true)) {
        let is_own = *number == cx.hints.own();
        let (group, away) = match (&facts.group, cx.hints.heard(*number)) {
            (Some(group), _) if is_own => (group, &facts.away),
            (_, Some((_, heard))) => (&heard.report.group, &heard.away),
            _ => continue,
        };
        for (id, address) in &group.members {
            let is_this_node = is_own && *id == cx.settings.id;
            if !is_this_node && address != OWN && !away.contains(id) {
                nodes.push((group.founding.id, address.clone()));
            }
        }
    }
    nodes
}
