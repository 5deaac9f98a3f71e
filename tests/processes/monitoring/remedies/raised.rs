//! The steps that all cases share: write data, read a remedy, run its commands, check the end.

use std::time::{Duration, Instant};

use nodesync::health::ConditionKind;
use serde_json::Value;

use super::LEFT_TO_A_PERSON;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, tool};

/// The number of keys that must outlast each case.
pub const KEPT_KEYS: usize = 20;

/// The proof that a case has followed a remedy to its end. Only [`Raised`] makes one.
#[must_use]
pub struct Ended(ConditionKind);

impl Ended {
    #[track_caller]
    pub fn assert_is(self, kind: ConditionKind) {
        assert_eq!(self.0, kind, "the case has raised another kind");
    }
}

/// Writes the keys that must outlast the case.
pub fn write_kept(client: &mut Resp) {
    (0..KEPT_KEYS).for_each(|number| client.set(&format!("kept:{number}"), &number.to_string()));
}

/// Starts the nodes, and writes the keys that must outlast the case.
pub fn started(mut cluster: Cluster) -> Cluster {
    cluster.start_all();
    cluster.wait_until_ready();
    write_kept(&mut cluster.nodes[0].resp());
    cluster
}

/// A new cluster with those keys.
pub fn cluster(size: usize, flags: &[&str]) -> Cluster {
    started(Cluster::new(size, flags))
}

/// Stops a node, and starts it with its present flags.
pub fn restart(node: &mut Node) {
    node.stop();
    node.start();
    node.wait_until_ready();
}

/// Restarts a node with another value for a flag such as `--databases=4`.
pub fn restart_with(node: &mut Node, flag: &str) {
    let name = format!("{}=", flag.split_once('=').unwrap().0);
    node.flags.retain(|it| !it.starts_with(&name));
    node.flags.push(flag.into());
    restart(node);
}

/// Sends a line that must succeed.
#[track_caller]
pub fn say(node: &Node, line: &str) -> Reply {
    let reply = ask(&mut node.resp(), line);
    assert_eq!(reply.error(), None, "{line}");
    reply
}

/// Runs `nodesync` with these words, which must succeed. Returns its output.
#[track_caller]
pub fn succeed(line: &str) -> String {
    let (code, out, errors) = tool::run(line);
    assert_eq!(code, Some(0), "{line}: {out}{errors}");
    out
}

/// The flags with which a tool asks this node.
pub fn flags_for(node: &Node) -> String {
    let login = node.password.as_ref().map(|password| format!(" --requirepass {password}"));
    format!("--node 127.0.0.1:{}{}", node.port, login.unwrap_or_default())
}

fn status(flags: &str) -> (Option<i32>, Value) {
    let (code, json, errors) = tool::run(&format!("status --output json {flags}"));
    (code, serde_json::from_str(&json).expect(&errors))
}

/// Polls until `status` shows what is wanted. A failure prints the last conditions.
#[track_caller]
fn await_status<T>(flags: &str, limit: Duration, mut wanted: impl FnMut(Value) -> Option<T>) -> T {
    let began = Instant::now();
    eventually("status", 2 * limit, || {
        let (_, view) = status(flags);
        let last = view["conditions"].clone();
        let found = wanted(view);
        assert!(found.is_some() || began.elapsed() < limit, "status still shows {last:#}");
        found
    })
}

/// A condition that `nodesync status` has printed.
pub struct Raised {
    kind: ConditionKind,
    pub cause: String,
    remedy: String,
}

impl Raised {
    /// Waits until `status` prints a condition of this kind whose remedy has `advice`: the words
    /// that the case is about to follow.
    #[track_caller]
    pub fn at(node: &Node, kind: ConditionKind, advice: &str) -> Raised {
        Raised::by(node, kind, advice, || ())
    }

    /// Waits as [`Raised::at`] does, and repeats `provoke` meanwhile.
    #[track_caller]
    pub fn by(node: &Node, kind: ConditionKind, advice: &str, provoke: impl FnMut()) -> Raised {
        Raised::with_flags(&flags_for(node), kind, advice, provoke)
    }

