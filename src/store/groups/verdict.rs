//! Whether a group does a command. Sessions ask before they propose, to save a detour; only the
//! answer where the entry is applied counts.

use crate::commands::{Command, Scripted};
use crate::store::slot::slot_number;
use crate::types::Failure;
use crate::types::groups::{Layout, Ownership, SlotRange};

/// What a group does with a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It does the command.
    Here,
    /// Another group may do it, or this one later.
    Elsewhere,
    /// No group can do it alone.
    Refused(Failure),
}

/// What the group with this layout does with a command.
pub fn verdict(layout: &Layout, command: &Command<'_>) -> Verdict {
    judge(layout, command, true)
}

/// The same for a command of a script. As in a transaction, groups cannot share its work.
pub fn verdict_on_whole(layout: &Layout, command: &Command<'_>) -> Verdict {
    judge(layout, command, false)
}

fn judge(layout: &Layout, command: &Command<'_>, may_be_divided: bool) -> Verdict {
    match command {
        Command::ChangeUser(_) | Command::SetEvictionPolicy(_) | Command::ChangeCatalog(_)
            if !layout.keeps_metadata() =>
        {
            return Verdict::Elsewhere;
        }
        // The group has left since the change was run, and the next one may have its last copy.
        Command::Scripted(Scripted::Effects { libraries: Some(libraries), .. })
            if layout.ownership == Ownership::Removed && !libraries.changes.is_empty() =>
        {
            return Verdict::Elsewhere;
        }
        // Each of its commands has a verdict of its own.
        Command::Foreign(_) => return Verdict::Here,
        // They change no key that a client sees.
        Command::DeleteExpired(_)
        | Command::Scripted(Scripted::Claim { .. } | Scripted::LongClaim { .. }) => {
            return Verdict::Here;
        }
        _ => {}
    }
    let needs_all = command.concerns_all_keys();
    let (mut is_served, mut has_own, mut has_other) = (true, false, false);
    let mut see = |slot: u16| {
        // Slots that are ready to be owned may be this group's already.
        let may_be_given = layout
            .arriving
            .is_some_and(|arriving| arriving.ready.is_some() && arriving.slots.contains(slot));
        is_served &= layout.serves(slot);
        has_own |= layout.holds(slot);
        has_other |= !layout.holds(slot) && !may_be_given;
    };
    command.for_each_key(&mut |key| see(slot_number(key)));
    if needs_all {
        let runs = layout.owners.runs().map(|(slots, _)| slots);
        runs.chain(layout.frozen()).for_each(|SlotRange { first, .. }| see(first));
    }
    let is_crossed = has_own && has_other && layout.ownership == Ownership::Valid;
    match command {
        _ if is_served => Verdict::Here,
        _ if !is_crossed || may_be_divided && command.is_divisible() => Verdict::Elsewhere,
        Command::Sort(_) if needs_all => Verdict::Refused(Failure::PatternAcrossGroups),
        _ if needs_all => Verdict::Refused(Failure::AllGroups),
        _ => Verdict::Refused(Failure::SeveralGroups),
    }
}

/// True if the group does each of these encoded commands.
pub fn serves_all(layout: &Layout, commands: &[u8]) -> bool {
    Command::decode_all(commands).flatten().all(|it| verdict(layout, &it) == Verdict::Here)
}
