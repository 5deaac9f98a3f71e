//! Inspectors: clients that know the right reply to each of their commands. They cover commands on
//! several slots or on all keys, which the history of one key cannot judge.
//!
//! Each group has one. It sends a pipeline to any node of its group, and waits for all replies.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Publication;
use nodesync_groups::GroupInput;

use self::Expected::{AllConstants, Any, Exactly};
use crate::features::Feature;
use crate::groups::running::RunningGroups;
use crate::groups::worlds::Worlds;
use crate::linearizability::Seen;
use crate::resp::{encoded, parse};
use crate::stage::Stage;
use crate::state::{Address, CONSTANTS, TAGS, constants, is_unserved};
use crate::workloads::cluster::Cluster;
use crate::workloads::greedy::{draw_policies, draw_quotas};

/// The deadline of the constants, in milliseconds since 1970: years after the end of any run.
const DEADLINE_MS: i64 = 1_900_000_000_000;

/// An inspector hangs up after this time without all replies.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Begins a command of an eventual session.
const EVENTUAL: &str = "WITH eventual ";

/// The inspectors of all groups, and the facts that they share.
pub struct Inspectors {
    all: Vec<Inspector>,
    /// The number of tasks so far. It makes names unique.
    tasks: u64,
    users: Vec<String>,
}

/// The inspector of one group.
#[derive(Debug, Default)]
struct Inspector {
    /// Its place among the clients of its world.
    client: Option<usize>,
    task: Option<Task>,
    /// The number of its surveys in calm that were served.
    calm_surveys: u64,
}

/// A pipeline under way.
#[derive(Debug)]
struct Task {
    purpose: Purpose,
    /// Each command with its right reply.
    commands: Vec<(String, Expected)>,
    deadline: Now,
}

/// The job of a pipeline.
#[derive(Debug)]
enum Purpose {
    WriteConstants,
    Survey,
    /// The next cursor, and the keys so far.
    Scan(String, Vec<Seen>),
    Sequence,
    AddUser(String),
    /// New quotas and eviction policies for the caches of the greedy clients.
    ShareMemory,
}

/// The right reply to a command.
#[derive(Debug)]
enum Expected {
    Any,
    Exactly(Seen),
    AllConstants,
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

impl Inspectors {
    /// One for each group. In a scripted run they are content from the start, and send nothing.
    pub fn new(groups: usize, is_scripted: bool) -> Inspectors {
        let inspector =
            |_| Inspector { calm_surveys: u64::from(is_scripted), ..Inspector::default() };
        Inspectors { all: (0..groups).map(inspector).collect(), tasks: 0, users: Vec::new() }
    }

    /// A group is restored, so its clients are gone, and the writes of all tasks may be lost.
    pub fn begin_anew(&mut self, place: usize) {
        self.all[place].client = None;
        self.all.iter_mut().for_each(|inspector| inspector.task = None);
    }

    /// The users whose creation was acknowledged.
    pub fn users(&self) -> &[String] {
        &self.users
    }

    /// True if each has seen all constants in calm.
    pub fn are_content(&self) -> bool {
        self.all.iter().all(|inspector| inspector.calm_surveys > 0)
    }

    /// Each inspector looks for its replies, or begins its next task.
    pub fn take_turn(&mut self, groups: &mut RunningGroups) {
        for place in 0..groups.worlds.len() {
            let inspector = &mut self.all[place];
            let is_needed = !groups.worlds.is_calm() || inspector.calm_surveys == 0;
            match inspector.task.take() {
                Some(task) => self.look_for_replies(groups, place, task),
                None if is_needed && groups.worlds.rng.chance(1, 3) => {
                    let purpose = self.draw_purpose(groups);
                    self.begin_task(groups, place, purpose);
                }
                None => {}
            }
        }
        if !groups.worlds.is_calm() && groups.worlds.rng.chance(1, 5) {
            let at = groups.worlds.any_node();
            publish(groups, at, groups.worlds.now().0.to_string().as_bytes());
        }
    }

    /// The inspector of a group gives up its task, and adds a user.
    pub fn add_user(&mut self, groups: &mut RunningGroups, place: usize) {
        self.begin_task(groups, place, Purpose::AddUser(format!("u{}", self.tasks)));
    }

    fn draw_purpose(&mut self, groups: &mut RunningGroups) -> Purpose {
        let has_quotas = groups.worlds[0].plan().has(Feature::Quotas);
        match groups.worlds.rng.below(12) {
            _ if !groups.oracle.has_constants() => Purpose::WriteConstants,
            _ if groups.worlds.is_calm() => Purpose::Survey,
            0..3 => Purpose::Survey,
            3..5 => Purpose::Scan("0".into(), Vec::new()),
            5 => Purpose::AddUser(format!("u{}", self.tasks)),
            6..8 if has_quotas => Purpose::ShareMemory,
            _ => Purpose::Sequence,
        }
    }

    /// The commands of a task, with their right replies.
    fn commands_for(
        &mut self,
        groups: &mut RunningGroups,
        purpose: &Purpose,
    ) -> Vec<(String, Expected)> {
        let (keys, done): (Vec<String>, _) = (constants().collect(), || Exactly(Seen::Done));
        let [one, other] =
            [(); 2].map(|()| &keys[groups.worlds.rng.below(keys.len() as u64) as usize]);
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
            Purpose::ShareMemory => {
                let rng = &mut groups.worlds.rng;
                commands.extend([
                    (format!("CONFIG SET maxmemory-quota {}", draw_quotas(rng)), done()),
                    (format!("CONFIG SET maxmemory-policy {}", draw_policies(rng)), done()),
                ]);
            }
            Purpose::Sequence => return self.draw_sequence(&mut groups.worlds),
        }
        commands
    }

