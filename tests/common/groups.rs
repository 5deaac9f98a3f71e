//! Clusters of two groups of real processes, and the moves of slots between them. Groups have the
//! numbers that the program gives them: 1 and 2.

use std::ops::RangeInclusive;

use nodesync::store::slot::slot_number;

use super::client::{Reply, Resp};
use super::cluster::{Cluster, Node};
use super::tool::limited;
use super::{SOON, eventually};

/// All slots.
pub const ALL: RangeInclusive<u16> = 0..=16_383;

/// The slots that [`Groups::halved`] leaves with group 1.
pub const LOWER: RangeInclusive<u16> = 0..=8_191;

/// The slots that [`Groups::halved`] gives to group 2.
pub const UPPER: RangeInclusive<u16> = 8_192..=16_383;

/// Two groups with one keyspace.
#[derive(Debug)]
pub struct Groups {
    /// Group 1, which founds the cluster.
    pub first: Cluster,
    /// Group 2, which extends it.
    pub second: Cluster,
}

impl Groups {
    /// Groups of these sizes, not yet started. All nodes have `flags`.
    pub fn new(sizes: [usize; 2], flags: &[&str]) -> Groups {
        let first = Cluster::new(sizes[0], flags);
        let second = extension_of(&first, sizes[1], flags);
        Groups { first, second }
    }

    /// Starts two groups and waits until they are ready. Group 1 owns all slots.
    pub fn start(sizes: [usize; 2], flags: &[&str]) -> Groups {
        let mut groups = Groups::new(sizes, flags);
        groups.start_all();
        groups.wait_until_ready();
        groups
    }

    /// Starts two groups without keys, of which the second one owns the [`UPPER`] slots.
    pub fn halved(sizes: [usize; 2], flags: &[&str]) -> Groups {
        let groups = Groups::start(sizes, flags);
        groups.node(1).resp().call(&["DEL", "ready"]).unwrap();
        groups.move_slots(UPPER, 2);
        groups
    }

    /// Starts two groups of one node, each under this `ulimit -d`. Group 1 owns all slots.
    pub fn capped(megabytes: u64, flags: &[&str]) -> Groups {
        let mut groups = Groups::new([1, 1], flags);
        for node in [&mut groups.first.nodes[0], &mut groups.second.nodes[0]] {
            node.start_by(limited(&node.command(), "-d", megabytes));
        }
        groups.wait_until_ready();
        groups.wait_until_owned(ALL, 1);
        groups
    }

    /// Starts all nodes that are not running.
    pub fn start_all(&mut self) {
        self.first.start_all();
        self.second.start_all();
    }

    /// Waits until each node serves commands and hears the leaders of both groups. It leaves the
    /// key `ready`.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        // A write needs the group that owns its key, so all nodes must know both groups first.
        for node in self.nodes() {
            eventually(&format!("{} hears both groups", node.port), SOON, || {
                let mut client = Resp::connect_as(node.port, node.password.as_deref()).ok()?;
                let serving = rows(&mut client).into_iter().filter(|row| row.state == "serving");
                (serving.count() >= 2).then_some(())
            });
        }
        self.first.wait_until_ready();
        self.second.wait_until_ready();
    }

    /// The nodes of group 1, then those of group 2.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.first.nodes.iter().chain(&self.second.nodes)
    }

    /// The node of a group with the lowest rank. It leads only a group of one.
    pub fn node(&self, group: u32) -> &Node {
        &[&self.first, &self.second][group as usize - 1].nodes[0]
    }

    /// Orders a move, with further words such as `RATE`, and does not wait for its end.
    #[track_caller]
    pub fn order(&self, slots: RangeInclusive<u16>, to: u32, options: &[&str]) {
        let (slots, to) = (format!("{}-{}", slots.start(), slots.end()), to.to_string());
        let words = [&["SLOTS", "MOVE", &slots, &to], options].concat();
        assert_eq!(self.node(1).resp().call(&words).unwrap(), *"OK", "{words:?}");
    }

    /// Moves slots, and waits for the end.
    #[track_caller]
    pub fn move_slots(&self, slots: RangeInclusive<u16>, to: u32) {
        self.order(slots.clone(), to, &[]);
        self.wait_until_owned(slots, to);
    }

    /// Waits until each running node says that `group` owns the slots and that nothing moves.
    #[track_caller]
    pub fn wait_until_owned(&self, slots: RangeInclusive<u16>, group: u32) {
        let connect = |node: &Node| Resp::connect_as(node.port, node.password.as_deref()).ok();
        for mut client in self.nodes().filter_map(connect) {
            eventually(&format!("group {group} owns {slots:?}"), SOON, || {
                let rows = rows(&mut client);
                let is_owned = rows.iter().any(|row| row.group == group && row.owns(&slots));
                (is_owned && rows.iter().all(|row| row.moving.is_empty())).then_some(())
            });
        }
    }

    /// A group as one of its own nodes describes it.
    #[track_caller]
    pub fn row(&self, group: u32) -> Row {
        let rows = rows(&mut self.node(group).resp());
        rows.into_iter().find(|row| row.group == group).expect("a node lists its own group")
    }

    /// A key that begins with `name` and that `group` owns now.
    #[track_caller]
    pub fn key_of(&self, group: u32, name: &str) -> String {
        key_in(self.row(group).slots.first().expect("the group owns slots").clone(), name)
    }
}

