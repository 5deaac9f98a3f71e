//! The members of a cluster: who votes, who only learns, and where they are. The list changes by
//! entries of the log, one member at a time (`replica/raft/membership.rs`).

use std::fmt;

use bytes::BufMut;

use super::{Level, NodeId, Version};
use crate::codec::{ByteForm, Malformed, Reader};

/// The bit in the byte of a member's role that marks maintenance.
const MAINTENANCE_BIT: u8 = 0x80;

/// A member's part in its group. Every member stores the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole {
    /// It gets its vote once it has caught up.
    Learner = 0,
    /// It votes, and may lead.
    Voter = 1,
    /// It becomes a standby once its eventual writes are in the log, and takes no new ones.
    Draining = 2,
    /// It does not vote, and holds no eventual writes (`replica/members/standby.rs`).
    Standby = 3,
}

impl MemberRole {
    /// The name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            MemberRole::Learner => "learner",
            MemberRole::Voter => "voter",
            MemberRole::Draining => "draining",
            MemberRole::Standby => "standby",
        }
    }

    /// True for a standby, and for a member that is becoming one.
    pub fn is_demoted(self) -> bool {
        matches!(self, MemberRole::Draining | MemberRole::Standby)
    }
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id. It may come again after the member has left: `directory` tells the two apart.
    pub id: NodeId,
    /// The mark of the versions that it stamps. No other member ever gets it, so that versions stay
    /// unique when members come and go.
    pub origin: u8,
    /// The random number that its data directory was created with; 0 for a founder, whose directory
    /// the other founders know.
    pub directory: u64,
    /// Its part in the group.
    pub role: MemberRole,
    /// `HOST:PORT` for peers and clients; empty for a founder whose address each node was started
    /// with.
    pub address: String,
    /// True while it leads only if no other voter can.
    pub is_in_maintenance: bool,
}

impl Member {
    /// True if it has a vote.
    pub fn is_voter(&self) -> bool {
        self.role == MemberRole::Voter
    }
}

/// Its id, and in brackets whatever tells it from an ordinary voter.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id)?;
        if !self.is_voter() {
            write!(f, " ({})", self.role.as_str())?;
        }
        f.write_str(if self.is_in_maintenance { " (in maintenance)" } else { "" })
    }
}

impl ByteForm for Member {
    fn put(&self, out: &mut Vec<u8>) {
        self.id.put(out);
        out.put_u8(self.origin);
        out.put_u64_le(self.directory);
        out.put_u8(self.role as u8 | if self.is_in_maintenance { MAINTENANCE_BIT } else { 0 });
        self.address.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Member, Malformed> {
        let (id, origin) = (NodeId::take(reader)?, reader.u8("origin")?);
        let (directory, byte) = (reader.u64("directory")?, reader.u8("role")?);
        let role = match byte & !MAINTENANCE_BIT {
            0 => MemberRole::Learner,
            1 => MemberRole::Voter,
            2 => MemberRole::Draining,
            3 => MemberRole::Standby,
            _ => return Err(Malformed("role")),
        };
        let (address, is_in_maintenance) = (String::take(reader)?, byte & MAINTENANCE_BIT != 0);
        Ok(Member { id, origin, directory, role, address, is_in_maintenance })
    }
}

/// The members after a number of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The number of changes since the founding.
    epoch: u64,
    /// The feature level of the cluster.
    level: Level,
    /// The lowest origin that no member has had.
    next_origin: u8,
    /// Ascending by id.
    list: Vec<Member>,
}

/// A change of one member, or of what all of them understand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// A newcomer begins to learn.
    Add {
        /// Its id.
        id: NodeId,
        /// The number of its new directory.
        directory: u64,
        /// Its address.
        address: String,
        /// True if it joins as a standby.
        is_standby: bool,
    },
    /// A learner gets its vote.
    Promote(NodeId),
    /// A voter or a learner begins to drain.
    Demote(NodeId),
    /// A member has drained, and is a standby. Only that member can know this.
    Drained(NodeId),
    /// A demoted member is a learner again.
    EndStandby(NodeId),
    /// A member's maintenance begins or ends.
    Maintenance {
        /// The member.
        id: NodeId,
        /// True if it begins.
        is_on: bool,
    },
    /// A member leaves for good.
    Remove(NodeId),
    /// A member has moved.
    Move {
        /// The member.
        id: NodeId,
        /// Its new address.
        address: String,
    },
    /// The cluster reaches this feature level.
    Raise(Level),
}

