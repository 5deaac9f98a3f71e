//! Which commands have their execution timed for SLOWLOG, and how they are named and recognized.
//!
//! A command is executed far from its client: in a shared entry, on another thread, in chunks. So
//! its time does not travel with its outcome, which would cost every SET. The node joins an
//! execution with a client's slow request later, by a fingerprint that both sides can compute.

use nodesync_base::types::Database;
use nodesync_base::values::Kind;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    BULK_MIN, Command, Edit, End, EnvelopeKind, LengthLimits, MemberRange, NodeSettings, Query,
    ROWS, Scope, SetOperator,
};

/// From this length on, the cheap commands of a transaction may add up to a noticeable time.
pub const TIMED_TRANSACTION_BYTES: usize = 16 << 10;

/// Equal for a request and its execution, and seldom for two requests that differ in their work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// The fingerprint of a script or a query, whose words reach its execution unchanged.
    pub fn of_words(words: &mut dyn Iterator<Item = &[u8]>) -> Fingerprint {
        words.fold(Fingerprint(0), Fingerprint::and)
    }

    /// The fingerprint of every timed EXEC.
    pub const EXEC: Fingerprint = Fingerprint(1);

    fn and(self, bytes: &[u8]) -> Fingerprint {
        Fingerprint(xxh3_64_with_seed(bytes, self.0))
    }
}

/// Erases the parts of a command that its node has filled in.
struct NoSettings;

impl NodeSettings for NoSettings {
    fn random(&self) -> u64 {
        0
    }

    fn sparse_len_max(&self) -> u32 {
        0
    }

    fn trim_step(&self) -> u64 {
        1
    }

    fn is_redis_8(&self) -> bool {
        false
    }

    fn author(&self) -> Option<String> {
        None
    }
}

