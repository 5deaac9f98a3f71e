//! What scripts leave in the log. The log holds no call of a script, only its effects:
//! `script_runs/lib.rs` says why.

use nodesync_base::types::libraries::LibraryEffects;
use nodesync_base::types::{KeyState, control};

use super::transaction::needs_of_plain;
use crate::prelude::*;

/// An operation of the store on behalf of scripts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scripted<'a> {
    /// → `Done`, or `Nil` and nothing is done if a key that the scripts have touched has changed
    /// since. The encoded commands are atomic for every reader. The same holds for
    /// the `libraries`, if functions were among the scripts
    Effects {
        watched: Vec<(&'a [u8], KeyState)>,
        commands: &'a [u8],
        libraries: Option<Box<LibraryEffects>>,
    },
    /// → `Done`, and no change. At the head of a batch it asks the leader to hold back other writes
    /// to these keys for a moment. Without keys it ends that moment
    Claim { keys: Vec<&'a [u8]> },
    /// → `Done`, and no change. At the head of a batch it asks the leader to hold back other writes
    /// to these keys, or without keys all writes, for up to this time. A time of 0 ends the claim
    LongClaim { keys: Vec<&'a [u8]>, millis: u32 },
    /// → `Done`. Each node tells its own listeners
    Publish { is_sharded: bool, channel: &'a [u8], message: &'a [u8] },
    /// → the number of listeners on the proposer. The message follows those that the proposer has
    /// sent beside the log. Below level 10, only that node sends it
    Relay { is_sharded: bool, channel: &'a [u8], message: &'a [u8] },
    /// → `Done`, or `Nil` and the proposal is not complete if one of these keys of WATCH has
    /// changed. The effects of a transaction follow
    Unchanged { watched: Vec<(&'a [u8], KeyState)> },
    /// → `Done`. A text that `is_kept` stays until `Flush`; others give way to newer ones
    Load { sha: &'a [u8], text: &'a [u8], is_kept: bool },
    /// → `Done`. All texts are forgotten
    Flush,
    /// → these bytes. The leader has run another node's scripts, and their effects follow
    Replies(&'a [u8]),
    /// → `Nil`, and the proposal is not complete. The leader has not run another node's scripts
    Returned,
}

const SCRIPTED: u8 = control::CLAIM[0];

mod tag {
    use nodesync_base::types::control;

    pub const EFFECTS: u8 = 0;
    pub const CLAIM: u8 = control::CLAIM[1];
    pub const PUBLISH: u8 = 2;
    pub const LOAD: u8 = 3;
    pub const FLUSH: u8 = 4;
    pub const EFFECTS_OF_FUNCTIONS: u8 = 50;
    pub const LONG_CLAIM: u8 = control::LONG_CLAIM[1];
    pub const REPLIES: u8 = control::REPLIES[1];
    pub const RETURNED: u8 = control::RETURNED[1];
    pub const RELAY: u8 = 70;
    pub const UNCHANGED: u8 = 71;
}

opcodes!(Scripted<'a> = SCRIPTED);
bindings!(Scripted<'_> {});

impl<'a> BorrowedForm<'a> for Scripted<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Scripted::Effects { ref watched, commands, ref libraries } => {
                out.push(SCRIPTED);
                out.push(libraries.as_ref().map_or(tag::EFFECTS, |_| tag::EFFECTS_OF_FUNCTIONS));
                watched.encode(out);
                commands.encode(out);
                libraries.iter().for_each(|libraries| libraries.encode(out));
            }
            Scripted::Claim { ref keys } => control::put_claim(out, keys),
            Scripted::LongClaim { ref keys, millis } => control::put_long_claim(out, keys, millis),
            Scripted::Publish { is_sharded, channel, message } => {
                (((SCRIPTED, tag::PUBLISH), is_sharded), [channel, message]).encode(out);
            }
            Scripted::Relay { is_sharded, channel, message } => {
                (((SCRIPTED, tag::RELAY), is_sharded), [channel, message]).encode(out);
            }
            Scripted::Unchanged { ref watched } => {
                out.extend([SCRIPTED, tag::UNCHANGED]);
                watched.encode(out);
            }
            Scripted::Load { sha, text, is_kept } => {
                (((SCRIPTED, tag::LOAD), is_kept), [sha, text]).encode(out)
            }
            Scripted::Flush => out.extend([SCRIPTED, tag::FLUSH]),
            Scripted::Replies(replies) => ((SCRIPTED, tag::REPLIES), replies).encode(out),
            Scripted::Returned => out.extend(control::RETURNED),
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match <(u8, u8)>::decode(reader)?.1 {
            tag @ (tag::EFFECTS | tag::EFFECTS_OF_FUNCTIONS) => {
                let (watched, commands) = BorrowedForm::decode(reader)?;
                let libraries = (tag != tag::EFFECTS).then(|| Box::decode(reader)).transpose()?;
                Scripted::Effects { watched, commands, libraries }
            }
            tag::CLAIM => Scripted::Claim { keys: Vec::decode(reader)? },
            tag::LONG_CLAIM => {
                let (keys, millis) = BorrowedForm::decode(reader)?;
                Scripted::LongClaim { keys, millis }
            }
            tag::PUBLISH => {
                let (is_sharded, (channel, message)) = BorrowedForm::decode(reader)?;
                Scripted::Publish { is_sharded, channel, message }
            }
            tag::RELAY => {
                let (is_sharded, (channel, message)) = BorrowedForm::decode(reader)?;
                Scripted::Relay { is_sharded, channel, message }
            }
            tag::UNCHANGED => Scripted::Unchanged { watched: Vec::decode(reader)? },
            tag::LOAD => {
                let (is_kept, (sha, text)) = BorrowedForm::decode(reader)?;
                Scripted::Load { sha, text, is_kept }
            }
            tag::FLUSH => Scripted::Flush,
            tag::REPLIES => Scripted::Replies(BorrowedForm::decode(reader)?),
            tag::RETURNED => Scripted::Returned,
            _ => return Err(Malformed("tag of a script's command")),
        })
    }
}

impl<'a> Scoped<'a> for Scripted<'a> {
    #[inline]
    fn scope(&self) -> Scope<'a> {
        match self {
            Scripted::Effects { commands, .. } => {
                Scope::Envelope(EnvelopeKind::Transaction(commands))
            }
            Scripted::Claim { .. } | Scripted::LongClaim { .. } => Scope::Control,
            Scripted::Publish { .. } | Scripted::Load { .. } | Scripted::Flush => Scope::Control,
            Scripted::Replies(_) | Scripted::Returned => Scope::Control,
            Scripted::Relay { .. } | Scripted::Unchanged { .. } => Scope::Control,
        }
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&'a [u8])) {
        match self {
            // Each key that they write is watched too: here, or by earlier effects of the entry.
            Scripted::Effects { watched, .. } => watched.visit(visit),
            Scripted::Claim { keys } | Scripted::LongClaim { keys, .. } => keys.visit(visit),
            Scripted::Publish { .. } | Scripted::Load { .. } | Scripted::Flush => {}
            Scripted::Replies(_) | Scripted::Returned | Scripted::Relay { .. } => {}
            Scripted::Unchanged { watched } => watched.visit(visit),
        }
    }

    fn change_keys(&mut self, _: &mut dyn FnMut(&mut &'a [u8])) {
        self.for_each_key(&mut |_| unreachable!("its keys are stored names already"));
    }
}

impl<'a> Operation<'a> for Scripted<'a> {
    access!(Write by store);

    fn needs(&self, visit: Needs<'_>) {
        if let Scripted::Effects { commands, .. } = self {
            needs_of_plain(commands, visit);
        }
    }

    fn properties(&self) -> Properties {
        let (level, grows) = match self {
            Scripted::Effects { libraries: Some(it), commands, .. } => (
                Level::STREAMS,
                !it.allows_oom && (it.adds_library() || Command::any_grows(commands)),
            ),
            Scripted::Effects { commands, .. } => (Level::SCRIPTS, Command::any_grows(commands)),
            Scripted::Load { .. } => (Level::SCRIPTS, true),
            Scripted::LongClaim { .. } => (Level::BOUNDS, false),
            Scripted::Replies(_) | Scripted::Returned => (Level::PIPELINES, false),
            Scripted::Relay { .. } | Scripted::Unchanged { .. } => (Level::PIPELINES, false),
            Scripted::Claim { .. } | Scripted::Publish { .. } | Scripted::Flush => {
                (Level::SCRIPTS, false)
            }
        };
        let is_inherited = |(_, state): &(&[u8], KeyState)| state.is_inherited();
        let level = match self {
            Scripted::Effects { watched, .. } if watched.iter().any(is_inherited) => {
                Level::PIPELINES
            }
            _ => level,
        };
        // A script has done its work once already, within its own limits.
        Properties::new(level, CostFlags { grows, ..CHEAP })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        match self {
            Scripted::Effects { commands, .. } => estimate.all(commands),
            Scripted::Load { text, .. } => Cost::of_growth(text.len() as u64),
            Scripted::Claim { .. } | Scripted::LongClaim { .. } => Cost::BY_LENGTH,
            Scripted::Publish { .. } | Scripted::Flush => Cost::BY_LENGTH,
            Scripted::Replies(_) | Scripted::Returned => Cost::BY_LENGTH,
            Scripted::Relay { .. } | Scripted::Unchanged { .. } => Cost::BY_LENGTH,
        }
    }
}

impl Command<'_> {
    /// True for the message of a PUBLISH.
    pub fn is_message(&self) -> bool {
        matches!(self, Command::Scripted(Scripted::Relay { .. }))
    }

    /// True for such a message, and for an EXEC that carries one.
    pub fn has_messages(&self) -> bool {
        match self {
            Command::Exec(exec) => Command::any_has_messages(exec.commands),
            command => command.is_message(),
        }
    }

    /// True if one of these encoded commands [has messages](Command::has_messages).
    pub fn any_has_messages(commands: &[u8]) -> bool {
        Command::decode_all(commands).flatten().any(|it| it.has_messages())
    }

    /// True if it holds effects of scripts that load or delete libraries of functions.
    pub fn changes_libraries(&self) -> bool {
        matches!(self, Command::Scripted(Scripted::Effects { libraries: Some(it), .. })
            if !it.changes.is_empty())
    }
}
