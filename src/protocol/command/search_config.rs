//! FT.CONFIG is RediSearch's older interface to the `search-*` settings of CONFIG. This file maps
//! its option names to those settings, and adds the default dialect and time-out to each query.

use bytes::Bytes;
use nodesync_commands::table::{Args, Reply, syntax_error};
use nodesync_search::words::DEFAULT_OPTIONS;

use crate::command::connection::{reply_now, submit};
use crate::command::node_request::NodeRequest;
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;
use crate::framing::Protocol;
use crate::server::parameters::Parameters;
use crate::server::setting;

/// The options of FT.CONFIG, each with its name in CONFIG.
const OPTIONS: [(&str, &str); 18] = [
    ("CURSOR_MAX_IDLE", "search-cursor-max-idle"),
    ("DEFAULT_DIALECT", "search-default-dialect"),
    ("FORK_GC_CLEAN_THRESHOLD", "search-fork-gc-clean-threshold"),
    ("FORK_GC_RETRY_INTERVAL", "search-fork-gc-retry-interval"),
    ("FORK_GC_RUN_INTERVAL", "search-fork-gc-run-interval"),
    ("GCSCANSIZE", "search-gc-scan-size"),
    ("MAXAGGREGATERESULTS", "search-max-aggregate-results"),
    ("MAXEXPANSIONS", "search-max-prefix-expansions"),
    ("MAXPREFIXEXPANSIONS", "search-max-prefix-expansions"),
    ("MAXSEARCHRESULTS", "search-max-search-results"),
    ("MINPREFIX", "search-min-prefix"),
    ("MINSTEMLEN", "search-min-stem-len"),
    ("MIN_OPERATION_WORKERS", "search-min-operation-workers"),
    ("ON_TIMEOUT", "search-on-timeout"),
    ("TIMEOUT", "search-timeout"),
    ("UNION_ITERATOR_HEAP", "search-union-iterator-heap"),
    ("VSS_MAX_RESIZE", "search-vss-max-resize"),
    ("WORKERS", "search-workers"),
];

/// `FT.CONFIG GET|HELP option`, `FT.CONFIG SET option value`
pub fn ft_config(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let config = &conn.server_info.config;
    if args.is(1, "set") {
        return set(args, config);
    }
    if !args.is(1, "get") && !args.is(1, "help") {
        return Err(Reply::error("No such configuration action"));
    }
    let (mut pairs, mut rows) = (Vec::new(), Vec::new());
    for (option, name) in
        OPTIONS.into_iter().filter(|(option, _)| args.is(2, option) || args.is(2, "*"))
    {
        let (option, value) = (Reply::Simple(option), config.get(name));
        let value = if value == "-1" { Reply::text("unlimited") } else { Reply::text(value) };
        if args.is(1, "get") {
            rows.push(Reply::Array(vec![option.clone(), value.clone()]));
            pairs.push((option, value));
            continue;
        }
        let description = Reply::Status(format!("The setting {name} of CONFIG"));
        let row =
            vec![option, Reply::Simple("Description"), description, Reply::Simple("Value"), value];
        let details = row[1..].chunks(2).map(|pair| (pair[0].clone(), pair[1].clone()));
        pairs.push((row[0].clone(), Reply::Map(details.collect())));
        rows.push(Reply::Array(row));
    }
    reply_now(if conn.profile.protocol == Protocol::Resp3 {
        Reply::Map(pairs)
    } else {
        Reply::Array(rows)
    })
}

fn set(args: Args<'_>, config: &Parameters) -> HandlerResult {
    let found = OPTIONS.iter().find(|(option, _)| args.is(2, option));
    let (_, name) = found.ok_or_else(|| Reply::error("Invalid option"))?;
    let value = match args.count() {
        3 => return Err(Reply::error("Expected an argument, but none provided")),
        4 => args.at(3),
        _ => return Err(syntax_error()),
    };
    let change = config.parse(name.as_bytes(), value);
    submit(NodeRequest::Configure(vec![
        change.map_err(|text| Reply::error(format!("ERR {text}")))?,
    ]))
}

/// Inserts this node's default DIALECT and TIMEOUT into the words of the query `name`.
///
/// Nodes of other Raft groups parse these words too, and may have other settings. The defaults
/// stand before the client's options, which override them.
pub(super) fn add_defaults(name: &str, words: &mut Vec<Bytes>, config: &Parameters) {
    let is = |at: usize, word: &str| {
        words.get(at).is_some_and(|own| own.eq_ignore_ascii_case(word.as_bytes()))
    };
    let is_hybrid = name == "ft.hybrid" || name == "ft.profile" && is(2, "hybrid");
    let at = match name {
        // The clauses of FT.HYBRID have a fixed order, and none may repeat.
        _ if is_hybrid && (4..words.len()).any(|at| is(at, "timeout")) => return,
        _ if is_hybrid => words.len(),
        "ft.search" | "ft.aggregate" | "ft.explain" | "ft.explaincli" | "ft.spellcheck" => 3,
        "ft.profile" => 5 + usize::from(is(3, "limited")),
        _ => return,
    };
    let dialect = config.read(setting::SEARCH_DEFAULT_DIALECT);
    let has_dialect = !is_hybrid && dialect != 1;
    // A query without TIMEOUT gets the request time-out anyway, so add only a different value.
    let timeout = config.read(setting::SEARCH_TIMEOUT);
    let has_timeout = name != "ft.spellcheck"
        && config.read(setting::REQUEST_TIMEOUT).is_some_and(|usual| usual != timeout);
    let settings = [(has_dialect, u128::from(dialect)), (has_timeout, timeout.as_millis())];
    for (option, (is_set, value)) in DEFAULT_OPTIONS.into_iter().zip(settings) {
        if is_set && at <= words.len() {
            words.insert(at, Bytes::from(value.to_string()));
            words.insert(at, Bytes::from(option));
        }
    }
}
