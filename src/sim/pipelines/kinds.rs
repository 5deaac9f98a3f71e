//! The kinds of requests: their commands, and the meaning of their replies.

use nodesync_base::rng::Rng;

/// Reads a list and writes all of it back, so a lost update shows.
const REWRITE: &str = "local list = (redis.call('GET', KEYS[1]) or '') .. ARGV[1] \
    redis.call('SET', KEYS[1], list) return list";
const READ_AND_APPEND: &str =
    "return {redis.call('GET', KEYS[2]), redis.call('APPEND', KEYS[1], ARGV[1])}";
const APPEND_UNDECLARED: &str = "return redis.call('APPEND', ARGV[1], ARGV[2])";
const APPEND_AND_PUBLISH: &str = "local len = redis.call('APPEND', KEYS[1], ARGV[1]) \
    redis.pcall('PUBLISH', ARGV[2], ARGV[1]) return len";
const READ: &str = "return redis.call('GET', KEYS[1])";
const READ_AND_FAIL: &str =
    "return redis.error_reply('SEEN list=' .. (redis.call('GET', KEYS[1]) or ''))";

/// The error of [`Kind::ScriptError`], before the list that it has read.
pub const SEEN: &str = "SEEN list=";

/// A kind of request. It uses none, the first or both of the two keys that its request has drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Append,
    /// An eventual update. It goes through the log too, but in a run of its own.
    EventualAppend,
    Get,
    ScriptRewrite,
    /// A script reads the second key, and appends to the first.
    ScriptOfTwoKeys,
    /// A script appends to a key that it has not declared.
    ScriptUndeclared,
    ScriptPublish,
    ScriptRead,
    /// A script replies with an error that shows its read.
    ScriptError,
    /// EVALSHA of a script that no node has.
    ScriptMissing,
    /// A transaction appends to both keys.
    Multi,
    MultiRead,
    MultiScript,
    MultiPublish,
    /// A transaction ends with a SELECT. The next request selects the database of the keys again.
    MultiSelect,
    MultiScriptSelect,
    /// Sets a new key in the database that such a transaction has left. Then it deletes that key in
    /// the database of that SELECT, and in that of the other keys.
    Probe,
    /// With NOLOOP, each run with a write has an entry of its own.
    TrackingOn,
    TrackingOff,
    /// Tracking changes to a prefix that no key has, and ends.
    TrackingChange,
    Watch,
    Unwatch,
    Publish,
    Ping,
    Select,
    /// From here on, `Get` and `ScriptRead` are eventual reads.
    ReadOnly,
    /// A command that lacks its arguments.
    Malformed,
}

/// The access to a key that one value of a reply reports: by the list, or by its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The request has read its first (0) or second (1) key.
    Read(usize),
    /// The request has appended its mark to that key.
    Append(usize),
}

/// The variable words of a request.
#[derive(Clone, Copy, Debug)]
pub struct Arguments<'a> {
    pub keys: [&'a str; 2],
    /// The text that names the request in lists and in messages.
    pub mark: &'a str,
    /// The key of a probe. A restore may bring back one that an earlier workload has set.
    pub probe: &'a str,
    pub channel: &'a str,
    pub database: &'a str,
    /// The database that a transaction selects.
    pub selected: &'a str,
}

impl Kind {
    /// Draws a kind. A connection without scripts reaches the log by another path.
    pub fn draw(rng: &mut Rng, has_scripts: bool) -> Kind {
        match rng.below(if has_scripts { 40 } else { 24 }) {
            0..6 => Kind::Append,
            6 => Kind::EventualAppend,
            7..12 => Kind::Get,
            12 => Kind::Multi,
            13 => [Kind::Multi, Kind::MultiSelect][rng.below(2) as usize],
            14 => Kind::MultiRead,
            15 => Kind::MultiPublish,
            16..19 => Kind::Watch,
            19..22 => Kind::Publish,
            22 => match rng.below(6) {
                0 => Kind::TrackingOn,
                1 => Kind::TrackingOff,
                2..4 => Kind::TrackingChange,
                _ => Kind::Ping,
            },
            23 => [Kind::Unwatch, Kind::Select, Kind::Malformed][rng.below(3) as usize],
            24..29 => Kind::ScriptRewrite,
            29..32 => Kind::ScriptOfTwoKeys,
            32 => Kind::ScriptUndeclared,
            33 => Kind::ScriptPublish,
            34..37 => Kind::ScriptRead,
            37 => Kind::ScriptError,
            38 => Kind::ScriptMissing,
            _ => Kind::MultiScript,
        }
    }

