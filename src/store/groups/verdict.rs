//! Whether a group does a command. Connections ask before they propose, to save a detour; only the
//! answer where the entry is applied counts.

use nodesync_base::types::Failure;
use nodesync_base::types::groups::{Layout, Ownership, SlotRange};
use nodesync_commands::{Command, EnvelopeKind, Scope};

use crate::records::slot::slot_number;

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

/// Judges a command of a script. As in a transaction, groups cannot share its work.
pub fn verdict_on_whole(layout: &Layout, command: &Command<'_>) -> Verdict {
    judge(layout, command, false)
}

/// True if a command may run only while its keys are served here and not locked.
pub(super) fn needs_keys(scope: Scope<'_>) -> bool {
    match scope {
        Scope::NamedKeys | Scope::AllKeys(_) => true,
        Scope::Envelope(EnvelopeKind::Transaction(_) | EnvelopeKind::Source(_)) => true,
        // Each of their commands is judged by itself.
        Scope::Envelope(EnvelopeKind::Forwarded | EnvelopeKind::GroupStep) => false,
        // The store checks each key where it removes or merges it.
        Scope::Cleanup | Scope::Preamble => false,
        // A claim names keys, but changes none.
        Scope::Metadata | Scope::Control => false,
    }
}

fn judge(layout: &Layout, command: &Command<'_>, may_be_divided: bool) -> Verdict {
    let scope = command.scope();
    if matches!(scope, Scope::Metadata) && !layout.keeps_metadata() {
        return Verdict::Elsewhere;
    }
    // The group has left since the change was run, and the next one may have its last copy.
    if layout.ownership == Ownership::Removed && command.changes_libraries() {
        return Verdict::Elsewhere;
    }
    if !needs_keys(scope) {
        return Verdict::Here;
    }
    let needs_all = command.concerns_all_keys();
    let mut is_served = true;
    let mut has_own = false;
    let mut has_other = false;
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

/// True if the group does each of these encoded commands, whatever their keys hold. A read that
/// follows links may need another group, which only a call finds out.
pub fn serves_all(layout: &Layout, commands: &[u8]) -> bool {
    Command::decode_all(commands)
        .flatten()
        .all(|it| verdict(layout, &it) == Verdict::Here && (!it.follows_links() || it.is_write()))
}
