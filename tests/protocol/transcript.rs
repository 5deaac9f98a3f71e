//! The expected output of a script in `scripts/session`: each request, then its reply.
//!
//! ```text
//! > SET a 1                       a request
//! < +OK                           its reply, with a blank in place of each CRLF
//! >> MGET a b                     a request that was sent together with the one before it
//! < *2 $1 1 $-1
//!     log: write(a) · read(a b)   what the connection has done for all of these, in order
//! ```
//!
//! An indented line that begins with a route is one run of commands:
//!
//! | route | the run |
//! |---|---|
//! | `log` | is one entry of the log |
//! | `eventual log` | is one entry, after the node's undrained eventual writes to its keys |
//! | `read index` | reads after a ReadIndex; the line lists no refused read, and none of a script |
//! | `applied` | reads the applied state: the rest of such a run, or the keys of a blocking pop |
//! | `local` | reads the node's own state |
//! | `stamp` | is eventual blind writes |
//!
//! A command appears as `read` or `write` with the keys that it names: `1/k` is `k` in database 1.
//! A `transaction` and the `effects` of scripts have the keys that they watch, then their commands.
//! `@7` is the feature level that a command needs, unless that is the first one.
//!
//! A line lists only the reads that pass through the node. KEYS, SCAN, a blocking XREAD and the
//! slow reads of reader threads use the store directly.
//!
//! Nothing here prints a `Debug` form, so a rename in the source changes no transcript.

use std::fmt::Display;

use nodesync::commands::{Command, Exec, Scripted};
use nodesync::protocol::{
    ClientCondition, ClientFilter, ClientKind, MoveNotice, NodeRequest, Profile, Protocol,
    SubscriptionChange, Tracking, TrackingMode, UnblockMode,
};
use nodesync::service::ChangeSource;
use nodesync::types::{Database, Key, Level, TopicKind, Write};

use super::driven::{Action, Route, readable};

/// The longest request and the longest reply that appear whole, in characters.
const REQUEST_LEN_MAX: usize = 200;
const REPLY_LEN_MAX: usize = 1000;

/// The transcript of requests that were sent together.
pub fn exchange(requests: &[String], replies: &[String], log: &[Action]) -> String {
    // SUBSCRIBE has several replies and CLIENT REPLY drops some: then all requests come first.
    // After the connection has closed, the last requests simply have none.
    let is_cut_off = replies.len() < requests.len() && log.contains(&Action::Close);
    let pair_up = replies.len() == requests.len() || is_cut_off;
    let mut replies = replies.iter().map(|reply| format!("< {}", cut(reply, REPLY_LEN_MAX)));
    let mut lines = Vec::new();
    for (at, request) in requests.iter().enumerate() {
        let mark = if at == 0 { ">" } else { ">>" };
        lines.push(format!("{mark} {}", cut(request, REQUEST_LEN_MAX)));
        if pair_up {
            lines.extend(replies.next());
        }
    }
    lines.extend(replies);
    lines.extend(log.iter().map(|done| format!("    {}", action(done).trim_end())));
    lines.into_iter().map(|line| line + "\n").collect()
}

fn cut(text: &str, len_max: usize) -> String {
    if text.len() <= len_max {
        return text.to_owned();
    }
    format!("{}… ({} characters)", &text[..20], text.len())
}

/// Words with blanks between them.
pub fn words(words: impl IntoIterator<Item: AsRef<[u8]>>) -> String {
    joined(words.into_iter().map(|bytes| word(bytes.as_ref())), " ")
}

/// A word, in quotes if its ends would be unclear.
fn word(bytes: &[u8]) -> String {
    let text = readable(bytes);
    if text.is_empty() || text.contains([' ', '"']) {
        format!("\"{}\"", text.replace('"', "\\\""))
    } else {
        text
    }
}

fn joined(parts: impl IntoIterator<Item: Display>, separator: &str) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(separator)
}

/// A stored name: `k`, or `1/k` in database 1.
fn key(stored: &[u8]) -> String {
    match Database::split(stored) {
        (Database::ZERO, key) => word(key),
        (database, key) => format!("{database}/{}", word(key)),
    }
}

fn action(action: &Action) -> String {
    let keys = |keys: &[Key]| joined(keys.iter().map(|stored| key(stored)), " ");
    match action {
        Action::Run(route, commands) => run(*route, &commands.concat()),
        Action::Stamp(writes) => format!("stamp: {}", joined(writes.iter().map(stamped), " · ")),
        Action::Ask(asked) => format!("ask the node: {}", request_text(asked)),
        Action::Listen(change) => listening(change),
        Action::TrackReads(read) => format!("may cache: {}", keys(read)),
        Action::TrackWrites(written) => format!("is about to write: {}", keys(written)),
        Action::EndTrackedWrites(sources) => {
            let source = |source: &ChangeSource| match source {
                ChangeSource::Entry(index) => format!("entry {index}"),
                ChangeSource::Other => "no entry".into(),
            };
            format!("written by: {}", joined(sources.iter().map(source), " · "))
        }
        Action::WaitForEver => "wait for ever".into(),
        Action::Delay(delay) => format!("delay {} ms", delay.as_millis()),
        Action::Flush => "flush".into(),
        Action::Close => "close".into(),
    }
}