/// Why a change of the members makes no sense.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unchangeable {
    /// The newcomer's id is taken.
    #[error(
        "{0} is a member already: if it has lost its directory, run `nodesync member replace {0}` \
         first"
    )]
    IsMember(NodeId),
    /// There is no such member.
    #[error("{0} is no member")]
    NoMember(NodeId),
    /// The last voter must stay.
    #[error("{0} is the only voter")]
    LastVoter(NodeId),
    /// A node cannot see its own removal through.
    #[error("{0} cannot remove itself: ask another member")]
    Own(NodeId),
    /// Too few of the others are alive.
    #[error(
        "without {0} no majority of the members would be alive: start the others first, or see \
             `nodesync recover` if they are lost"
    )]
    NoMajority(NodeId),
    /// This member's program may not understand the new list.
    #[error(
        "{0} does not agree to feature level {1}: it is not there, runs an older program, or was \
         started with --feature-level"
    )]
    Disagrees(NodeId, Level),
    /// Some member may not understand standbys and maintenance.
    #[error(
        "standbys and maintenance need feature level {0}: upgrade and start all members, and \
         remove --feature-level"
    )]
    NeedsLevel(Level),
    /// The change needs the member's own help.
    #[error("{0} is not reachable: start it first, or remove it")]
    Unreachable(NodeId),
    /// The standby does not follow the log.
    #[error("the data do not fit into {0}: raise its maxmemory or maxdisk first")]
    Outgrown(NodeId),
    /// The member would have to lead during its maintenance.
    #[error("no voter outside of maintenance could lead in place of {0}")]
    NoSuccessor(NodeId),
    /// All origins have been given away.
    #[error("this cluster has had as many members as it can have")]
    NoOrigin,
}

impl Members {
    /// The founders, in the order of their ids.
    pub fn founders(ids: &[NodeId]) -> Members {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        let member = |(place, id): (usize, NodeId)| Member {
            id,
            origin: u8::try_from(place).unwrap_or(Version::LOG - 1),
            directory: 0,
            role: MemberRole::Voter,
            is_in_maintenance: false,
            address: String::new(),
        };
        let list: Vec<Member> = ids.into_iter().enumerate().map(member).collect();
        let next_origin = u8::try_from(list.len()).unwrap_or(Version::LOG);
        Members { epoch: 0, level: Level::FIRST, next_origin, list }
    }

    /// The number of changes since the founding.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The feature level of the cluster.
    pub fn level(&self) -> Level {
        self.level
    }

