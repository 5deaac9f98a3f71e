//! The operations on members, users and groups.

use bytes::Bytes;
use nodesync_base::types::groups::{Action, ForeignId, GroupStep, TransactionStep};
use nodesync_base::types::{AclFile, AclFileUse, Members, control, rule_level};

use super::transaction::decoded;
use crate::prelude::*;

/// Changes the members → `Done`, or `Nil` if another change was faster. It is alone in its batch,
/// and a replica goes by it as soon as it is in its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeMembers {
    pub members: Members,
}

scope!(ChangeMembers = Scope::Control);
opcodes!(ChangeMembers = control::MEMBERS);
bindings!(ChangeMembers {});

impl BorrowedForm<'_> for ChangeMembers {
    fn encode(&self, out: &mut Vec<u8>) {
        control::put_members(out, &self.members);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<ChangeMembers, Malformed> {
        reader.u8("tag")?;
        Ok(ChangeMembers { members: Members::decode(reader)? })
    }
}

impl<'a> Operation<'a> for ChangeMembers {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::MEMBERS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// ACL SETUSER → `Names` with the user if it may have lost a right, or else `Done`. `Failed`, and
/// nothing is done, if a rule does not fit. Without rules it is ACL DELUSER → `Integer`, 1 if there
/// was such a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeUser<'a> {
    /// The user who asks, for the nodes' own logs.
    pub by: &'a [u8],
    pub name: &'a [u8],
    pub rules: Option<Vec<&'a [u8]>>,
}

const SETUSER: u8 = 36;
const DELUSER: u8 = 37;

scope!(ChangeUser<'a> = Scope::Metadata);
opcodes!(ChangeUser<'a> = SETUSER, DELUSER);
bindings!(ChangeUser<'_> {});

impl<'a> BorrowedForm<'a> for ChangeUser<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(if self.rules.is_some() { SETUSER } else { DELUSER });
        self.rules.iter().for_each(|rules| rules.encode(out));
        [self.name, self.by].encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let rules = (reader.u8("tag")? == SETUSER).then(|| Vec::decode(reader)).transpose()?;
        let (name, by) = BorrowedForm::decode(reader)?;
        Ok(ChangeUser { by, name, rules })
    }
}

impl<'a> Operation<'a> for ChangeUser<'a> {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        let level = self.rules.iter().flatten().map(|rule| rule_level(rule)).max();
        Properties::new(level.unwrap_or(Level::USERS), CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// Presents the ACL file of a node → `Done`, `Nil` if it does not count as loaded, or `Failed` and
/// nothing is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadUsers {
    /// The incarnation of the node's data directory.
    pub node: u64,
    pub usage: AclFileUse,
    pub file: AclFile,
}

const ACL_FILE: u8 = FAMILY_TAG_MIN + 13;

scope!(LoadUsers = Scope::Metadata);
encoding!(LoadUsers = ACL_FILE {} 0 { node, usage, file });
bindings!(LoadUsers {});

impl<'a> Operation<'a> for LoadUsers {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::ACL_FILES, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// A request that a node of another group has forwarded → `All`. It may come again, to any member.
/// Only the first copy runs; a later one has the same outcome, or else `Unknown::Forgotten`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign<'a> {
    pub id: ForeignId,
    /// The encoded commands.
    pub commands: &'a [u8],
}

const FOREIGN: u8 = 49;

encoding!(Foreign<'a> = FOREIGN { commands, id });
bindings!(Foreign<'_> {});

impl<'a> Scoped<'a> for Foreign<'a> {
    #[inline]
    fn scope(&self) -> Scope<'a> {
        Scope::Envelope(EnvelopeKind::Forwarded)
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&'a [u8])) {
        // The store refuses a nested request where it is applied.
        let plain = decoded(self.commands).filter(|it| !matches!(it, Command::Foreign(_)));
        plain.for_each(|command| command.for_each_key(visit));
    }

    fn change_keys(&mut self, _: &mut dyn FnMut(&mut &'a [u8])) {
        unreachable!("its commands have their stored names already")
    }
}

impl<'a> Operation<'a> for Foreign<'a> {
    access!(Write by store);

    fn needs(&self, visit: Needs<'_>) {
        let plain = decoded(self.commands).filter(|it| !matches!(it, Command::Foreign(_)));
        plain.for_each(|command| command.needs(visit));
    }

    fn properties(&self) -> Properties {
        Properties::new(Level::GROUPS, self.cost_flags())
    }

    fn cost_flags(&self) -> CostFlags {
        Command::cost_flags_of_all(self.commands)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.all(self.commands)
    }
}

/// A step of a group, such as one of a move of slots → what the step says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub step: Box<GroupStep>,
}