fn run(route: Route, encoded: &[u8]) -> String {
    let route = match route {
        Route::Log => "log",
        Route::EventualLog => "eventual log",
        Route::ReadIndex => "read index",
        Route::Applied => "applied",
        Route::Local => "local",
    };
    if encoded.is_empty() { route.into() } else { format!("{route}: {}", commands(encoded)) }
}

fn commands(encoded: &[u8]) -> String {
    let decoded = Command::decode_all(encoded).map(|it| it.expect("a run can be decoded"));
    joined(decoded.map(|it| command(&it)), " · ")
}

fn command(command: &Command<'_>) -> String {
    let level = match command.level() {
        Level::FIRST => String::new(),
        level => format!("@{}", level.0),
    };
    let (name, watched, inner) = match command {
        Command::Exec(Exec { watched, commands }) => ("transaction", watched, commands),
        Command::Scripted(Scripted::Effects { watched, commands, .. }) => {
            ("effects", watched, commands)
        }
        _ => {
            let mut keys = Vec::new();
            command.for_each_key(&mut |stored| keys.push(key(stored)));
            let access = if command.is_write() { "write" } else { "read" };
            return format!("{access}({}){level}", keys.join(" "));
        }
    };
    let watched = joined(watched.iter().map(|(stored, _)| key(stored)), " ");
    format!("{name}({watched}){level} [{}]", commands(inner))
}

fn stamped(write: &Write) -> String {
    let Some(value) = write.value() else { return format!("delete {}", key(write.key())) };
    let expiry = option("PXAT", write.deadline().map(|time| time.0));
    format!("set {} {}{expiry}", key(write.key()), word(value))
}

fn listening(change: &SubscriptionChange) -> String {
    let topics =
        change.topics.iter().map(|(kind, name)| format!("{} {}", topic(*kind), word(name)));
    let all = topics.chain(change.ends_tracking.then(|| "tracked keys".into()));
    format!("{}: {}", if change.begins { "subscribe" } else { "unsubscribe" }, joined(all, " · "))
}

fn topic(kind: TopicKind) -> &'static str {
    match kind {
        TopicKind::Channel => "channel",
        TopicKind::Pattern => "pattern",
        TopicKind::Shard => "shard channel",
        TopicKind::Commands => "monitor",
    }
}

/// ` NAME value`, if there is a value.
fn option(name: &str, value: Option<impl Display>) -> String {
    value.map(|value| format!(" {name} {value}")).unwrap_or_default()
}

/// ` NAME`, if the flag is set.
fn flag(name: &str, is_set: bool) -> String {
    if is_set { format!(" {name}") } else { String::new() }
}

/// A request to the node as the command that makes it, with the arguments that the node gets.
fn request_text(request: &NodeRequest) -> String {
    match request {
        NodeRequest::Leader => "LEADER".into(),
        NodeRequest::Nodes => "NODES".into(),
        NodeRequest::Role => "ROLE".into(),
        NodeRequest::Time => "TIME".into(),
        NodeRequest::Stop => "SHUTDOWN".into(),
        NodeRequest::Shard(_) => "CLUSTER".into(),
        NodeRequest::Info { sections, .. } => format!("INFO {}", words(sections)),
        NodeRequest::NewPassword { digits } => format!("ACL GENPASS, {digits} digits"),
        NodeRequest::ResetStatistics => "CONFIG RESETSTAT".into(),
        NodeRequest::Configure(changes) => {
            let pairs = changes.iter().flat_map(|(name, value)| [*name, value.as_str()]);
            format!("CONFIG SET {}", words(pairs))
        }
        NodeRequest::SlowLog { count, stages } => {
            format!("SLOWLOG {} {count}", if *stages { "STAGES" } else { "GET" })
        }
        NodeRequest::LatencyHistogram { names } => format!("LATENCY HISTOGRAM {}", words(names)),
        NodeRequest::ResetLatency { events } => format!("LATENCY RESET {}", words(events)),
        NodeRequest::Publish(it) => {
            let name = if it.is_sharded { "SPUBLISH" } else { "PUBLISH" };
            format!("{name} {} {}", word(&it.channel), word(&it.message))
        }
        NodeRequest::ActiveChannels { kind, pattern } => {
            let pattern = option("matching", pattern.as_deref().map(word));
            format!("PUBSUB, each {}{pattern}", topic(*kind))
        }
        NodeRequest::Listeners { kind, names } => {
            let names = words(names);
            format!("PUBSUB, subscribers of {} {names}", topic(*kind))
        }
        NodeRequest::ClientInfo => "CLIENT INFO".into(),
        NodeRequest::ClientList(filter) => format!("CLIENT LIST{}", filters(filter)),
        NodeRequest::KeysInSlot { slot, listed, .. } => {
            format!("keys in slot {slot}{}", option("up to", *listed))
        }
        NodeRequest::Kill { victims, is_one } => {
            format!("CLIENT KILL{}{}", filters(victims), flag("(one client)", *is_one))
        }
        NodeRequest::Pause { timeout_ms, only_writes } => {
            format!("CLIENT PAUSE {timeout_ms} {}", if *only_writes { "WRITE" } else { "ALL" })
        }
        NodeRequest::Unpause => "CLIENT UNPAUSE".into(),
        NodeRequest::Unblock(id, UnblockMode::AsTimedOut) => format!("CLIENT UNBLOCK {id} TIMEOUT"),
        NodeRequest::Unblock(id, UnblockMode::WithError) => format!("CLIENT UNBLOCK {id} ERROR"),
        NodeRequest::Track(None) => "CLIENT TRACKING OFF".into(),
        NodeRequest::EndFormerTracking => "end of the former tracking".into(),
        NodeRequest::Track(Some(options)) | NodeRequest::TrackAhead(options) => {
            format!("CLIENT TRACKING ON{}", tracking(options))
        }
        NodeRequest::TrackingInfo { has_caching_call } => {
            format!("CLIENT TRACKINGINFO{}", flag("(after CLIENT CACHING)", *has_caching_call))
        }
        other => panic!("give this request its words in transcript.rs: {other:?}"),
    }
}