impl Command<'_> {
    /// True if it may run for so long that it is worth two readings of the clock.
    #[inline]
    pub fn is_timed(&self) -> bool {
        !matches!(self, Command::Get(_) | Command::Set(_)) && self.is_costly()
    }

    fn is_costly(&self) -> bool {
        match self {
            Command::EditCollection(it) => {
                let properties = it.edit.properties();
                properties.is_bulk || properties.flags.takes_long
            }
            Command::QueryCollection(it) => it.query.properties().is_bulk || self.may_take_long(),
            Command::MGet(_) | Command::MSet(_) | Command::MSetEx(_) => self.has_many_keys(),
            Command::Del(_) | Command::Exists(_) => self.has_many_keys(),
            Command::PopFirst(it) => it.count > BULK_MIN as u64,
            // They parse or print a whole value.
            Command::JsonSet(_) | Command::JsonMSet(_) | Command::JsonGet(_) => true,
            Command::JsonMGet(_) | Command::Restore(_) => true,
            _ => match self.scope() {
                Scope::NamedKeys | Scope::AllKeys(_) | Scope::Metadata => {
                    let flags = self.cost_flags();
                    flags.takes_long || flags.amplifies
                }
                // The commands in an envelope are timed one by one in any case.
                Scope::Envelope(EnvelopeKind::Transaction(commands)) => {
                    commands.len() >= TIMED_TRANSACTION_BYTES
                }
                Scope::Envelope(EnvelopeKind::Forwarded) => false,
                Scope::Envelope(EnvelopeKind::Source(_) | EnvelopeKind::GroupStep) => true,
                Scope::Cleanup => true,
                Scope::Control | Scope::Preamble => false,
            },
        }
    }

    fn has_many_keys(&self) -> bool {
        let mut count = 0;
        self.for_each_key(&mut |_| count += 1);
        count > BULK_MIN
    }

    /// Its fingerprint, which is the same before and after a connection has bound it.
    pub fn fingerprint(&self) -> Fingerprint {
        let command = self.without_database().1;
        if matches!(command, Command::Exec(_)) {
            return Fingerprint::EXEC;
        }
        let mut fingerprint = Fingerprint(0).and(command.innermost_name().as_bytes());
        if command.scope() != Scope::NamedKeys && !command.is_listing() {
            return fingerprint;
        }
        command.for_each_key(&mut |key| fingerprint = fingerprint.and(Database::split(key).1));
        // The arguments of a command that adds data may be too long for a copy.
        if command.grows() || command.cost_flags().amplifies {
            return fingerprint;
        }
        let mut unbound = command.clone();
        unbound.change_keys(&mut |key| *key = &[]);
        unbound.configure(&NoSettings);
        // A refusal does not matter: this copy never runs.
        let _ = unbound.limit(LengthLimits { value: 0, pattern: usize::MAX });
        fingerprint.and(&unbound.to_vec())
    }

    /// The name of a timed command whose request is not at hand, in any case of letters. Where
    /// commands share one form, as DEL and UNLINK do, it is the name of the most common one.
    pub fn display_name(&self) -> &'static str {
        let name = self.without_database().1.innermost_name();
        // `JsonSet` is `json.set`.
        let is_same = |row: &&str| {
            let letters = row.bytes().filter(u8::is_ascii_alphabetic);
            letters.eq(name.bytes().map(|letter| letter.to_ascii_lowercase()))
        };
        let rows = ROWS.iter().copied().flatten().copied().flatten();
        rows.map(|row| row.name).find(is_same).unwrap_or(name)
    }

    fn innermost_name(&self) -> &'static str {
        match self {
            Command::EditCollection(it) => edit_name(&it.edit),
            Command::QueryCollection(it) => match &it.query {
                Query::Random(_) => by_kind(it.kind, ["hrandfield", "srandmember", "zrandmember"]),
                Query::ScanElements(_) => by_kind(it.kind, ["hscan", "sscan", "zscan"]),
                Query::StreamQuery(query) => query.question.operation_name(),
                query => query.operation_name(),
            },
            Command::SetAlgebra(it) if it.to.is_some() => {
                by_operator(it.how, ["sunionstore", "sinterstore", "sdiffstore"])
            }
            Command::SetAlgebra(it) => by_operator(it.how, ["sunion", "sinter", "sdiff"]),
            Command::SortedSetAlgebra(it) if it.to.is_some() => {
                by_operator(it.how, ["zunionstore", "zinterstore", "zdiffstore"])
            }
            Command::SortedSetAlgebra(it) => by_operator(it.how, ["zunion", "zinter", "zdiff"]),
            Command::InterCard(it) if it.kind == Kind::Set => "sintercard",
            Command::InterCard(_) => "zintercard",
            Command::PopFirst(it) if it.kind == Kind::List => "lmpop",
            Command::PopFirst(_) => "zmpop",
            Command::GeoSearch(it) if it.to.is_some() => "geosearchstore",
            Command::XRead(it) if it.reader.is_some() => "xreadgroup",
            Command::Move(it) if it.copy => "copy",
            Command::TsWrite(it) => it.edit.change.name(),
            Command::TsRange(it) if it.query.is_reversed => "ts.revrange",
            Command::Scripted(_) => "script-effects",
            Command::Group(_) => "group-step",
            Command::DeleteExpired(_) => "expiry",
            Command::Evict(_) | Command::EvictAtQuota(_) => "eviction",
            command => command.operation_name(),
        }
    }
}

fn edit_name(edit: &Edit<'_>) -> &'static str {
    match edit {
        Edit::Remove(it) => by_kind(it.kind, ["hdel", "srem", "zrem"]),
        Edit::Push(it) if it.end == End::Left => "lpush",
        Edit::Push(_) => "rpush",
        Edit::Pop(it) if it.end == End::Left => "lpop",
        Edit::Pop(_) => "rpop",
        Edit::ZPop(it) if it.end == End::Left => "zpopmin",
        Edit::ZPop(_) => "zpopmax",
        Edit::ZRemRange(it) => match *it.range {
            MemberRange::Ranks(..) => "zremrangebyrank",
            MemberRange::Scores(..) => "zremrangebyscore",
            MemberRange::Names(..) => "zremrangebylex",
        },
        Edit::StreamEdit(it) => it.change.operation_name(),
        edit => edit.operation_name(),
    }
}

fn by_kind(kind: Kind, [hash, set, sorted_set]: [&'static str; 3]) -> &'static str {
    match kind {
        Kind::Hash => hash,
        Kind::Set => set,
        _ => sorted_set,
    }
}

fn by_operator(how: SetOperator, [union, inter, diff]: [&'static str; 3]) -> &'static str {
    match how {
        SetOperator::Union => union,
        SetOperator::Intersection => inter,
        SetOperator::Difference => diff,
    }
}
