//! Health rules for the texts of scripts and functions. No policy evicts them, so once they fill
//! the memory, deleting keys does not help. Each rule reads a member's parsed INFO.

use nodesync_base::types::size;

use super::condition::{Condition, ConditionKind as Kind};
use super::report::Report;

/// Without `maxmemory-scripts`, scripts raise a warning from this share of `maxmemory` on. With it,
/// the operator has chosen their share, and they may take twice as much.
const MEMORY_PERCENT: u64 = 25;

/// From this share of `maxmemory-scripts` on, a user that has loaded much may be refused.
const BOUND_PERCENT: u64 = 80;

const FLUSH: &str = "run `SCRIPT FLUSH`, and set maxmemory-scripts at all members";

/// The remedy for a full memory, if scripts take much of it.
pub fn memory_remedy(report: &Report) -> Option<&'static str> {
    let (used, max) = (report.number("used_memory_scripts")?, report.number("maxmemory")?);
    let has_bound = report.number("maxmemory_scripts")? > 0;
    let percent = if has_bound { 2 * MEMORY_PERCENT } else { MEMORY_PERCENT };
    (max > 0 && used > max / 100 * percent).then_some(FLUSH)
}

/// The remedy for scripts that are near their bound.
fn bound_remedy(report: &Report) -> Option<&'static str> {
    let (used, max) = (report.number("used_memory_scripts")?, report.number("maxmemory_scripts")?);
    let remedy = "run `SCRIPT FLUSH`, delete functions, or raise maxmemory-scripts";
    scripts_are_near_bound(used, max).then_some(remedy)
}

/// True if scripts of `used` bytes raise a warning at this `maxmemory-scripts`.
pub(crate) fn scripts_are_near_bound(used: u64, max: u64) -> bool {
    max > 0 && used > max / 100 * BOUND_PERCENT
}

/// Reports scripts that take much of the memory, or of their own bound.
pub fn memory(id: u32, report: &Report) -> Option<Condition> {
    let (name, field, remedy) = match memory_remedy(report) {
        Some(remedy) => ("maxmemory", "maxmemory", remedy),
        None => ("maxmemory-scripts", "maxmemory_scripts", bound_remedy(report)?),
    };
    let (used, max) = (report.number("used_memory_scripts")?, report.number(field)?);
    let (used, max) = (size(used), size(max));
    let mut text = format!("has {used} of scripts and functions, and {name} is {max}");
    if let Some(added @ 1..) = report.number("maxmemory_scripts_top_user_bytes") {
        let user = report.text("maxmemory_scripts_top_user");
        text += &format!(", and the user {user} has added {} there", size(added));
    }
    Some(Condition::at(id, Kind::ScriptMemoryHigh, &text, remedy))
}
