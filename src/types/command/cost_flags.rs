//! The ways in which a command may cost more than its own length suggests.
//!
//! Every command passes these flags, so they look at no data. Only a command that has one needs the
//! exact cost of `store/cost.rs`. The matches have no default: a new command must state its flags.

use std::ops::BitOr;

use super::{
    Across, Aspect, CollectionEdit, Command, Edit, Query, References, StreamChange, StreamQuery,
    When,
};

/// What a command may cost beyond its own length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostFlags {
    /// It is refused at `maxmemory`: Redis's flag `denyoom`.
    pub grows: bool,
    /// It may add far more data than its own length, as COPY does.
    pub amplifies: bool,
    /// Its work may far exceed its own length and that of its reply, as that of BITCOUNT does.
    pub takes_long: bool,
}

const NONE: CostFlags = CostFlags { grows: false, amplifies: false, takes_long: false };
const GROWS: CostFlags = CostFlags { grows: true, ..NONE };
const AMPLIFIES: CostFlags = CostFlags { amplifies: true, ..NONE };
const LONG: CostFlags = CostFlags { takes_long: true, ..NONE };

/// A command that computes a new value from stored ones.
const STORES: CostFlags = CostFlags { grows: true, amplifies: true, takes_long: true };

impl BitOr for CostFlags {
    type Output = CostFlags;

    fn bitor(self, other: CostFlags) -> CostFlags {
        CostFlags {
            grows: self.grows || other.grows,
            amplifies: self.amplifies || other.amplifies,
            takes_long: self.takes_long || other.takes_long,
        }
    }
}

impl Command<'_> {
    /// What it may cost beyond its own length.
    #[inline]
    pub fn cost_flags(&self) -> CostFlags {
        // Each request is asked twice, and the whole match is too large to be inlined.
        match self {
            Command::Get { .. } => NONE,
            Command::Set { when: When::Always, .. } => GROWS,
            Command::Edit { edit, .. } => of_edit(edit),
            _ => self.cost_flags_of_any(),
        }
    }

    fn cost_flags_of_any(&self) -> CostFlags {
        use Command::*;
        match self {
            Get { .. } | GetMany { .. } | Length { .. } | Exists { .. } | TypeOf { .. } => NONE,
            Lifetime { .. } | Count | States { .. } | RandomKey => NONE,
            Inspect { aspect: Aspect::Bit { .. } | Aspect::BitField { .. }, .. } => NONE,
            Inspect { .. } | Lcs { .. } => LONG,
            Keys { .. } | Scan { .. } | Range(_) | InDatabase { .. } => LONG,
            Query { query, .. } => of_query(query),
            Set { when, .. } => CostFlags { takes_long: when.digest().is_some(), ..GROWS },
            SetMany { .. } | SetManyIf { .. } | CountWithin { .. } | Restore { .. } => GROWS,
            Edit { edit, .. } => of_edit(edit),
            EditCollection { edit, .. } => of_collection_edit(edit),
            Across(across) => of_across(across),
            Computed(computed) => {
                let flags = if computed.to.is_some() { STORES } else { LONG };
                CostFlags { takes_long: !computed.from.is_empty(), ..flags }
            }
            Expire { .. } | Take { .. } | Delete { .. } | Move { copy: false, .. } => NONE,
            DeleteIf { when, .. } => CostFlags { takes_long: when.digest().is_some(), ..NONE },
            Move { copy: true, .. } | CombineBits { .. } => STORES,
            Clear | ClearDatabase { .. } | Swap { .. } => LONG,
            Transaction { commands, .. } | Foreign { commands, .. } => {
                Command::cost_flags_of_all(commands)
            }
            // A script has done its work once already, within its own limits.
            Scripted(scripted) => CostFlags { grows: scripted.grows(), ..NONE },
            Group(step) => CostFlags { grows: step.grows(), ..NONE },
            // The writes of a merge are in memory already.
            Merge { .. } | Sweep { .. } | Members { .. } | User { .. } => NONE,
        }
    }

    /// The flags that any of these encoded commands has. One that cannot be decoded may add data.
    pub fn cost_flags_of_all(commands: &[u8]) -> CostFlags {
        let flags = Command::decode_all(commands).map(|it| it.map_or(GROWS, |it| it.cost_flags()));
        flags.fold(NONE, BitOr::bitor)
    }

    /// True if it has the flag [`CostFlags::takes_long`].
    #[inline]
    pub fn may_take_long(&self) -> bool {
        self.cost_flags().takes_long
    }

    /// True if it has the flag [`CostFlags::grows`].
    pub fn grows(&self) -> bool {
        self.cost_flags().grows
    }

    /// True if any of these encoded commands has the flag [`CostFlags::grows`].
    pub fn any_grows(commands: &[u8]) -> bool {
        Command::cost_flags_of_all(commands).grows
    }
}

