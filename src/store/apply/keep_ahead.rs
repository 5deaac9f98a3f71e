//! A script runs before its entry has a time. An expiry that it has set may pass in between.

use nodesync_base::types::{Expiry, UnixTime};
use nodesync_commands::Command;

/// Keeps the expiry of a script's command ahead of `now`, the time of its entry, if it was ahead
/// while the script ran. Later commands of the script have found the key.
pub(crate) fn keep_ahead(command: &mut Command<'_>, now: UnixTime) {
    command.change_expiries(|expiry| {
        if let Expiry::At(UnixTime(at @ 1..)) = expiry {
            *at = (*at).max(now.0.saturating_add(1));
        }
    });
}

/// Decodes the effects of scripts as an entry of the time `now` would apply them.
pub(crate) fn as_applied(effects: &[u8], now: UnixTime) -> impl Iterator<Item = Command<'_>> {
    Command::decode_all(effects).map_while(Result::ok).map(move |mut command| {
        keep_ahead(&mut command, now);
        command
    })
}