    /// True if its last command is EXEC.
    pub fn is_transaction(self) -> bool {
        matches!(
            self,
            Kind::Multi
                | Kind::MultiRead
                | Kind::MultiScript
                | Kind::MultiPublish
                | Kind::MultiSelect
                | Kind::MultiScriptSelect
        )
    }

    /// True for a transaction that changes the database.
    pub fn selects(self) -> bool {
        matches!(self, Kind::MultiSelect | Kind::MultiScriptSelect)
    }

    /// The words of its commands.
    pub fn commands(self, arguments: Arguments<'_>) -> Vec<Vec<&str>> {
        let Arguments { keys: [key, other], mark, probe, channel, database, selected } = arguments;
        let (append, publish) = (vec!["APPEND", key, mark], vec!["PUBLISH", channel, mark]);
        let rewrite = vec!["EVAL", REWRITE, "1", key, mark];
        let multi = |first, second| vec![vec!["MULTI"], first, second, vec!["EXEC"]];
        let command = match self {
            Kind::Multi => return multi(append, vec!["APPEND", other, mark]),
            Kind::MultiRead => return multi(vec!["GET", key], vec!["STRLEN", other]),
            Kind::MultiScript => return multi(vec!["GET", other], rewrite),
            Kind::MultiPublish => return multi(append, publish),
            Kind::MultiSelect => return multi(append, vec!["SELECT", selected]),
            Kind::MultiScriptSelect => return multi(rewrite, vec!["SELECT", selected]),
            Kind::Probe => {
                let (set, delete) = (vec!["SET", probe, "1"], || vec!["DEL", probe]);
                return vec![
                    set,
                    vec!["SELECT", selected],
                    delete(),
                    vec!["SELECT", database],
                    delete(),
                ];
            }
            Kind::TrackingOn => vec!["CLIENT", "TRACKING", "ON", "NOLOOP"],
            Kind::TrackingOff => vec!["CLIENT", "TRACKING", "OFF"],
            Kind::TrackingChange => {
                let off = || vec!["CLIENT", "TRACKING", "OFF"];
                return vec![
                    off(),
                    vec!["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", mark],
                    off(),
                ];
            }
            Kind::Append => append,
            Kind::EventualAppend => [vec!["WITH", "eventual"], append].concat(),
            Kind::Get => vec!["GET", key],
            Kind::ScriptRewrite => rewrite,
            Kind::ScriptOfTwoKeys => vec!["EVAL", READ_AND_APPEND, "2", key, other, mark],
            Kind::ScriptUndeclared => vec!["EVAL", APPEND_UNDECLARED, "0", key, mark],
            Kind::ScriptPublish => vec!["EVAL", APPEND_AND_PUBLISH, "1", key, mark, channel],
            Kind::ScriptRead => vec!["EVAL_RO", READ, "1", key],
            Kind::ScriptError => vec!["EVAL", READ_AND_FAIL, "1", key],
            Kind::ScriptMissing => vec!["EVALSHA", "0123456789012345678901234567890123456789", "0"],
            Kind::Watch => vec!["WATCH", key],
            Kind::Unwatch => vec!["UNWATCH"],
            Kind::Publish => publish,
            Kind::Ping => vec!["PING", mark],
            Kind::Select => vec!["SELECT", database],
            Kind::ReadOnly => vec!["READONLY"],
            Kind::Malformed => vec!["GET"],
        };
        vec![command]
    }

    /// The accesses that the values of its last reply report, in their order.
    pub fn accesses(self) -> &'static [Access] {
        use Kind::*;
        match self {
            Append | EventualAppend | ScriptRewrite | ScriptUndeclared | ScriptPublish
            | MultiPublish | MultiSelect | MultiScriptSelect => &[Access::Append(0)],
            Get | ScriptRead | ScriptError => &[Access::Read(0)],
            ScriptOfTwoKeys | MultiScript => &[Access::Read(1), Access::Append(0)],
            Multi => &[Access::Append(0), Access::Append(1)],
            MultiRead => &[Access::Read(0), Access::Read(1)],
            ScriptMissing | Watch | Unwatch | Publish | Ping | Select | Malformed => &[],
            TrackingOn | TrackingOff | TrackingChange | ReadOnly | Probe => &[],
        }
    }

    /// The number of keys that it appends to. The first key is always among them.
    pub fn appends(self) -> usize {
        self.accesses().iter().filter(|access| matches!(access, Access::Append(_))).count()
    }
}