/// A further group for `cluster`, not yet started. Its first node serves clients with threads, so
/// that two groups of one node have both front ends.
pub fn extension_of(cluster: &Cluster, size: usize, flags: &[&str]) -> Cluster {
    let extend = format!("--extend={}", cluster.addresses()[0]);
    let mut group = Cluster::new(size, &[flags, &[&extend]].concat());
    for flag in group.nodes[0].flags.iter_mut().filter(|flag| *flag == "--io=poll") {
        *flag = "--io=threads".into();
    }
    group
}

/// A key that begins with `name` and lies in one of the slots.
pub fn key_in(slots: RangeInclusive<u16>, name: &str) -> String {
    let mut keys = (0..).map(|number| format!("{name}:{number}"));
    keys.find(|key| slots.contains(&slot_number(key.as_bytes()))).unwrap()
}

/// One group in the reply to SLOTS LIST.
#[derive(Clone, Debug)]
pub struct Row {
    /// Number of the group.
    pub group: u32,
    /// `serving`, or the reason why it does not serve.
    pub state: String,
    /// Slots that it owns.
    pub slots: Vec<RangeInclusive<u16>>,
    /// Number of its keys.
    pub keys: u64,
    /// Slots that it has yet to give away.
    pub moving: Vec<RangeInclusive<u16>>,
    /// The reason why its move waits, or has ended early.
    pub note: String,
}

impl Row {
    /// True if the group owns all of these slots.
    pub fn owns(&self, slots: &RangeInclusive<u16>) -> bool {
        self.slots.iter().any(|own| own.contains(slots.start()) && own.contains(slots.end()))
    }

    fn parse(row: &Reply) -> Row {
        let field = |name: &str| {
            let pair = row.items().chunks(2).find(|pair| pair[0] == *name);
            &pair.unwrap_or_else(|| panic!("no {name} in {row:?}"))[1]
        };
        let range = |text: String| {
            let (first, last) = text.split_once('-').unwrap_or((&text, &text));
            first.parse().unwrap()..=last.parse().unwrap()
        };
        let ranges = |name| field(name).items().iter().map(Reply::text).map(range).collect();
        Row {
            group: field("group").number().unwrap() as u32,
            state: field("state").text(),
            slots: ranges("slots"),
            keys: field("keys").number().unwrap(),
            moving: ranges("moving"),
            note: field("note").text(),
        }
    }
}

/// The groups that the client's node knows; none while it gives no list.
pub fn rows(client: &mut Resp) -> Vec<Row> {
    match client.call(&["SLOTS", "LIST"]) {
        Ok(Reply::Array(rows)) => rows.iter().map(Row::parse).collect(),
        _ => Vec::new(),
    }
}