    /// Waits as [`Raised::by`] does, and gives `status` these flags.
    #[track_caller]
    pub fn with_flags(
        flags: &str,
        kind: ConditionKind,
        advice: &str,
        mut provoke: impl FnMut(),
    ) -> Raised {
        provoke();
        await_status(flags, 2 * SOON, |view| {
            let text = |value: &Value| value.as_str().unwrap().to_owned();
            let all = view["conditions"].as_array()?.iter();
            let mut alike = all.filter(|it| it["kind"] == kind.as_str());
            let found = alike.find(|it| text(&it["remedy"]).contains(advice));
            let found = found.map(|it| (text(&it["cause"]), text(&it["remedy"])));
            let page = found.as_ref().map(|_| tool::run(&format!("status {flags}")).1);
            match found.zip(page) {
                Some(((cause, remedy), page)) if page.contains(&remedy) => {
                    println!("{page}");
                    // The list of what no case follows must not outlive its remedies.
                    let mut left = LEFT_TO_A_PERSON.iter().filter(|it| it.0 == kind);
                    assert!(left.all(|(_, words, _)| remedy.contains(words)), "{remedy}");
                    Some(Raised { kind, cause, remedy })
                }
                _ => {
                    provoke();
                    None
                }
            }
        })
    }

    /// The text in backticks that begins with `start`.
    #[track_caller]
    pub fn quoted(&self, start: &str) -> &str {
        let mut quoted = self.remedy.split('`').skip(1).step_by(2);
        quoted.find(|it| it.starts_with(start)).expect(&self.remedy)
    }

    /// That text with `values` for its placeholders.
    #[track_caller]
    pub fn filled(&self, start: &str, values: &[(&str, &str)]) -> String {
        let value = |word| values.iter().find(|(name, _)| *name == word).map_or(word, |it| it.1);
        Vec::from_iter(self.quoted(start).split(' ').map(value)).join(" ")
    }

    /// Runs the remedy's command line that begins with `start`. `values` replace its placeholders.
    #[track_caller]
    pub fn result(&self, start: &str, values: &[(&str, &str)]) -> (Option<i32>, String, String) {
        tool::run(self.filled(start, values).strip_prefix("nodesync ").unwrap())
    }

    /// Runs such a command line, which must succeed. Returns its output.
    #[track_caller]
    pub fn run(&self, start: &str, values: &[(&str, &str)]) -> String {
        let (code, out, errors) = self.result(start, values);
        assert_eq!(code, Some(0), "{}: {out}{errors}", self.remedy);
        out
    }

    /// Sends the node the remedy's command that begins with `start`, which must succeed.
    #[track_caller]
    pub fn send(&self, node: &Node, start: &str) -> Reply {
        say(node, self.quoted(start))
    }

    /// Waits until the cluster is healthy without any condition. Then checks that each member has
    /// the kept keys, and takes a write.
    #[track_caller]
    pub fn ends(self, node: &Node) -> Option<Ended> {
        self.ends_within(node, 2 * SOON)
    }

    /// Checks as [`Raised::ends`] does, for a remedy that names a longer time.
    #[track_caller]
    pub fn ends_within(self, node: &Node, limit: Duration) -> Option<Ended> {
        let view = await_status(&flags_for(node), limit, is_sound);
        for member in view["members"].as_array().unwrap() {
            let (_, port) = member["address"].as_str().unwrap().rsplit_once(':').unwrap();
            let client = Resp::connect_as(port.parse().unwrap(), node.password.as_deref());
            let client = &mut client.unwrap();
            for number in 0..KEPT_KEYS {
                assert_eq!(client.get(&format!("kept:{number}")), Some(number.to_string()));
            }
            // A replica of Redis takes no writes.
            if view.get("source").is_none() {
                client.set("after", "the remedy");
            }
        }
        Some(Ended(self.kind))
    }

    /// Checks that `status` with these flags is let in, and finds the cluster healthy.
    #[track_caller]
    pub fn ends_with_flags(self, flags: &str) -> Option<Ended> {
        await_status(flags, SOON, is_sound);
        assert_eq!(succeed(&format!("cli {flags} GET kept:7")).trim(), "7");
        Some(Ended(self.kind))
    }
}

fn is_sound(view: Value) -> Option<Value> {
    (view["health"] == "healthy" && view["conditions"].as_array()?.is_empty()).then_some(view)
}
