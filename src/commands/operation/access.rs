//! Whether an operation writes, and how much of a value.

/// Whether an operation writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It changes nothing.
    Read,
    /// It can change the store.
    Write,
    /// Its effect does not depend on stored values, so a node may answer an eventual session at
    /// once.
    BlindWrite,
}

/// States the [`Access`] in an `impl Operation`. It also fills in the methods that this access
/// rules out, so the compiler asks for exactly the others.
///
/// | argument | the operation implements |
/// |---|---|
/// | `Read` | `read` |
/// | `Write` | `write`, `footprint` |
/// | `Write if ..`, else a read | `read`, `write`, `footprint` |
/// | `BlindWrite`; `BlindWrite if ..`, else a write | `write`, `footprint`, `push_writes` |
/// | `Write by store` | none: it needs more than a `Keyspace`, and has an arm in `store/apply` |
macro_rules! access {
    (Read) => { access!(@is |_it| Access::Read; never write, push_writes); };
    (Write) => { access!(@is |_it| Access::Write; never read, push_writes); };
    (Write by store) => { access!(@is |_it| Access::Write; never read, write, push_writes); };
    (Write if |$it:ident| $writes:expr) => {
        access!(@is |$it| if $writes { Access::Write } else { Access::Read }; never push_writes);
    };
    (BlindWrite) => { access!(@is |_it| Access::BlindWrite; never read); };
    (BlindWrite if |$it:ident| $is_blind:expr) => {
        access!(@is |$it| if $is_blind { Access::BlindWrite } else { Access::Write }; never read);
    };
    (@is |$it:ident| $access:expr; never $($method:ident),+) => {
        #[inline]
        fn access(&self) -> Access {
            let $it = self;
            $access
        }

        $(access!(@never $method);)+
    };
    (@never read) => {
        fn read(&self, _: &impl Records) -> Ran {
            unreachable!("the operation writes")
        }
    };
    (@never write) => {
        fn write(&self, _: &mut impl Keyspace) -> Ran {
            unreachable!("the operation only reads, or the store runs it")
        }

        fn footprint(&self) -> Footprint<'a> {
            Footprint::elements(0)
        }
    };
    (@never push_writes) => {
        fn push_writes(&self, _: UnixTime, _: &mut Vec<nodesync_base::types::Write>) {
            unreachable!("the operation is no blind write")
        }
    };
}

pub(crate) use access;

/// How much of its values a write changes. A transaction holds these parts twice until it ends, so
/// the footprint decides which entries the store refuses, and a change needs a new feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Footprint<'a> {
    /// The number of positions that it names in a value. Each may copy a page. The store itself
    /// counts the elements that come or go, and the matches of a path.
    pub elements: usize,
    /// The key at which it stores a whole value that it has computed from stored ones.
    pub destination: Option<&'a [u8]>,
    /// True if its result depends on the value at its destination, which must then travel with the
    /// other values in a transaction across groups.
    pub reads_destination: bool,
}

impl<'a> Footprint<'a> {
    /// It changes one position in each value, deletes values, or takes them from its arguments.
    pub const ONE_ELEMENT: Footprint<'a> = Footprint::elements(1);

    /// It changes this many positions in a value.
    pub const fn elements(elements: usize) -> Footprint<'a> {
        Footprint { elements, destination: None, reads_destination: false }
    }

    /// It computes the value at `destination` from other keys alone, as SUNIONSTORE does.
    pub fn replaces(destination: impl Into<Option<&'a [u8]>>) -> Footprint<'a> {
        Footprint { destination: destination.into(), ..Footprint::ONE_ELEMENT }
    }

    /// It computes the value at `destination` from the old one too, as PFMERGE does.
    pub fn rebuilds(destination: impl Into<Option<&'a [u8]>>) -> Footprint<'a> {
        Footprint { reads_destination: true, ..Footprint::replaces(destination) }
    }
}
