//! What the nodes of a cluster say of themselves and of each other, asked all at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use super::groups::GroupReport;
use crate::client::{Connection, Error, Options, Reply};
use crate::config::{CallError, Denial};

/// Longest time until all answers are there. A node that needs longer counts as silent.
const ANSWER_MAX: Duration = Duration::from_millis(900);

/// The sections of INFO from which a [`ClusterView`](super::ClusterView) is made.
const SECTIONS: [&str; 8] =
    ["INFO", "server", "memory", "persistence", "replication", "raft", "eventual", "groups"];

/// The answer of one node: the fields of INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    fields: BTreeMap<String, String>,
    /// The other members.
    pub peers: Vec<PeerReport>,
    /// All groups of the cluster, ascending.
    pub groups: Vec<GroupReport>,
}

/// What a node says of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// The other node.
    pub id: u32,
    /// Its address.
    pub address: String,
    /// True if the node hears it.
    pub is_alive: bool,
    /// True if it may vote.
    pub is_voter: bool,
    /// The end of its durable log.
    pub matched: u64,
    /// The time since the node has heard it last, in milliseconds.
    pub heard_ms: u64,
}

impl Report {
    /// Reads the lines of INFO.
    pub fn parse(text: &str) -> Report {
        let mut report = Report::default();
        for (name, value) in text.lines().filter_map(|line| line.split_once(':')) {
            let number_after = |prefix| name.strip_prefix(prefix)?.parse().ok();
            if let Some(id) = number_after("raft_node") {
                report.peers.extend(PeerReport::parse(id, value));
            } else if let Some(number) = number_after("group") {
                report.groups.push(GroupReport::new(number, &parts(value).collect()));
            } else {
                report.fields.insert(name.into(), value.into());
            }
        }
        report
    }

    /// A field as text; a dash if the node does not have it.
    pub fn text(&self, name: &str) -> &str {
        self.fields.get(name).map_or("-", String::as_str)
    }

    /// A field as a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// The parts of a field such as `calls=7,usec=90`, as numbers.
    pub fn parts(&self, name: &str) -> BTreeMap<&str, u64> {
        let parts = parts(self.text(name));
        parts.filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect()
    }

    /// The names of all fields that begin so.
    pub fn names<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.fields.keys().map(String::as_str).filter(move |name| name.starts_with(prefix))
    }

    /// The node's own id.
    pub fn id(&self) -> Option<u32> {
        self.text("node_id").parse().ok()
    }

    /// The number of the node's group. A node that reports none is in the first group.
    pub fn group(&self) -> u32 {
        self.text("group_id").parse().unwrap_or(1)
    }
}

impl PeerReport {
    fn parse(id: u32, value: &str) -> Option<PeerReport> {
        let fields: BTreeMap<&str, &str> = parts(value).collect();
        let number = |name| fields.get(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        Some(PeerReport {
            id,
            address: fields.get("addr")?.to_string(),
            is_alive: fields.get("alive") == Some(&"yes"),
            is_voter: fields.get("voter") == Some(&"yes"),
            matched: number("match"),
            heard_ms: number("heard_ms"),
        })
    }
}

/// The parts of a field such as `calls=7,usec=90`.
fn parts(value: &str) -> impl Iterator<Item = (&str, &str)> {
    value.split(',').filter_map(|part| part.split_once('='))
}

/// The address of a node, and its report or the reason why there is none.
pub type Answer = (String, Result<Report, CallError>);

/// Asks the nodes at these addresses, and the other members of their group, for their state and for
/// `more` sections of INFO.
pub fn ask(addresses: &[String], options: &Options, more: &[&'static str]) -> Vec<Answer> {
    ask_named(addresses, options, more, |report| peers(report).collect())
}

/// As [`ask`], but asks the members of all groups.
pub fn ask_all_groups(
    addresses: &[String],
    options: &Options,
    more: &[&'static str],
) -> Vec<Answer> {
    ask_named(addresses, options, more, |report| {
        let others = report.groups.iter().filter(|group| group.number != report.group());
        let members = others.flat_map(|group| {
            group.members.iter().map(|(id, address)| ((group.number, *id), address.as_str()))
        });
        peers(report).chain(members).collect()
    })
}

/// The group and id of a node, and its address. Ids repeat between groups.
type Named<'a> = ((u32, u32), &'a str);

fn peers(report: &Report) -> impl Iterator<Item = Named<'_>> {
    report.peers.iter().map(|peer| ((report.group(), peer.id), peer.address.as_str()))
}

/// Asks the nodes at these addresses, and each node that `named` finds in an answer.
fn ask_named(
    addresses: &[String],
    options: &Options,
    more: &[&'static str],
    named: fn(&Report) -> Vec<Named<'_>>,
) -> Vec<Answer> {
    let question = [&SECTIONS, more].concat();
    let deadline = Instant::now() + ANSWER_MAX;
    let (sender, receiver) = mpsc::channel();
    let mut answers: Vec<Answer> = Vec::new();
    let mut ids = BTreeSet::new();
    for address in addresses {
        send(address, options, &question, deadline, &sender, &mut answers);
    }
    let mut missing = answers.len();
    while missing > 0 {
        let left = deadline.saturating_duration_since(Instant::now());
        let Ok((at, answer)) = receiver.recv_timeout(left) else { break };
        missing -= 1;
        if let Ok(report) = &answer {
            ids.extend(report.id().map(|id| (report.group(), id)));
            for (id, address) in named(report) {
                let is_asked = answers.iter().any(|(asked, _)| asked == address);
                if ids.insert(id) && !is_asked {
                    send(address, options, &question, deadline, &sender, &mut answers);
                    missing += 1;
                }
            }
        }
        answers[at].1 = answer;
    }
    answers
}

/// Has a thread ask the node at `address`, and makes room for its answer. The thread is left alone:
/// it may wait for a name server longer than anybody waits for its answer.
fn send(
    address: &str,
    options: &Options,
    question: &[&'static str],
    deadline: Instant,
    sender: &Sender<(usize, Result<Report, CallError>)>,
    answers: &mut Vec<Answer>,
) {
    let at = answers.len();
    answers.push((address.into(), Err(CallError::other("no answer in time"))));
    let (address, options, question) = (address.to_owned(), options.clone(), question.to_vec());
    let sender = sender.clone();
    thread::spawn(move || {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let options = Options { connect_timeout: timeout, timeout, ..options };
        // Fails only if the answer comes too late.
        let _ = sender.send((at, report(&address, &options, &question)));
    });
}

fn report(address: &str, options: &Options, question: &[&str]) -> Result<Report, CallError> {
    let reply = Connection::connect(address, options).and_then(|mut client| client.call(question));
    let reply = reply.map_err(|error| CallError {
        denial: Denial::of(&error),
        text: match error {
            Error::NotSent(error) | Error::Lost(error) => error.to_string(),
            Error::Refused(text) => text,
        },
    });
    match reply? {
        Reply::Bulk(text) => Ok(Report::parse(&String::from_utf8_lossy(&text))),
        Reply::Error(text) => Err(CallError::reply(&text)),
        _ => Err(CallError::other("not a NodeSync node")),
    }
}

/// Checks that the server at `address` answers, and that it lets this login in.
#[cfg(feature = "tools")]
pub fn ping(address: &str, options: &Options) -> Result<(), CallError> {
    let reply = Connection::connect(address, options)?.call(&["PING"])?;
    reply.error().map_or(Ok(()), |text| Err(CallError::reply(text)))
}