const GROUP: u8 = 50;

scope!(Group = Scope::Envelope(EnvelopeKind::GroupStep));
encoding!(Group = GROUP { step });
bindings!(Group {});

impl<'a> Operation<'a> for Group {
    access!(Write by store);

    fn needs(&self, visit: Needs<'_>) {
        let effects = match &*self.step {
            GroupStep::Scripts { effects, .. } => effects,
            GroupStep::Transaction(step) => match &step.action {
                Action::Prepare { branch, .. } | Action::Commit { branch, .. } => &branch.effects,
                _ => return,
            },
            _ => return,
        };
        let plain = |it: &Command<'_>| !matches!(it, Command::Group(_) | Command::Foreign(_));
        decoded(effects).filter(plain).for_each(|command| command.needs(visit));
    }

    fn properties(&self) -> Properties {
        let level = match *self.step {
            GroupStep::Accept | GroupStep::Report(_) | GroupStep::Relocate(..) => Level::BOUNDS,
            GroupStep::Purged(_) => Level::TOMBSTONES,
            GroupStep::Unreadable => Level::TIERING,
            GroupStep::Leave(_) => Level::BOUNDS,
            GroupStep::Enter { ref report, .. } | GroupStep::Learn(ref report)
                if report.layout.has_removals() =>
            {
                Level::BOUNDS
            }
            GroupStep::Transaction(ref step) if matches!(step.action, Action::Stage { .. }) => {
                Level::STAGED_VALUES
            }
            GroupStep::Transaction(ref step) if matches!(step.action, Action::Stall { .. }) => {
                Level::TIERING
            }
            GroupStep::Transaction(_) => Level::TRANSACTIONS,
            _ => Level::GROUPS,
        };
        let grows = match &*self.step {
            GroupStep::Arrive { .. } => true,
            GroupStep::Scripts { effects, .. } => Command::any_grows(effects),
            GroupStep::Transaction(step) => Group::transaction_grows(step),
            _ => false,
        };
        Properties::new(level, CostFlags { grows, ..CHEAP })
    }

    /// A move of slots reserves the memory for its records before it begins.
    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

impl Group {
    /// True if a step is refused while memory is full. One that ends a transaction never is.
    pub fn transaction_grows(step: &TransactionStep) -> bool {
        match &step.action {
            Action::Prepare { branch, .. } | Action::Commit { branch, .. } => {
                !branch.allows_oom && Command::any_grows(&branch.effects)
            }
            // A refusal of the first part is final, so only the exact figures of the log judge it.
            Action::Stage { part, allows_oom, .. } => !allows_oom && part.offset > 0,
            _ => false,
        }
    }
}

/// The method of [`GroupStep`] that needs the encoding of commands.
pub trait GroupStepExt {
    /// The encoded command that takes this step.
    fn command(self) -> Bytes;
}

impl GroupStepExt for GroupStep {
    fn command(self) -> Bytes {
        Command::from(Group { step: Box::new(self) }).to_vec().into()
    }
}

impl Command<'_> {
    /// The first command of a batch, or of its envelope between groups, if it has this tag. A start
    /// passes each entry of the log here, so no other command is decoded.
    pub(super) fn first_with_tag(commands: &[u8], tag: u8) -> Option<Command<'_>> {
        let commands = match commands {
            [FOREIGN, rest @ ..] => Reader::new(rest).bytes("commands").ok()?,
            _ => commands,
        };
        commands.starts_with(&[tag]).then(|| decoded(commands).next())?
    }

    /// The step of a group with which a batch begins.
    pub fn group_step(commands: &[u8]) -> Option<Box<GroupStep>> {
        match Command::first_with_tag(commands, GROUP)? {
            Command::Group(Group { step }) => Some(step),
            _ => None,
        }
    }

    /// True if a batch changes users. Only in another group's request is such a change after
    /// another command.
    pub fn changes_users(commands: &[u8]) -> bool {
        match commands {
            [SETUSER | DELUSER | ACL_FILE, ..] => true,
            [FOREIGN, rest @ ..] => Reader::new(rest).bytes("commands").is_ok_and(|inner| {
                decoded(inner)
                    .any(|it| matches!(it, Command::ChangeUser(_) | Command::LoadUsers(_)))
            }),
            _ => false,
        }
    }
}