fn of_edit(edit: &Edit<'_>) -> CostFlags {
    match edit {
        Edit::Append { .. } | Edit::Increment { .. } | Edit::IncrementFloat { .. } => GROWS,
        // Zeros fill the value up to the offset.
        Edit::Overwrite { .. } | Edit::SetBit { .. } | Edit::BitField { .. } => GROWS | AMPLIFIES,
    }
}

fn of_query(query: &Query<'_>) -> CostFlags {
    use Query::*;
    match query {
        Places { .. } | Scan { .. } => LONG,
        Stream(query) if matches!(**query, StreamQuery::Pending { idle_min: 1.., .. }) => LONG,
        Stream(_) | Count | Range { .. } | Random { .. } | Element { .. } | Whole => NONE,
        Get { .. } | GetMany { .. } | Has { .. } | HasMany { .. } | ValueLength { .. } => NONE,
        Deadlines { .. } | Rank { .. } | CountSpan { .. } | Span { .. } => NONE,
    }
}

fn of_collection_edit(edit: &CollectionEdit<'_>) -> CostFlags {
    use CollectionEdit::*;
    let beyond_growth = match edit {
        InsertBeside { .. } | RemoveEqual { .. } => LONG,
        Stream(edit) => of_stream_change(&edit.change),
        Push { .. } | SetElement { .. } | Add { .. } | SetScores { .. } | Remove { .. } => NONE,
        SetFields { .. } | Increment { .. } | IncrementFloat { .. } | Fields(_) => NONE,
        // An element is removed only once, so the command that added it has paid for that.
        Pop { .. } | Trim { .. } | PopRandom { .. } | PopScored { .. } | RemoveSpan { .. } => NONE,
    };
    CostFlags { grows: edit.grows(), ..beyond_growth }
}

fn of_stream_change(change: &StreamChange<'_>) -> CostFlags {
    use StreamChange::*;
    match change {
        // Each pending entry repeats the names of its group and of its consumer.
        Deliver { .. } | ClaimFrom { .. } => AMPLIFIES | LONG,
        Claim { .. } | Release { .. } => AMPLIFIES,
        // ACKED and DELREF ask every group.
        Add { trim: Some(trim), .. } | Trim(trim) if trim.references != References::Keep => LONG,
        DeleteEach { references: References::Acknowledged | References::Delete, .. } => LONG,
        Add { .. } | Trim(_) | Delete { .. } | DeleteEach { .. } | Acknowledge { .. } => NONE,
        SetHead { .. } | Configure { .. } | Step(_) => NONE,
        CreateGroup { .. } | MoveGroup { .. } | DestroyGroup { .. } => NONE,
        CreateConsumer(_) | DeleteConsumer(_) => NONE,
    }
}

fn of_across(across: &Across<'_>) -> CostFlags {
    use Across::*;
    match across {
        PopFirst { .. } | MoveMember { .. } => NONE,
        MoveElement { .. } => GROWS,
        JoinSets { to: None, .. } | JoinSorted { to: None, .. } | CountCommon { .. } => LONG,
        JoinSets { .. } | JoinSorted { .. } | StoreSpan { .. } => STORES,
        Streams(read) if read.reader.is_some() => AMPLIFIES | LONG,
        Streams(_) => NONE,
    }
}
