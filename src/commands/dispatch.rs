//! The methods of [`Command`]: each asks the operation in it.

use nodesync_base::codec::{BorrowedForm, Malformed, Reader};
use nodesync_base::types::{Database, Level, Outcome, UnixTime, Write};

use super::operation::*;
use super::{Command, Get, each_command};

impl<'a> Command<'a> {
    /// Appends its bytes. Reads have some too, because a pipeline that mixes reads and writes
    /// travels through the log as a whole.
    pub fn encode(&self, out: &mut Vec<u8>) {
        BorrowedForm::encode(self, out);
    }

    /// Its bytes.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut encoded = Vec::new();
        self.encode(&mut encoded);
        encoded
    }

    /// Reads one command.
    #[inline]
    pub fn decode(reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
        // Most commands are GETs. They need no call.
        match reader.rest().first() {
            Some(&Get::TAG) => Get::decode(reader).map(Command::Get),
            _ => BorrowedForm::decode(reader),
        }
    }

    /// Reads all commands of a batch, in order, up to the first malformed one.
    pub fn decode_all(batch: &'a [u8]) -> impl Iterator<Item = Result<Command<'a>, Malformed>> {
        let mut reader = Reader::new(batch);
        let mut failed = false;
        std::iter::from_fn(move || {
            if failed || reader.is_empty() {
                return None;
            }
            let command = Command::decode(&mut reader);
            failed = command.is_err();
            Some(command)
        })
    }

    /// The feature level from which on the log may hold it.
    pub fn level(&self) -> Level {
        let mut level = each_command!(self, it => it.properties().level);
        if !level.rules().has_databases {
            self.for_each_key(&mut |key| level = level.max(Database::of(key).level()));
        }
        level
    }

    /// Becomes its [older form](Operation::downgrade), if a log of this feature level needs that.
    pub fn downgrade(&mut self, log: Level) {
        if let Some(older) = each_command!(&*self, it => it.downgrade(log)) {
            *self = older;
        }
    }

    /// True if it can change the store.
    #[inline]
    pub fn is_write(&self) -> bool {
        self.access() != Access::Read
    }

    /// True if it has the access [`Access::BlindWrite`].
    pub fn is_blind_write(&self) -> bool {
        self.access() == Access::BlindWrite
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

    /// The flags that any of these encoded commands has. One that cannot be decoded may add data.
    pub fn cost_flags_of_all(commands: &[u8]) -> CostFlags {
        let flags = Command::decode_all(commands).map(|it| it.map_or(GROWS, |it| it.cost_flags()));
        flags.fold(CHEAP, std::ops::BitOr::bitor)
    }

    /// True if any of these encoded commands has the flag [`CostFlags::grows`].
    pub fn any_grows(commands: &[u8]) -> bool {
        Command::cost_flags_of_all(commands).grows
    }

    /// The database whose keys it writes: for MOVE and COPY, the destination. `None` for a read,
    /// for a command that names no key, and for one that holds others.
    pub fn written_database(&self) -> Option<Database> {
        if !self.is_write() || !matches!(self.scope(), Scope::NamedKeys | Scope::AllKeys(_)) {
            return None;
        }
        if let Command::Move(it) = self {
            return Some(Database::of(it.to));
        }
        let mut first = None;
        self.for_each_key(&mut |key| _ = first.get_or_insert(key));
        first.map(Database::of)
    }

    /// True if it concerns all keys of a database, or runs atomically with a command that does.
    pub fn concerns_all_keys(&self) -> bool {
        match self.scope() {
            Scope::AllKeys(_) => true,
            Scope::Envelope(EnvelopeKind::Transaction(inner) | EnvelopeKind::Source(inner)) => {
                Command::decode_all(inner).flatten().any(|it| it.concerns_all_keys())
            }
            // Each of their commands is judged by itself.
            Scope::Envelope(EnvelopeKind::Forwarded | EnvelopeKind::GroupStep) => false,
            Scope::NamedKeys | Scope::Cleanup => false,
            Scope::Metadata | Scope::Control | Scope::Preamble => false,
        }
    }

    /// True if it names a key, or concerns all keys.
    pub fn is_on_keys(&self) -> bool {
        let mut names_key = false;
        self.for_each_key(&mut |_| names_key = true);
        names_key || self.concerns_all_keys()
    }

    /// True if it counts or lists the keys of a database.
    #[inline]
    pub fn is_listing(&self) -> bool {
        // Every request is asked. Compared within each arm, the scope folds to a constant.
        each_command!(self, it => matches!(it.scope(), Scope::AllKeys(AllKeysKind::Listing)))
    }

    /// True if it deletes all keys of a database, or of all databases.
    pub fn is_flush(&self) -> bool {
        matches!(self.scope(), Scope::AllKeys(AllKeysKind::Flush))
    }

    /// True if it flushes database 0, and so drops the indexes of search.
    pub fn drops_indexes(&self) -> bool {
        matches!(self, Command::FlushAll(_))
            || matches!(self, Command::FlushDb(flush) if flush.database == Database::ZERO)
    }

    /// False for the commands that only prepare the store for others.
    pub fn has_outcome(&self) -> bool {
        !matches!(self.scope(), Scope::Preamble)
    }

    /// True if several groups may each do a part of it where no transaction is at hand.
    pub fn is_divisible(&self) -> bool {
        use Command::{Del, Exists, MGet, Watch};
        // Any other command on named keys stays whole, and so atomic.
        matches!(self, MGet(_) | Exists(_) | Watch(_) | Del(_))
            || self.is_listing()
            || self.is_flush()
    }

    /// [`Operation::needs`].
    pub fn needs(&self, visit: Needs<'_>) {
        each_command!(self, it => it.needs(visit));
    }

    /// Runs a command that reads.
    #[inline]
    pub fn read(&self, keys: &impl Records) -> Outcome {
        each_command!(self, it => it.read(keys)).unwrap_or_else(Outcome::Failed)
    }

    /// Runs a command that writes, unless it is one of those that the store runs itself.
    #[inline]
    pub fn write(&self, keys: &mut impl Keyspace) -> Outcome {
        each_command!(self, it => it.write(keys)).unwrap_or_else(Outcome::Failed)
    }
}

/// Gives [`Command`] methods of [`Operation`] and [`Scoped`].
macro_rules! forward {
    ($($trait:ident::$method:ident($this:ident: $type:ty $(, $name:ident: $argument:ty)*)
        $(-> $result:ty)?;
    )*) => {
        impl<'a> Command<'a> {$(
            #[doc = concat!("[`", stringify!($trait), "::", stringify!($method), "`].")]
            #[inline]
            pub fn $method($this: $type $(, $name: $argument)*) $(-> $result)? {
                each_command!($this, it => it.$method($($name),*))
            }
        )*}
    };
}

forward! {
    Scoped::for_each_key(self: &Self, visit: &mut dyn FnMut(&'a [u8]));
    Scoped::change_keys(self: &mut Self, change: &mut dyn FnMut(&mut &'a [u8]));
    Scoped::scope(self: &Self) -> Scope<'a>;
    Operation::access(self: &Self) -> Access;
    Operation::cost_flags(self: &Self) -> CostFlags;
    Operation::cost(self: &Self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost;
    Operation::push_writes(self: &Self, now: UnixTime, writes: &mut Vec<Write>);
    Operation::footprint(self: &Self) -> Footprint<'a>;
    Operation::fields(self: &Self) -> Option<Vec<&'a [u8]>>;
    Operation::split(self: &Self, part: Part<'_>) -> Option<Outcome>;
    Operation::blocking(self: &Self) -> Blocking<'a>;
}

// Each request moves its command several times, so a large operation must box its large parts.
const _: () = assert!(size_of::<Command<'_>>() <= 80);
