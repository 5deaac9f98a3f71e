//! Parses HOTKEYS, which finds the keys that cost a node the most time or traffic.
//!
//! The node does the counting, so each subcommand becomes a [`NodeRequest`]. The error texts are
//! those of Redis 8.8.

use std::time::Duration;

use nodesync_base::types::parse_integer;
use nodesync_commands::table::{Args, Reply, syntax_error};

use crate::command::connection::submit;
use crate::command::node_request::{HotKeysOptions, HotKeysRequest, NodeRequest};
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;

/// `HOTKEYS START METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio]`
pub fn start(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    if args.count() < 4 || !args.is(2, "metrics") {
        return Err(Reply::error("ERR METRICS parameter is required"));
    }
    let end = 4 + up_to(args.at(3), 2, "ERR METRICS count must be > 0 and <= 2")? as usize;
    if end > args.count() {
        let text = "ERR METRICS count does not match number of metric types provided";
        return Err(Reply::error(text));
    }
    let has = |metric: &str| match (4..end).filter(|index| args.is(*index, metric)).count() {
        count @ (0 | 1) => Ok(count == 1),
        _ => {
            let metric = metric.to_ascii_uppercase();
            Err(Reply::error(format!("ERR METRICS {metric} defined more than once!")))
        }
    };
    let (by_time, by_bytes) = (has("cpu")?, has("net")?);
    if !by_time && !by_bytes {
        return Err(Reply::error("ERR METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut options = HotKeysOptions { by_time, by_bytes, count: 10, duration: None, ratio: 1 };
    for index in (end..args.count()).step_by(2) {
        let value = args.rest(index + 1).next().ok_or_else(syntax_error)?;
        if args.is(index, "count") {
            options.count = up_to(value, 64, "ERR COUNT must be between 1 and 64")? as usize;
        } else if args.is(index, "duration") {
            let seconds = up_to(value, 1_000_000, "ERR DURATION must be between 1 and 1000000")?;
            options.duration = Some(Duration::from_secs(seconds.into()));
        } else if args.is(index, "sample") {
            options.ratio = up_to(value, i32::MAX as u32, "ERR SAMPLE ratio must be positive")?;
        } else if args.is(index, "slots") {
            return Err(Reply::error("ERR SLOTS parameter cannot be used in non-cluster mode"));
        } else {
            return Err(syntax_error());
        }
    }
    submit(NodeRequest::HotKeys(HotKeysRequest::Start(options)))
}

/// Parses a number from 1 to `max`. `complaint` is the error for any other word.
fn up_to(word: &[u8], max: u32, complaint: &'static str) -> Result<u32, Reply> {
    let number = parse_integer(word).and_then(|number| u32::try_from(number).ok());
    number.filter(|number| (1..=max).contains(number)).ok_or(Reply::error(complaint))
}

/// `HOTKEYS STOP`
pub fn stop(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::HotKeys(HotKeysRequest::Stop))
}

/// `HOTKEYS GET`
pub fn get(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::HotKeys(HotKeysRequest::Get))
}

/// `HOTKEYS RESET`
pub fn reset(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::HotKeys(HotKeysRequest::Reset))
}
