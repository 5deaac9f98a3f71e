//! Inspectors: clients that know the right reply to each of their commands. They cover commands on
//! several slots or on all keys, which the history of one key cannot judge.
//!
//! Each group has one. It sends a pipeline to any node of its group, and waits for all replies.

use std::time::Duration;

use nodesync_base::types::Publication;
use nodesync_groups::GroupInput;

use super::federation::Federation;
use super::state::inspectors::Expected::{self, AllConstants, Any, Exactly};
use super::state::inspectors::{Purpose, Task};
use crate::linearizability::Seen;
use crate::resp::{encoded, parse};
use crate::stage::Stage;
use crate::state::{Address, CONSTANTS, TAGS, constants, is_unserved};
use crate::workloads::cluster::Cluster;

/// The deadline of the constants, in milliseconds since 1970: years after the end of any run.
const DEADLINE_MS: i64 = 1_900_000_000_000;

/// An inspector hangs up after this time without all replies.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Begins a command of an eventual session.
const EVENTUAL: &str = "WITH eventual ";

fn value(text: impl Into<String>) -> Seen {
    Seen::Value(text.into().into_bytes())
}

impl Expected {
    fn fits(&self, seen: &Seen) -> bool {
        match (self, seen) {
            (Any, _) => true,
            (Exactly(right), _) => seen == right,
            (AllConstants, Seen::List(keys)) => {
                keys.len() == constants().count() && constants().all(|it| keys.contains(&value(it)))
            }
            (AllConstants, _) => false,
        }
    }
}

impl Federation {
    /// Each inspector looks for its replies, or begins its next task.
    pub fn inspect(&mut self) {
        for place in 0..self.worlds.len() {
            let inspector = &mut self.inspectors.all[place];
            let is_needed = !self.calm || inspector.calm_surveys == 0;
            match inspector.task.take() {
                Some(task) => self.look_for_replies(place, task),
                None if is_needed && self.rng.chance(1, 3) => {
                    let purpose = self.draw_purpose();
                    self.begin_task(place, purpose);
                }
                None => {}
            }
        }
        if !self.calm && self.rng.chance(1, 5) {
            let at = self.any_node();
            self.publish(at, self.now.0.to_string().as_bytes());
        }
    }

    /// A client publishes a message that no other one does.
    pub fn publish(&mut self, at: Address, message: &[u8]) {
        let publication =
            Publication { channel: b"c"[..].into(), message: message.into(), is_sharded: false };
        self.act(at.group, |world| {
            world.nodes()[at.node].tell_groups(GroupInput::Published(publication))
        });
    }

    /// A publication of another group reaches the listeners of a node.
    pub fn hear(&mut self, at: Address, publication: &Publication) {
        self.coverage.count("publications relayed");
        if !self.inspectors.heard.insert((at, publication.message.to_vec())) {
            self.fail("a node hears a publication once", format!("{at:?}: {publication:?}"));
        }
    }

    fn draw_purpose(&mut self) -> Purpose {
        match self.rng.below(12) {
            _ if !self.inspectors.has_constants => Purpose::WriteConstants,
            _ if self.calm => Purpose::Survey,
            0..3 => Purpose::Survey,
            3..5 => Purpose::Scan("0".into(), Vec::new()),
            5 => Purpose::AddUser(format!("u{}", self.inspectors.tasks)),
            _ => Purpose::Sequence,
        }
    }

    /// The commands of a task, with their right replies.
    fn commands_for(&mut self, purpose: &Purpose) -> Vec<(String, Expected)> {
        let (keys, done): (Vec<String>, _) = (constants().collect(), || Exactly(Seen::Done));
        let [one, other] = [(); 2].map(|()| &keys[self.rng.below(keys.len() as u64) as usize]);
        let mut commands = vec![(format!("SELECT {CONSTANTS}"), done())];
        let set = |key| (format!("SET {key} {key} PXAT {DEADLINE_MS}"), done());
        let all = Seen::List(keys.iter().map(value).collect());
        let script = "return{redis.call('GET',ARGV[1]),redis.call('GET',ARGV[2])}";
        match purpose {
            Purpose::WriteConstants => commands.extend(keys.iter().map(set)),
            Purpose::Survey => commands.extend([
                ("DBSIZE".into(), Exactly(Seen::Integer(keys.len() as i64))),
                ("KEYS *".into(), AllConstants),
                (format!("MGET {}", keys.join(" ")), Exactly(all)),
                (format!("PEXPIRETIME {one}"), Exactly(Seen::Integer(DEADLINE_MS))),
                (
                    format!("EVAL {script} 0 {one} {other}"),
                    Exactly(Seen::List(vec![value(one), value(other)])),
                ),
            ]),
            Purpose::Scan(cursor, _) => commands.push((format!("SCAN {cursor} COUNT 4"), Any)),
            Purpose::AddUser(name) => commands.push((format!("ACL SETUSER {name} on"), done())),
            Purpose::Sequence => return self.draw_sequence(),
        }
        commands
    }