    /// Commands on three new keys, each of which needs the effects of those before it.
    fn draw_sequence(&mut self, worlds: &mut Worlds) -> Vec<(String, Expected)> {
        let [a, b, c] = ["a", "b", "c"].map(|name| {
            let tag = TAGS[worlds.rng.below(TAGS.len() as u64) as usize];
            format!("i{}{name}{tag}", self.tasks)
        });
        // An eventual write that comes too late is lost, in one group as well.
        let is_promised =
            worlds.iter().all(|world| !world.oracle().eventual.tombstones_end_early());
        let is_eventual = worlds.rng.chance(1, 2) && is_promised && !worlds.options.strong_only;
        let mode = if is_eventual { EVENTUAL } else { "" };
        let number = |number| Exactly(Seen::Integer(number));
        // The checks of a world know an eventual write by its value, so no two are equal.
        let [x, y] = [0, 5].map(|more| more - 10 * self.tasks.cast_signed());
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
        if worlds.plan.has_flushes && worlds.rng.chance(1, 4) {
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
    fn begin_task(&mut self, groups: &mut RunningGroups, place: usize, purpose: Purpose) {
        self.tasks += 1;
        let commands = self.commands_for(groups, &purpose);
        let bytes: Vec<u8> = commands.iter().flat_map(|(line, _)| encoded(line)).collect();
        let node = groups.worlds.rng.below(groups.worlds[place].nodes().len() as u64) as usize;
        let client = &mut self.all[place].client;
        let client = *client.get_or_insert_with(|| groups.worlds[place].clients().add_client(node));
        let is_sent = groups.act(place, |world| {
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
        let deadline = groups.worlds.now() + WAIT_MAX;
        self.all[place].task = is_sent.then_some(Task { purpose, commands, deadline });
    }

    fn look_for_replies(&mut self, groups: &mut RunningGroups, place: usize, task: Task) {
        let Some(client) = self.all[place].client else { return };
        let client = &groups.worlds[place].view().load.clients[client];
        let is_removed = groups.worlds[place].view().is_removed(client.node);
        let mut rest = &client.replies[..];
        let mut last = Seen::Nil;
        for (command, expected) in &task.commands {
            let Some((reply, len)) = parse(rest) else {
                let goes_on = client.connection.is_some() && groups.worlds.now() < task.deadline;
                return self.all[place].task = goes_on.then_some(task);
            };
            rest = &rest[len..];
            match reply {
                Ok(seen) if expected.fits(&seen) => last = seen,
                Err(error)
                    if error.contains("CROSSSLOT") && groups.worlds.may_lack_transactions() =>
                {
                    return;
                }
                // The later replies depend on a command that may not be done.
                Err(error) if is_unserved(&error) => return,
                // A node that has not heard of its removal takes eventual writes to slots that have
                // left without its drain. They are lost with it.
                Ok(_) if is_removed && command.starts_with(EVENTUAL) => return,
                reply => {
                    let how = format!("group {place}, {command}: {reply:?}, not {expected:?}");
                    return groups.worlds.fail("a multi-key read gets the right reply", how);
                }
            }
        }
        self.end_task(groups, place, task.purpose, last);
    }

    /// All replies of a task were right. `last` is the last one.
    fn end_task(&mut self, groups: &mut RunningGroups, place: usize, purpose: Purpose, last: Seen) {
        match purpose {
            Purpose::WriteConstants => groups.oracle.note_constants(),
            Purpose::Survey => {
                groups.worlds.coverage.count("surveys of all keys");
                self.all[place].calm_surveys += u64::from(groups.worlds.is_calm());
            }
            Purpose::Sequence => groups.worlds.coverage.count("pipelines over several slots"),
            Purpose::ShareMemory => groups.worlds.coverage.count("changes of the quotas"),
            Purpose::AddUser(name) => {
                groups.worlds.coverage.count("users added");
                self.users.push(name);
            }
            Purpose::Scan(_, found) => self.take_page(groups, place, found, &last),
        }
    }

    /// A scan goes on at any node, or ends with each constant exactly once.
    fn take_page(
        &mut self,
        groups: &mut RunningGroups,
        place: usize,
        mut found: Vec<Seen>,
        page: &Seen,
    ) {
        if let Seen::List(parts) = page
            && let [Seen::Value(cursor), Seen::List(keys)] = &parts[..]
        {
            found.extend_from_slice(keys);
            if cursor != b"0" {
                let cursor = String::from_utf8_lossy(cursor).into_owned();
                return self.begin_task(groups, place, Purpose::Scan(cursor, found));
            }
        }
        groups.worlds.coverage.count("scans of all keys");
        let found = Seen::List(found);
        if !AllConstants.fits(&found) {
            groups.worlds.fail("a scan finds each key once", format!("group {place}: {found}"));
        }
    }
}

/// A client publishes a message that no other one does.
pub fn publish(groups: &mut RunningGroups, at: Address, message: &[u8]) {
    let publication =
        Publication { channel: b"c"[..].into(), message: message.into(), is_sharded: false };
    groups.tell(at, GroupInput::Published(publication));
}

fn value(text: impl Into<String>) -> Seen {
    Seen::Value(text.into().into_bytes())
}
