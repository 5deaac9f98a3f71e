//! The handlers of client-side caching: CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.
//!
//! They check the options by Redis's rules. The node sends the invalidations, so new options reach
//! it as a [`NodeRequest`].

use std::collections::BTreeSet;
use std::ops::Bound;

use nodesync_base::types::Value;
use nodesync_commands::table::{Args, Reply, check_len, excerpt, integer, syntax_error};

use crate::command::connection::{reply_now, submit};
use crate::command::node_request::NodeRequest;
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;
use crate::connection::tracking::{Tracking, TrackingMode};

/// `CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`
pub fn tracking(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let options = TrackingArguments::parse(args)?;
    let wanted = if args.is(2, "on") {
        Some(options.tracking(conn)?)
    } else if args.is(2, "off") {
        None
    } else {
        return Err(syntax_error());
    };
    // A Sentinel has no keys, and BCAST would reveal those of the node. But rueidis needs an OK.
    if conn.profile.is_at_sentinel_port {
        return reply_now(Reply::OK);
    }
    submit(NodeRequest::Track(wanted))
}

/// The options of CLIENT TRACKING as they stand in the request.
#[derive(Default)]
struct TrackingArguments<'a> {
    redirect: Option<u64>,
    prefixes: Vec<&'a [u8]>,
    broadcasts: bool,
    opts_in: bool,
    opts_out: bool,
    no_loop: bool,
}

impl<'a> TrackingArguments<'a> {
    fn parse(args: Args<'a>) -> Result<TrackingArguments<'a>, Reply> {
        let mut options = TrackingArguments::default();
        let mut index = 3;
        while index < args.count() {
            let has_value = index + 1 < args.count();
            if args.is(index, "redirect") && has_value {
                if options.redirect.is_some() {
                    let text = "ERR A client can only redirect to a single other client";
                    return Err(Reply::error(text));
                }
                let id = integer(args.at(index + 1))?;
                // Map a negative id to 0. No client has that id, so the node refuses it.
                options.redirect = Some(u64::try_from(id).unwrap_or(0));
                index += 1;
            } else if args.is(index, "prefix") && has_value {
                options.prefixes.push(args.at(index + 1));
                index += 1;
            } else if args.is(index, "bcast") {
                options.broadcasts = true;
            } else if args.is(index, "optin") {
                options.opts_in = true;
            } else if args.is(index, "optout") {
                options.opts_out = true;
            } else if args.is(index, "noloop") {
                options.no_loop = true;
            } else {
                return Err(syntax_error());
            }
            index += 1;
        }
        Ok(options)
    }

    /// The client's new tracking options, if they agree with each other and with the present
    /// options.
    fn tracking(self, conn: &ConnState) -> Result<Tracking, Reply> {
        let error = |text| Err(Reply::error(text));
        let choice = match (self.opts_in, self.opts_out) {
            _ if !self.broadcasts && !self.prefixes.is_empty() => {
                return error("ERR PREFIX option requires BCAST mode to be enabled");
            }
            (true, _) | (_, true) if self.broadcasts => {
                return error("ERR OPTIN and OPTOUT are not compatible with BCAST");
            }
            (true, true) => {
                return error("ERR You can't specify both OPTIN mode and OPTOUT mode");
            }
            (true, false) => TrackingMode::OptIn,
            (false, true) => TrackingMode::OptOut,
            (false, false) => TrackingMode::All,
        };
        let present = conn.caching.tracking.as_ref();
        if present.is_some_and(|present| present.prefixes.is_some() != self.broadcasts) {
            return error(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this \
                 client, and then re-enabling it with a different mode.",
            );
        }
        let has_switched = |present: TrackingMode| {
            present != choice && present != TrackingMode::All && choice != TrackingMode::All
        };
        if present.is_some_and(|present| has_switched(present.choice)) {
            return error(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this \
                 client, and then re-enabling it with a different mode.",
            );
        }
        let prefixes = match self.broadcasts {
            true => {
                let present =
                    present.and_then(|present| present.prefixes.clone()).unwrap_or_default();
                Some(add_prefixes(present, &self.prefixes, conn.server_info.limits.key_bytes_max)?)
            }
            false => None,
        };
        Ok(Tracking { redirect: self.redirect, prefixes, choice, no_loop: self.no_loop })
    }
}

/// Adds `new` to the client's BCAST prefixes. No two prefixes may match the same key.
///
/// If `new` is empty, the client tracks all keys.
fn add_prefixes(
    mut prefixes: BTreeSet<Value>,
    new: &[&[u8]],
    bytes_max: usize,
) -> Result<BTreeSet<Value>, Reply> {
    if new.is_empty() {
        return Ok(BTreeSet::from([Value::from(&b""[..])]));
    }
    let present = prefixes.clone();
    for &prefix in new {
        check_len("prefix", prefix, bytes_max)?;
        // No present prefix begins with another, so only the sorted neighbours can overlap with the
        // new prefix.
        let mut before = prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(prefix)));
        let mut behind = prefixes.range::<[u8], _>((Bound::Excluded(prefix), Bound::Unbounded));
        let neighbours = [before.next_back(), behind.next()];
        let overlaps = |other: &&Value| prefix.starts_with(other) || other.starts_with(prefix);
        if let Some(other) = neighbours.into_iter().flatten().find(overlaps) {
            let was_present = present.contains(other);
            let (prefix, other) = (excerpt(prefix), excerpt(other));
            let what = match was_present {
                true => format!("'{prefix}' overlaps with an existing prefix '{other}'"),
                // The error names the prefixes in the order of the request.
                false => format!("'{other}' overlaps with another provided prefix '{prefix}'"),
            };
            return Err(Reply::error(format!(
                "ERR Prefix {what}. Prefixes for a single client must not overlap."
            )));
        }
        prefixes.insert(Value::from(prefix));
    }
    Ok(prefixes)
}

/// `CLIENT CACHING YES|NO`
pub fn caching(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let choice = conn.caching.tracking.as_ref().map(|tracking| tracking.choice);
    let error = |text| Err(Reply::error(text));
    let is_yes = args.is(2, "yes");
    match choice {
        None => {
            return error(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with \
                 OPTIN or OPTOUT mode enabled",
            );
        }
        _ if !is_yes && !args.is(2, "no") => return Err(syntax_error()),
        Some(TrackingMode::OptIn) if is_yes => {}
        Some(TrackingMode::OptOut) if !is_yes => {}
        _ if is_yes => {
            return error(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            );
        }
        _ => {
            return error(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            );
        }
    }
    conn.caching.has_caching_call = true;
    reply_now(Reply::OK)
}

/// `CLIENT GETREDIR`
pub fn getredir(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    reply_now(Reply::Integer(Tracking::redirect_number(conn.caching.tracking.as_ref())))
}

/// `CLIENT TRACKINGINFO`
pub fn trackinginfo(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::TrackingInfo { has_caching_call: conn.caching.has_caching_call })
}
