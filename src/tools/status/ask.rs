//! What the nodes of a cluster say of themselves and of each other, asked all at the same time.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use nodesync_base::types::error_replies::AUTH_WITHOUT_PASSWORD;
use nodesync_client::{Connection, Error, Options, Reply};
use nodesync_node::config::{CallError, Denial};
use nodesync_node::health::{Report, SECTIONS};

/// Longest time until all answers are there. A node that needs longer counts as silent.
const ANSWER_MAX: Duration = Duration::from_millis(900);

/// The bound on that time if a member is distant.
const DISTANT_ANSWER_MAX: Duration = Duration::from_secs(4);

/// The round trips of a question: TCP, TLS, the login, INFO, and one for a long answer.
const ROUND_TRIPS: u32 = 5;

/// The address of a node, and its report or the reason why there is none.
pub type Answer = (String, Result<Report, CallError>);

/// A connection, or what a node has answered on it.
pub struct Admitted<T> {
    /// The connection or the answer.
    pub value: T,
    /// True if the node has refused the tool's password, because it needs none.
    is_open: bool,
}

/// Connects to a node of a cluster. If the node has no password, it connects without the one in
/// `options`: the other nodes may need that password nonetheless.
pub fn connect(address: &str, options: &Options) -> Result<Admitted<Connection>, Error> {
    match Connection::connect(address, options) {
        Err(error) if Denial::of(&error) == Some(Denial::PasswordUnexpected) => {
            let options = Options { password: None, ..options.clone() };
            Ok(Admitted { value: Connection::connect(address, &options)?, is_open: true })
        }
        connected => Ok(Admitted { value: connected?, is_open: false }),
    }
}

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
    let question = [&["INFO"][..], &SECTIONS, more].concat();
    let began = Instant::now();
    let mut timeout = ANSWER_MAX;
    let deadline = began + DISTANT_ANSWER_MAX;
    let (sender, receiver) = mpsc::channel();
    let mut answers: Vec<Answer> = Vec::new();
    let (mut ids, mut open) = (BTreeSet::new(), Vec::new());
    for address in addresses {
        send(address, options, &question, deadline, &sender, &mut answers);
    }
    let mut missing = answers.len();
    while missing > 0 {
        let left = timeout.saturating_sub(began.elapsed());
        let Ok((at, answer)) = receiver.recv_timeout(left) else { break };
        missing -= 1;
        if let Ok(Admitted { value: report, is_open }) = &answer {
            open.extend(is_open.then_some(at));
            timeout = timeout.max(answer_time(report));
            ids.extend(report.id().map(|id| (report.group(), id)));
            for (id, address) in named(report) {
                let is_asked = answers.iter().any(|(asked, _)| asked == address);
                if ids.insert(id) && !is_asked {
                    send(address, options, &question, deadline, &sender, &mut answers);
                    missing += 1;
                }
            }
        }
        answers[at].1 = answer.map(|admitted| admitted.value);
    }
    judge_open_nodes(&mut answers, &open, addresses.len());
    answers
}

/// Decides whether the nodes that have no password, or the tool, are at fault. `open` has the
/// positions of their answers. The first `named_by_user` answers are of the tool's own addresses.
fn judge_open_nodes(answers: &mut Vec<Answer>, open: &[usize], named_by_user: usize) {
    if open.is_empty() {
        return;
    }
    let shows_password = |(at, (_, answer)): (usize, &Answer)| match answer {
        Ok(report) => !open.contains(&at) || report.is_password_missing(),
        Err(error) => error.denial == Some(Denial::WrongPassword),
    };
    let has_password = answers.iter().enumerate().any(shows_password);
    for at in open {
        match &mut answers[*at].1 {
            Ok(report) if has_password => report.note_missing_password(),
            answer => *answer = Err(CallError::reply(AUTH_WITHOUT_PASSWORD)),
        }
    }
    // No node has a password, so the tool's is a mistake, which the named nodes show well enough.
    if !has_password {
        answers.truncate(named_by_user);
    }
}

/// The time within which the members that this node hears should have answered.
fn answer_time(report: &Report) -> Duration {
    let micros = report.live_peers().filter_map(|peer| peer.quorum_round_trip_micros).max();
    (ANSWER_MAX + ROUND_TRIPS * Duration::from_micros(micros.unwrap_or(0))).min(DISTANT_ANSWER_MAX)
}

/// Has a thread ask the node at `address`, and adds an entry for its answer. The thread is left
/// alone: it may wait for a name server longer than anybody waits for its answer.
fn send(
    address: &str,
    options: &Options,
    question: &[&'static str],
    deadline: Instant,
    sender: &Sender<(usize, Result<Admitted<Report>, CallError>)>,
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

fn report(
    address: &str,
    options: &Options,
    question: &[&str],
) -> Result<Admitted<Report>, CallError> {
    let failed = |error: Error| CallError {
        denial: Denial::of(&error),
        text: match error {
            Error::NotSent(error) | Error::Lost(error) => error.to_string(),
            Error::Refused(text) => text,
        },
    };
    let Admitted { value: mut client, is_open } = connect(address, options).map_err(failed)?;
    match client.call(question).map_err(failed)? {
        Reply::Bulk(text) => {
            Ok(Admitted { value: Report::parse(&String::from_utf8_lossy(&text)), is_open })
        }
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
