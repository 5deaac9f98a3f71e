//! What a node or a Redis server reports in INFO.

use std::collections::BTreeMap;

use nodesync_base::types::GroupId;
use nodesync_base::types::groups::SlotSet;
use nodesync_client::{Connection, Error, Reply};

/// The fields of INFO.
#[derive(Debug, Default)]
pub struct Info(BTreeMap<String, String>);

/// A group of a cluster, as one node knows it.
#[derive(Debug)]
pub struct ListedGroup {
    pub number: GroupId,
    /// True if the node that reports is one of its members.
    pub is_own: bool,
    pub slots: SlotSet,
    /// The addresses of its members.
    pub addresses: Vec<String>,
}

impl Info {
    /// Asks for the default sections. `None` from a proxy, or for a user without the right.
    pub fn ask(server: &mut Connection) -> Result<Option<Info>, Error> {
        server.call(&["INFO"]).map(|reply| Info::of(&reply))
    }

    /// The fields in a reply to INFO; `None` for an error.
    pub fn of(reply: &Reply) -> Option<Info> {
        let Reply::Bulk(text) = reply else { return None };
        let text = String::from_utf8_lossy(text);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Some(Info(fields.map(|(name, value)| (name.into(), value.into())).collect()))
    }

    /// The value of a field.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The fields whose names are this prefix and a number, such as `db0`.
    pub fn numbered<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (u32, &'a str)> {
        self.0.iter().filter_map(move |(name, value)| {
            Some((name.strip_prefix(prefix)?.parse().ok()?, value.as_str()))
        })
    }

    /// True if any database has a key.
    pub fn has_keys(&self) -> bool {
        self.numbered("db").next().is_some()
    }

    /// The groups of a cluster that has several, and otherwise none.
    pub fn groups(&self) -> Vec<ListedGroup> {
        let own = self.field("group_id").and_then(|number| number.parse().ok());
        let group = |(number, line): (u32, &str)| {
            let list = |name| part(line, name).unwrap_or_default().split(' ');
            let mut slots = SlotSet::default();
            list("slots").flat_map(str::parse).for_each(|range| slots.set(range, true));
            let members = list("members").filter_map(|member| member.split_once('@'));
            let addresses = members.map(|(_, address)| address.to_owned()).collect();
            ListedGroup { number: GroupId(number), is_own: own == Some(number), slots, addresses }
        };
        let groups: Vec<ListedGroup> = self.numbered("group").map(group).collect();
        if groups.len() > 1 { groups } else { Vec::new() }
    }
}

/// The value of a name in a field such as `ip=10.0.0.9,port=6379`.
pub fn part<'f>(field: &'f str, name: &str) -> Option<&'f str> {
    field.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}
