//! `--audit-log` records logins, denials and administrative commands as lines of JSON. A flood of
//! events must neither fill the memory nor hide the important ones, so their rate is limited.
//!
//! Each kind of event has two quotas per period: one for failures, one for all other results. So
//! neither failed logins nor refused flushes can displace a successful flush. Events beyond a quota
//! are only counted. Only the thread that writes the file renews the quotas, so they also bound the
//! memory while the disk hangs.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{NodeId, UnixTime};
use nodesync_commands::table::Reply;
use parking_lot::Mutex;
use serde_json::Value;

/// The most lines per period for the failed events of one kind.
const FAILURES_MAX: usize = 100;

/// The most lines per period for the other events of one kind.
const CHANGES_MAX: usize = 1000;

/// The most sources (user, host and result) whose suppressed events are counted separately.
const SOURCES_MAX: usize = 32;

/// From this many events of one script on, a repeated command and result is only counted.
const SCRIPT_EVENTS_MAX: usize = 32;

/// The kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditKind {
    /// A failed login.
    Login,
    /// A command whose user lacks a right.
    Denied,
    /// A flush.
    Flush,
    /// A change of settings.
    Settings,
    /// A change of users.
    Users,
    /// A change of members or groups.
    Members,
    /// A change of indexes.
    Indexes,
}

impl AuditKind {
    fn as_str(self) -> &'static str {
        ["login", "denied", "flush", "settings", "users", "members", "indexes"][self as usize]
    }
}

/// A connection whose events are recorded.
#[derive(Debug)]
pub struct AuditedClient {
    /// The log that receives the client's events.
    pub log: Arc<AuditLog>,
    /// The client's address, as in CLIENT LIST. Empty if it is not known.
    pub address: String,
}

/// An event that is not recorded yet.
#[derive(Debug)]
pub struct AuditEvent {
    /// The connection that has caused the event.
    pub client: Arc<AuditedClient>,
    /// The client's name; may be empty.
    pub client_name: String,
    /// The ACL user's name. Empty if it is not known.
    pub user: String,
    /// The time of the request.
    pub at: UnixTime,
    /// The kind of the event.
    pub kind: AuditKind,
    /// As in ACL LOG; `tls` or `peer` for a handshake; `start` for an event of the node itself.
    pub context: &'static str,
    /// The name of the command, such as `config|set`.
    pub command: &'static str,
    /// The arguments without secrets, or the object of a denial.
    pub args: Vec<String>,
    /// `OK`, or the code of an error. The error's text is left out, because it might quote a
    /// secret.
    pub result: Cow<'static, str>,
    /// The number of events that this one stands for.
    pub count: u64,
}

impl AuditEvent {
    /// The result of a command that is done.
    pub const OK: &str = "OK";

    /// The result of a command that may or may not be done.
    pub const UNKNOWN: &str = "UNKNOWN";

    /// An event that has no user, no command and no result yet.
    pub fn new(
        client: Arc<AuditedClient>,
        at: UnixTime,
        kind: AuditKind,
        context: &'static str,
    ) -> AuditEvent {
        AuditEvent {
            client,
            client_name: String::new(),
            user: String::new(),
            at,
            kind,
            context,
            command: "",
            args: Vec::new(),
            result: AuditEvent::UNKNOWN.into(),
            count: 1,
        }
    }

    /// Sets the result from the reply to the event's command, or to its failed EXEC.
    pub fn answered(self, reply: &Reply) -> AuditEvent {
        let plain = if matches!(reply, Reply::NullArray) { "EXECABORT" } else { AuditEvent::OK };
        AuditEvent { result: reply.error_code().unwrap_or(plain.into()), ..self }
    }

    /// Adds the event to those of a script. A script may loop, so repeated events are merged.
    pub fn gather(self, events: &mut Vec<AuditEvent>) {
        let is_like =
            |event: &AuditEvent| event.command == self.command && event.result == self.result;
        match events.iter().rposition(is_like).filter(|_| events.len() >= SCRIPT_EVENTS_MAX) {
            Some(at) => events[at].count += 1,
            None => events.push(self),
        }
    }

