//! The state of a Redis that replication does not bring: `nodesync migrate` copies its users and
//! the definitions of its indexes, and names the rest.
//!
//! | file | content |
//! |---|---|
//! | `command_table` | the commands of a server, with their ACL categories |
//! | `rules` | the ACL rules that give a user of the source the same commands in the cluster |
//!
//! Nothing in the cluster is replaced, so each step can be repeated. A question that a server
//! refuses gives a line of its own: an empty list always means that all was checked.

mod command_table;
mod rules;

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::types::{Users, counted};
use nodesync_client::{Connection, Reply};
use nodesync_protocol::psync::Command;

use self::command_table::CommandTable;
use super::Failure;
use super::indexes::{self, UNSEEN};
use super::info::Info;
use super::reply::{bytes, items, strings, word};

const SOURCE: &str = "the source";
const TARGET: &str = "the cluster";

/// Replicas, Sentinels and this tool send these commands, so their calls prove no need.
const IGNORED_COMMANDS: [&str; 6] =
    ["psync", "replconf", "failover", "config|rewrite", "ft.config", "ft.syndump"];

/// The prefixes of the commands on filters and sketches, whose RDB forms NodeSync cannot load.
const SKETCH_PREFIXES: [&str; 5] = ["bf.", "cf.", "cms.", "topk.", "tdigest."];

/// The settings on which applications depend: the command that shows each, and Redis's default.
const SETTINGS: [(&str, &str, &str); 7] = [
    ("CONFIG", "databases", "16"),
    ("CONFIG", "maxmemory", "0"),
    ("CONFIG", "maxmemory-policy", "noeviction"),
    ("CONFIG", "notify-keyspace-events", ""),
    ("CONFIG", "timeout", "0"),
    ("CONFIG", "search-default-dialect", "1"),
    ("FT.CONFIG", "DEFAULT_DIALECT", "1"),
];

/// The rules of `default` in a Redis that has no password.
const OPEN_RULES: &[u8] = b"on nopass ~* &* +@all";

/// Connections to both sides of a migration, in database 0. Each method returns lines to print.
pub struct Carry<'a> {
    pub source: &'a mut Connection,
    pub target: &'a mut Connection,
}

/// The rules of each user, by its name.
type UserRules = BTreeMap<Vec<u8>, Vec<u8>>;

/// A user or an index that the cluster does not have as the source has it.
struct Missing {
    description: String,
    /// The command that creates it, or the reason why it is not copied.
    creation: Result<Vec<Vec<u8>>, &'static str>,
    is_default_user: bool,
}

impl Missing {
    fn new(kind: &str, name: &[u8], command: Vec<Vec<u8>>, is_taken: bool) -> Missing {
        let creation = if is_taken {
            Err("the cluster has a different one of that name")
        } else {
            Ok(command)
        };
        let description = format!("the {kind} {}", name.escape_ascii());
        Missing { description, creation, is_default_user: false }
    }

    fn unlisted(kinds: &str, why: &'static str) -> Vec<Missing> {
        let description = format!("any {kinds}");
        vec![Missing { description, creation: Err(why), is_default_user: false }]
    }

    fn into_line(self) -> String {
        match self.creation {
            Ok(_) => self.description,
            Err(why) => format!("{}: {why}", self.description),
        }
    }
}