    /// All members, ascending by id.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.list.iter()
    }

    /// The ids of all members, ascending.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.list.iter().map(|member| member.id)
    }

    /// The member `id`.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        let place = self.list.binary_search_by_key(&id, |member| member.id).ok()?;
        self.list.get(place)
    }

    /// True if `id` is a member with a vote.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(Member::is_voter)
    }

    /// The role of `id`, if it is a member.
    pub fn role(&self, id: NodeId) -> Option<MemberRole> {
        self.get(id).map(|member| member.role)
    }

    /// True if `id` is a standby, or is becoming one.
    pub fn is_demoted(&self, id: NodeId) -> bool {
        self.role(id).is_some_and(MemberRole::is_demoted)
    }

    /// True if `id` is a member in maintenance.
    pub fn is_in_maintenance(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|member| member.is_in_maintenance)
    }

    /// True if `id` is a voter outside of maintenance.
    pub fn should_lead(&self, id: NodeId) -> bool {
        self.is_voter(id) && !self.is_in_maintenance(id)
    }

    /// True if no member is demoted or in maintenance.
    pub fn is_plain(&self) -> bool {
        !self.list.iter().any(|member| member.role.is_demoted() || member.is_in_maintenance)
    }

    /// The ids of the voters, ascending.
    pub fn voter_ids(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.list.iter().filter(|member| member.is_voter()).map(|member| member.id)
    }

    /// The number of voters.
    pub fn voters(&self) -> usize {
        self.list.iter().filter(|member| member.is_voter()).count()
    }

    /// The member that stamps versions with `origin`.
    pub fn of_origin(&self, origin: u8) -> Option<NodeId> {
        self.list.iter().find(|member| member.origin == origin).map(|member| member.id)
    }

    /// The members after one more change.
    ///
    /// # Errors
    /// The change makes no sense.
    pub fn after(&self, change: &MemberChange) -> Result<Members, Unchangeable> {
        // No older program reads a list.
        let level = self.level.max(Level::MEMBERS);
        let mut members = Members { epoch: self.epoch + 1, level, ..self.clone() };
        let place_of = |id: &NodeId| self.list.binary_search_by_key(id, |member| member.id);
        let find = |id: &NodeId| place_of(id).map_err(|_| Unchangeable::NoMember(*id));
        match change {
            MemberChange::Add { id, directory, address, is_standby } => {
                let Err(place) = place_of(id) else { return Err(Unchangeable::IsMember(*id)) };
                if self.next_origin == Version::LOG {
                    return Err(Unchangeable::NoOrigin);
                }
                members.next_origin += 1;
                members.list.insert(
                    place,
                    Member {
                        id: *id,
                        origin: self.next_origin,
                        directory: *directory,
                        role: if *is_standby { MemberRole::Standby } else { MemberRole::Learner },
                        is_in_maintenance: false,
                        address: address.clone(),
                    },
                );
            }
            MemberChange::Promote(id) => members.list[find(id)?].role = MemberRole::Voter,
            MemberChange::Demote(id) => members.list[find(id)?].role = MemberRole::Draining,
            MemberChange::Drained(id) => members.list[find(id)?].role = MemberRole::Standby,
            MemberChange::EndStandby(id) if self.is_voter(*id) => {}
            MemberChange::EndStandby(id) => members.list[find(id)?].role = MemberRole::Learner,
            MemberChange::Maintenance { id, is_on } => {
                members.list[find(id)?].is_in_maintenance = *is_on;
                if *is_on && !members.ids().any(|other| members.should_lead(other)) {
                    return Err(Unchangeable::NoSuccessor(*id));
                }
            }
            MemberChange::Remove(id) => _ = members.list.remove(find(id)?),
            MemberChange::Move { id, address } => {
                members.list[find(id)?].address.clone_from(address)
            }
            MemberChange::Raise(level) => members.level = members.level.max(*level),
        }
        if let Some(last) = self.voter_ids().next().filter(|_| members.voters() == 0) {
            return Err(Unchangeable::LastVoter(last));
        }
        if !members.level.rules().has_standbys && !members.is_plain() {
            return Err(Unchangeable::NeedsLevel(Level::STANDBY));
        }
        Ok(members)
    }

    /// Fills in the addresses that are missing, as far as `address_of` knows them.
    pub fn complete(&mut self, address_of: &dyn Fn(NodeId) -> Option<String>) {
        for member in self.list.iter_mut().filter(|member| member.address.is_empty()) {
            member.address = address_of(member.id).unwrap_or_default();
        }
    }

    /// True if these are the members after one change of `before`. Then any majority of the voters
    /// before it and any majority after it have a voter in common (Raft thesis §4.1).
    pub fn follow(&self, before: &Members) -> bool {
        let comes = self.list.iter().filter(|m| m.is_voter() && !before.is_voter(m.id)).count();
        let leaves = before.list.iter().filter(|m| m.is_voter() && !self.is_voter(m.id)).count();
        self.epoch == before.epoch + 1 && comes + leaves <= 1
    }

    /// Appends the byte form: epoch u64, level u8, next origin u8, count u8; then for each member
    /// its id u32, origin u8, directory u64, role u8, and its address behind its length u32.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.epoch);
        out.put_u8(self.level.0);
        out.put_u8(self.next_origin);
        out.put_u8(self.list.len() as u8);
        self.list.iter().for_each(|member| member.put(out));
    }

    /// Reads what [`Members::encode`] has written.
    ///
    /// # Errors
    /// If the bytes hold no members in order.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Members, Malformed> {
        let (epoch, level) = (reader.u64("epoch")?, Level(reader.u8("level")?));
        let next_origin = reader.u8("next origin")?;
        let mut list: Vec<Member> = Vec::new();
        for _ in 0..reader.u8("members")? {
            let member = Member::take(reader)?;
            if member.origin >= next_origin || list.last().is_some_and(|last| last.id >= member.id)
            {
                return Err(Malformed("members"));
            }
            list.push(member);
        }
        let members = Members { epoch, level, next_origin, list };
        if !level.rules().has_standbys && !members.is_plain() {
            return Err(Malformed("role"));
        }
        Ok(members)
    }
}