    /// The approximate memory of the event.
    pub fn own_bytes(&self) -> usize {
        let texts = self.args.iter().chain([&self.user, &self.client_name]);
        size_of::<Self>() + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }

    /// Records the event of a script whose effects may be lost.
    pub fn record_as_unknown(mut self) {
        if self.result == AuditEvent::OK {
            self.result = AuditEvent::UNKNOWN.into();
        }
        self.record();
    }

    /// Adds the event to the audit log, or counts it if its quota is used up. Never waits for the
    /// disk.
    pub fn record(self) {
        let AuditedClient { log, address } = &*self.client;
        let has_failed = ![AuditEvent::OK, AuditEvent::UNKNOWN].contains(&&*self.result);
        let mut state = log.state.lock();
        let quota = state.quotas.entry((self.kind, has_failed)).or_default();
        if quota.used >= if has_failed { FAILURES_MAX } else { CHANGES_MAX } {
            return quota.suppress(&self);
        }
        quota.used += 1;
        let fields = [
            ("user", or_null(&self.user)),
            ("address", or_null(address)),
            ("client", or_null(&self.client_name)),
            ("context", self.context.into()),
            ("command", or_null(self.command)),
            ("args", self.args.into()),
            ("result", self.result.into()),
            ("count", self.count.into()),
        ];
        state.lines.push_str(&log.line(self.at, self.kind, &fields));
    }
}

/// The audit log's quotas, and the lines that are not yet written to its file.
#[derive(Debug)]
pub struct AuditLog {
    node: NodeId,
    state: Mutex<LogState>,
}

#[derive(Debug, Default)]
struct LogState {
    lines: String,
    /// The quotas by kind of event, and by whether the events have failed.
    quotas: BTreeMap<(AuditKind, bool), Quota>,
}

#[derive(Debug, Default)]
struct Quota {
    used: usize,
    /// The number of events beyond the quota, by user, host and result.
    suppressed: BTreeMap<[String; 3], u64>,
}

impl Quota {
    fn suppress(&mut self, event: &AuditEvent) {
        // Drop the port: each connection of a flood has a different one.
        let host = event.client.address.rsplit_once(':').map_or("", |(host, _)| host);
        let mut source = [&*event.user, host, &*event.result].map(String::from);
        if self.suppressed.len() >= SOURCES_MAX && !self.suppressed.contains_key(&source) {
            source = ["", "", &*event.result].map(String::from);
        }
        *self.suppressed.entry(source).or_default() += event.count;
    }
}

impl AuditLog {
    /// The empty log of a node.
    pub fn new(node: NodeId) -> AuditLog {
        AuditLog { node, state: Mutex::default() }
    }

    /// Takes the waiting lines.
    pub fn take_lines(&self) -> String {
        mem::take(&mut self.state.lock().lines)
    }

    /// Adds lines with the numbers of suppressed events, and renews the quotas.
    pub fn end_period(&self, now: UnixTime) {
        let mut state = self.state.lock();
        for ((kind, _), quota) in mem::take(&mut state.quotas) {
            for ([user, host, result], count) in quota.suppressed {
                let fields = [
                    ("user", or_null(&user)),
                    ("address", or_null(&host)),
                    ("result", result.into()),
                    ("count", count.into()),
                    ("suppressed", true.into()),
                ];
                state.lines.push_str(&self.line(now, kind, &fields));
            }
        }
    }

    fn line(&self, at: UnixTime, kind: AuditKind, fields: &[(&str, Value)]) -> String {
        let (time, node, kind) = (at.rfc3339(), self.node, kind.as_str());
        let mut line = format!(r#"{{"time":"{time}","node":{node},"event":"{kind}""#);
        for (name, value) in fields {
            // Writing into a string cannot fail.
            let _ = write!(line, r#","{name}":"#);
            // Escape all but printable ASCII. JSON allows characters that control a terminal,
            // reverse the text direction or begin a line.
            for unit in value.to_string().encode_utf16() {
                match u8::try_from(unit) {
                    Ok(byte @ b' '..=b'~') => line.push(byte.into()),
                    _ => _ = write!(line, "\\u{unit:04x}"),
                }
            }
        }
        line + "}\n"
    }
}

fn or_null(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}