    /// Commands on three new keys, each of which needs the effects of those before it.
    fn draw_sequence(&mut self) -> Vec<(String, Expected)> {
        let [a, b, c] = ["a", "b", "c"].map(|name| {
            let tag = TAGS[self.rng.below(TAGS.len() as u64) as usize];
            format!("i{}{name}{tag}", self.inspectors.tasks)
        });
        // An eventual write that comes too late is lost, in one group as well.
        let is_promised =
            self.worlds.iter().all(|world| !world.oracle().eventual.tombstones_end_early());
        let is_eventual = self.rng.chance(1, 2) && is_promised && !self.options.strong_only;
        let mode = if is_eventual { EVENTUAL } else { "" };
        let number = |number| Exactly(Seen::Integer(number));
        // The checks of a world know an eventual write by its value, so no two are equal.
        let [x, y] = [0, 5].map(|more| more - 10 * self.inspectors.tasks.cast_signed());
        let mut commands = vec![
            ("SELECT 0".into(), Exactly(Seen::Done)),
            (format!("{mode}SET {a} {x}"), Exactly(Seen::Done)),
            (format!("{mode}SET {b} {y}"), Exactly(Seen::Done)),
            (format!("{mode}INCR {a}"), number(x + 1)),
            (format!("{mode}INCR {b}"), number(y + 1)),
            (format!("{mode}INCR {a}"), number(x + 2)),
            (
                format!("{mode}MGET {a} {c} {b}"),
                Exactly(Seen::List(vec![
                    value((x + 2).to_string()),
                    Seen::Nil,
                    value((y + 1).to_string()),
                ])),
            ),
            // An eventual DEL counts when its stamp comes. Its node may have applied it by then.
            (format!("{mode}DEL {a} {b} {c}"), if is_eventual { Any } else { number(2) }),
            (format!("{mode}EXISTS {a} {b}"), number(0)),
        ];
        if self.plan.has_flushes && self.rng.chance(1, 4) {
            // The flush of another inspector may come at any moment, so no key is sure to exist.
            commands = vec![
                ("SELECT 3".into(), Exactly(Seen::Done)),
                (format!("SET {a} 1"), Exactly(Seen::Done)),
                (format!("MSET {b} 1 {c} 1"), Exactly(Seen::Done)),
                ("FLUSHDB".into(), Exactly(Seen::Done)),
                (format!("EXISTS {a} {b} {c}"), number(0)),
            ];
        }
        commands
    }

    /// The inspector of a group connects to any of its nodes, and sends a pipeline.
    pub fn begin_task(&mut self, place: usize, purpose: Purpose) {
        self.inspectors.tasks += 1;
        let commands = self.commands_for(&purpose);
        let bytes: Vec<u8> = commands.iter().flat_map(|(line, _)| encoded(line)).collect();
        let node = self.rng.below(self.worlds[place].nodes().len() as u64) as usize;
        let client = &mut self.inspectors.all[place].client;
        let client = *client.get_or_insert_with(|| self.worlds[place].clients().add_client(node));
        let is_sent = self.act(place, |world| {
            world.hang_up(client);
            let own = world.clients().into_client(client);
            own.node = node;
            own.is_inspector = true;
            world.note(node, [61, 0, 0], || format!("is inspected: {commands:?}"));
            world
                .clients()
                .connect_client(client)
                .map(|it| world.clients().send_bytes(it, &bytes, false))
                .is_some()
        });
        let deadline = self.now + WAIT_MAX;
        self.inspectors.all[place].task = is_sent.then_some(Task { purpose, commands, deadline });
    }

    fn look_for_replies(&mut self, place: usize, task: Task) {
        let Some(client) = self.inspectors.all[place].client else { return };
        let client = &self.worlds[place].view().load.clients[client];
        let is_removed = self.worlds[place].view().is_removed(client.node);
        let mut rest = &client.replies[..];
        let mut last = Seen::Nil;
        for (command, expected) in &task.commands {
            let Some((reply, len)) = parse(rest) else {
                let goes_on = client.connection.is_some() && self.now < task.deadline;
                return self.inspectors.all[place].task = goes_on.then_some(task);
            };
            rest = &rest[len..];
            match reply {
                Ok(seen) if expected.fits(&seen) => last = seen,
                Err(error) if error.contains("CROSSSLOT") && self.may_lack_transactions() => return,
                // The later replies depend on a command that may not be done.
                Err(error) if is_unserved(&error) => return,
                // A node that has not heard of its removal takes eventual writes to slots that have
                // left without its drain. They are lost with it.
                Ok(_) if is_removed && command.starts_with(EVENTUAL) => return,
                reply => {
                    let how = format!("group {place}, {command}: {reply:?}, not {expected:?}");
                    return self.fail("a multi-key read gets the right reply", how);
                }
            }
        }
        self.end_task(place, task.purpose, last);
    }

    /// All replies of a task were right. `last` is the last one.
    fn end_task(&mut self, place: usize, purpose: Purpose, last: Seen) {
        match purpose {
            Purpose::WriteConstants => self.inspectors.has_constants = true,
            Purpose::Survey => {
                self.coverage.count("surveys of all keys");
                self.inspectors.all[place].calm_surveys += u64::from(self.calm);
            }
            Purpose::Sequence => self.coverage.count("pipelines over several slots"),
            Purpose::AddUser(name) => {
                self.coverage.count("users added");
                self.inspectors.users.push(name);
            }
            Purpose::Scan(_, found) => self.take_page(place, found, &last),
        }
    }

    /// A scan goes on at any node, or ends with each constant exactly once.
    fn take_page(&mut self, place: usize, mut found: Vec<Seen>, page: &Seen) {
        if let Seen::List(parts) = page
            && let [Seen::Value(cursor), Seen::List(keys)] = &parts[..]
        {
            found.extend_from_slice(keys);
            if cursor != b"0" {
                let cursor = String::from_utf8_lossy(cursor).into_owned();
                return self.begin_task(place, Purpose::Scan(cursor, found));
            }
        }
        self.coverage.count("scans of all keys");
        let found = Seen::List(found);
        if !AllConstants.fits(&found) {
            self.fail("a scan finds each key once", format!("group {place}: {found}"));
        }
    }
}