impl Carry<'_> {
    /// Warns of the commands that the source has executed and the cluster lacks.
    pub fn unknown_commands(&mut self) -> Result<Vec<String>, Failure> {
        let statistics = self.ask_source(&["INFO", "commandstats"])?;
        let [theirs, ours] = self.command_tables()?;
        let (Reply::Bulk(statistics), Some(ours)) = (statistics, ours) else {
            let why = "INFO or COMMAND is refused";
            return Ok(vec![format!("the commands that the source uses are not checked: {why}")]);
        };
        let (mut warnings, mut has_sketches) = (BTreeSet::new(), false);
        for (name, calls) in String::from_utf8_lossy(&statistics).lines().filter_map(calls_in) {
            // A former replica has counted the names of the replication stream.
            let command = Command::new(0, vec![name.clone().into_bytes()]);
            let public_name = String::from_utf8_lossy(&command.words[0]).to_lowercase();
            has_sketches |= SKETCH_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            if ours.find(&public_name).is_some() || IGNORED_COMMANDS.contains(&name.as_str()) {
                continue;
            }
            let entry = theirs.as_ref().and_then(|table| table.find(&name));
            let is_write = entry.is_some_and(|entry| entry.is_write);
            warnings.insert(format!(
                "NodeSync lacks {}, which the source has executed {}{}",
                name.to_uppercase().replace('|', " "),
                counted(calls, "time", "times"),
                if is_write { ": this write can stop the link" } else { "" }
            ));
        }
        if has_sketches {
            warnings.insert("the source uses filters or sketches: each one stops the copy".into());
        }
        Ok(warnings.into_iter().collect())
    }

    /// Creates the source's indexes. Returns those that are not copied, with the reason.
    pub fn copy_indexes(&mut self) -> Result<Vec<String>, Failure> {
        let missing = self.missing_indexes()?;
        self.create(missing)
    }

    /// Creates the source's users. Returns those that are not copied, with the reason.
    pub fn copy_users(&mut self) -> Result<Vec<String>, Failure> {
        let mut missing = self.missing_users()?;
        // A copy of `default` could open the cluster to everyone, or lock out this tool and joining
        // nodes. `left_behind` names it.
        missing.retain(|user| !user.is_default_user);
        self.create(missing)
    }

    /// Warns of the users that only the cluster has. Each may be a copy of a user that the source
    /// has deleted since, or the cluster's own, so the operator must decide.
    pub fn surplus_users(&mut self) -> Result<Vec<String>, Failure> {
        let ours = users_in(&self.ask_target(&["ACL", "LIST"])?);
        // `left_behind` names a server that hides its users.
        let Some((ours, theirs)) = ours.zip(self.source_users()?) else { return Ok(Vec::new()) };
        let warning = |name: &Vec<u8>| {
            let name = name.escape_ascii();
            format!(
                "the cluster has the user {name}, which the source lacks: unless you need it, send \
                 the cluster `ACL DELUSER {name}`"
            )
        };
        Ok(ours.keys().filter(|name| !theirs.contains_key(*name)).map(warning).collect())
    }

    /// True if [`Carry::copy_indexes`] would create one.
    pub fn can_copy_indexes(&mut self) -> Result<bool, Failure> {
        Ok(self.missing_indexes()?.iter().any(|index| index.creation.is_ok()))
    }

    /// True if [`Carry::copy_users`] would create one.
    pub fn can_copy_users(&mut self) -> Result<bool, Failure> {
        Ok(self.missing_users()?.iter().any(|user| user.creation.is_ok() && !user.is_default_user))
    }

    /// Names all that the source has beside keys and functions, and the cluster lacks.
    pub fn left_behind(&mut self) -> Result<Vec<String>, Failure> {
        let missing = self.missing_users()?.into_iter().chain(self.missing_indexes()?);
        let mut lines: Vec<String> = missing.map(Missing::into_line).collect();
        // Each group of synonyms is missing by itself.
        lines.dedup();
        let listed = indexes::read(SOURCE, self.source)?.unwrap_or_default();
        lines.extend(listed.lowered);
        if !listed.indexes.is_empty() {
            lines.push(format!("any {UNSEEN}: FT.INFO does not show them"));
        }
        if self.source_info()?.field("number_of_cached_scripts").is_some_and(|count| count != "0") {
            lines.push("the cached scripts: clients must load them again after NOSCRIPT".into());
        }
        lines.extend(self.other_settings()?);
        Ok(lines)
    }

    fn create(&mut self, missing: Vec<Missing>) -> Result<Vec<String>, Failure> {
        let (mut lines, mut reported) = (Vec::new(), String::new());
        for item in missing {
            let Ok(command) = &item.creation else {
                lines.push(item.into_line());
                continue;
            };
            let reply = self.target.call(command).map_err(Failure::connection(TARGET))?;
            match reply.error() {
                Some(error) => lines.push(format!("{}: {error}", item.description)),
                // Each group of synonyms has the same description.
                None if item.description == reported => {}
                None => {
                    eprintln!("copied: {}", item.description);
                    reported = item.description;
                }
            }
        }
        lines.dedup();
        Ok(lines)
    }

    fn missing_indexes(&mut self) -> Result<Vec<Missing>, Failure> {
        let Some(theirs) = indexes::read(SOURCE, self.source)? else {
            return Ok(Missing::unlisted("indexes", "the source refuses FT._LIST or FT.INFO"));
        };
        let Some(ours) = indexes::read(TARGET, self.target)? else {
            return Ok(Missing::unlisted("indexes", "the cluster refuses FT._LIST or FT.INFO"));
        };
        let mut their_synonyms = indexes::synonyms(SOURCE, self.source, &theirs.indexes)?;
        let mut our_synonyms = indexes::synonyms(TARGET, self.target, &ours.indexes)?;
        let mut missing = Vec::new();
        for (name, mut words) in theirs.indexes {
            let is_taken = ours.indexes.get(&name).is_some_and(|own| *own != words);
            if ours.indexes.get(&name) != Some(&words) {
                words.insert(0, b"FT.CREATE".to_vec());
                missing.push(Missing::new("index", &name, words, is_taken));
            }
            let own = our_synonyms.remove(&name).unwrap_or_default();
            for command in their_synonyms.remove(&name).unwrap_or_default() {
                // The cluster's group may have further terms. Both lists are in ascending order.
                let group =
                    own.binary_search_by(|it| it[2].cmp(&command[2])).map(|at| &own[at][3..]);
                let has = |term| group.is_ok_and(|terms| terms.binary_search(term).is_ok());
                if !command[3..].iter().all(has) {
                    missing.push(Missing::new("synonyms of the index", &name, command, is_taken));
                }
            }
        }
        Ok(missing)
    }

    fn missing_users(&mut self) -> Result<Vec<Missing>, Failure> {
        let [their_table, our_table] = self.command_tables()?;
        let info = self.source_info()?;
        let version = info.field("redis_version").unwrap_or_default();
        // Users came with Redis 6.
        if matches!(version.as_bytes(), [b'1'..=b'5', b'.', ..]) {
            return Ok(Vec::new());
        }
        let Some((theirs, their_table)) = self.source_users()?.zip(their_table) else {
            return Ok(Missing::unlisted("users", "the source refuses ACL LIST or COMMAND"));
        };
        let ours = users_in(&self.ask_target(&["ACL", "LIST"])?);
        let Some((ours, our_table)) = ours.zip(our_table) else {
            return Ok(Missing::unlisted("users", "the cluster refuses ACL LIST or COMMAND"));
        };
        let mut missing = Vec::new();
        for (name, listed) in theirs {
            let mut rules = rules::translate(&listed, &their_table, &our_table);
            // Redis 6.0 has no rules for channels, and allows all of them.
            if version.starts_with("6.0.") {
                rules.push(b"allchannels".to_vec());
            }
            let is_default_user = name == Users::DEFAULT.as_bytes();
            let is_there = ours.get(&name).is_some_and(|own| rules::are_equal(&rules, own));
            if is_there || is_default_user && rules::are_equal(&rules, OPEN_RULES) {
                continue;
            }
            let head = vec!["ACL".into(), "SETUSER".into(), name.clone(), "reset".into()];
            let mut user =
                Missing::new("user", &name, [head, rules].concat(), ours.contains_key(&name));
            if is_default_user {
                user.creation = Err("set its password and rules by --requirepass or ACL SETUSER");
            }
            missing.push(Missing { is_default_user, ..user });
        }
        Ok(missing)
    }

    /// The users of the source; `None` if it does not list them.
    fn source_users(&mut self) -> Result<Option<UserRules>, Failure> {
        Ok(users_in(&self.ask_source(&["ACL", "LIST"])?))
    }

    /// The settings that the source's operator has changed, and that differ in the cluster.
    fn other_settings(&mut self) -> Result<Vec<String>, Failure> {
        let mut lines = Vec::new();
        for (command, name, default) in SETTINGS {
            let reply = self.ask_source(&[command, "GET", name])?;
            // A server without search has no FT.CONFIG.
            if command == "CONFIG" && reply.error().is_some() {
                lines.push("any settings: the source refuses CONFIG GET".into());
            } else if let Some(value) = setting_in(&reply).filter(|it| it != default.as_bytes())
                && setting_in(&self.ask_target(&[command, "GET", name])?).as_ref() != Some(&value)
            {
                lines.push(format!("the setting {name} {}", value.escape_ascii()));
            }
        }
        lines.dedup();
        Ok(lines)
    }

    /// The tables of the source and of the cluster.
    fn command_tables(&mut self) -> Result<[Option<CommandTable>; 2], Failure> {
        let replies = [self.ask_source(&["COMMAND"])?, self.ask_target(&["COMMAND"])?];
        Ok(replies.each_ref().map(CommandTable::of))
    }

    fn source_info(&mut self) -> Result<Info, Failure> {
        Ok(Info::of(&self.ask_source(&["INFO"])?).unwrap_or_default())
    }

    fn ask_source(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        self.source.call(words).map_err(Failure::connection(SOURCE))
    }

    fn ask_target(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        self.target.call(words).map_err(Failure::connection(TARGET))
    }
}

/// The command and its calls in a line such as `cmdstat_get:calls=7,usec=9`, unless it has none.
fn calls_in(line: &str) -> Option<(String, u64)> {
    let (name, figures) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
    let calls: u64 = figures.split(',').next()?.parse().ok()?;
    (calls > 0).then(|| (name.to_lowercase(), calls))
}

/// The users in a reply to ACL LIST; `None` for an error.
fn users_in(reply: &Reply) -> Option<UserRules> {
    let Reply::Array(lines) = reply else { return None };
    let user = |line: &[u8]| {
        let mut parts = line.strip_prefix(b"user ")?.splitn(2, |byte| *byte == b' ');
        Some((parts.next()?.to_vec(), parts.next()?.to_vec()))
    };
    strings(lines).map(user).collect()
}

/// The value in a reply to CONFIG GET. FT.CONFIG GET wraps name and value in another array.
fn setting_in(reply: &Reply) -> Option<Vec<u8>> {
    match items(reply) {
        [pair] => items(pair).get(1).map(word),
        pair => bytes(pair.get(1)).map(Vec::from),
    }
}