fn client_kind(kind: ClientKind) -> &'static str {
    match kind {
        ClientKind::Normal => "normal",
        ClientKind::PubSub => "pubsub",
        ClientKind::Replica => "replica",
        ClientKind::Master => "master",
    }
}

fn filters(filter: &ClientFilter) -> String {
    let words = |(test, holds): &(ClientCondition, bool)| {
        let text = match test {
            ClientCondition::Id(ids) => format!("ID {}", joined(ids, " ")),
            ClientCondition::Kind(kind) => format!("TYPE {}", client_kind(*kind)),
            ClientCondition::Field(name, value) => format!("{} {value}", name.to_uppercase()),
            ClientCondition::Age(seconds) => format!("MAXAGE {seconds}"),
            ClientCondition::Idle(seconds) => format!("IDLE {seconds}"),
            ClientCondition::Flags(flags) => format!("FLAGS {flags}"),
            ClientCondition::Capa(letters) => format!("CAPA {letters}"),
        };
        format!(" {}{text}", if *holds { "" } else { "NOT-" })
    };
    let skip = option("SKIPME", Some(yes_or_no(filter.skip_self)));
    filter.tests.iter().map(words).chain([skip]).collect()
}

fn tracking(options: &Tracking) -> String {
    let prefixes = options.prefixes.iter().flatten();
    [
        option("REDIRECT", options.redirect),
        flag("BCAST", options.prefixes.is_some()),
        prefixes.map(|prefix| option("PREFIX", Some(word(prefix)))).collect(),
        flag("OPTIN", options.choice == TrackingMode::OptIn),
        flag("OPTOUT", options.choice == TrackingMode::OptOut),
        flag("NOLOOP", options.no_loop),
    ]
    .concat()
}

fn yes_or_no(holds: bool) -> &'static str {
    if holds { "yes" } else { "no" }
}

/// What the connection tells the node about itself, with CLIENT LIST's names where it has some.
pub fn profile(profile: &Profile) -> String {
    let protocol = match profile.protocol {
        Protocol::Undecided => "undecided",
        Protocol::Line => "line",
        Protocol::Resp2 => "resp2",
        Protocol::Resp3 => "resp3",
    };
    let notice = match profile.move_notice {
        MoveNotice::None => "off",
        MoveNotice::WithoutAddress => "on",
        MoveNotice::Address(_) => "with-address",
    };
    let [channels, patterns, shard_channels, monitors] = profile.topics;
    let fields: [(&str, &dyn Display); 20] = [
        ("user", &profile.user.name()),
        ("authenticated", &yes_or_no(profile.is_authenticated)),
        ("name", &profile.name),
        ("lib-name", &profile.library),
        ("lib-ver", &profile.library_version),
        ("protocol", &protocol),
        ("db", &profile.database),
        ("cmd", &profile.last_command),
        ("request-bytes", &profile.request_bytes),
        ("tot-cmds", &profile.commands),
        ("multi", &profile.queued.map_or(-1, usize::cast_signed)),
        ("revision", &profile.revision),
        ("sub", &channels),
        ("psub", &patterns),
        ("ssub", &shard_channels),
        ("monitor", &monitors),
        ("redir", &profile.redirect.unwrap_or(-1)),
        ("bcast", &yes_or_no(profile.broadcasts)),
        ("no-evict", &yes_or_no(profile.is_kept)),
        ("maint-notifications", &notice),
    ];
    let fields = fields.map(|(name, value)| format!("{name}={value}"));
    fields.chunks(6).map(|line| format!("    {}\n", line.join(" "))).collect()
}
