//! The scope and the keys of an operation. Slots, groups, locks, claims and databases all go by
//! them.

/// The part of the replicated state that an operation concerns.
///
/// A rule about classes of operations matches on this without a wildcard. A new operation then
/// falls under every rule by stating its scope, and a new scope does not compile until every rule
/// covers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// The keys that it names. The patterns of a SORT may add other keys of the same slot.
    NamedKeys,
    /// Any key of a database, or of all databases.
    AllKeys(AllKeysKind),
    /// State of the whole cluster that only the metadata group changes, such as the users.
    Metadata,
    /// The scopes of the commands that it holds.
    Envelope(EnvelopeKind<'a>),
    /// Keys that the leader removes by expiry or eviction. The store skips the keys that are locked
    /// or have moved, so the operation neither waits for a lock nor goes to another group.
    Cleanup,
    /// No data: members, claims, messages, the cache of scripts, or the time. It stays in the group
    /// where it is proposed, whichever keys it names.
    Control,
    /// The commands after it in its batch, for which it prepares the store. It has no outcome.
    Preamble,
}

/// How an operation concerns all keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllKeysKind {
    /// It counts or lists the keys of the selected database. Each group answers for its slots.
    Listing,
    /// It deletes them. Each group clears its slots.
    Flush,
    /// Groups cannot share its work.
    Indivisible,
}

/// How an envelope runs the encoded commands in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvelopeKind<'a> {
    /// EXEC, or the effects of scripts: the commands are admitted together, and run atomically.
    Transaction(&'a [u8]),
    /// The request of another group: each command is admitted or refused by itself.
    Forwarded,
    /// A step in following a source, with the writes that it brings.
    Source(&'a [u8]),
    /// A step between groups. It checks the slots and locks of its own commands and records.
    GroupStep,
}

/// The scope of an operation, and the keys that it names. `scope!` implements it.
pub trait Scoped<'a> {
    /// Its scope. Finding it decodes nothing.
    fn scope(&self) -> Scope<'a>;

    /// Calls `visit` with each key.
    fn for_each_key(&self, visit: &mut dyn FnMut(&'a [u8]));

    /// Lets `change` replace each key of a client's command, in the same order.
    fn change_keys(&mut self, change: &mut dyn FnMut(&mut &'a [u8]));
}

/// A field of an operation that holds keys.
pub trait KeyField<'a> {
    /// Calls `visit` with each key.
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8]));

    /// Lets `change` replace each key.
    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8]));
}

/// Implements [`Scoped`]. `keys { .. }` lists the fields that hold keys.
///
/// ```text
/// scope!(Move<'a> = keys { from, to });                    // Scope::NamedKeys
/// scope!(ChangeUser<'a> = Scope::Metadata);                // it names no keys
/// scope!(Sort<'a> = keys { key, to }, |it| if .. { .. });  // its arguments decide
/// ```
macro_rules! scope {
    ($operation:ty = keys { $($field:ident),+ }) => {
        scope!($operation = keys { $($field),+ }, |_it| Scope::NamedKeys);
    };
    ($operation:ty = keys { $($field:ident),* }, |$it:ident| $scope:expr) => {
        impl<'a> Scoped<'a> for $operation {
            #[inline]
            fn scope(&self) -> Scope<'a> {
                let $it = self;
                $scope
            }

            #[inline]
            fn for_each_key(&self, _visit: &mut dyn FnMut(&'a [u8])) {
                $(self.$field.visit(_visit);)*
            }

            fn change_keys(&mut self, _change: &mut dyn FnMut(&mut &'a [u8])) {
                $(self.$field.change(_change);)*
            }
        }
    };
    ($operation:ty = $scope:expr) => {
        scope!($operation = keys {}, |_it| $scope);
    };
}

pub(crate) use scope;

impl<'a> KeyField<'a> for &'a [u8] {
    #[inline]
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8])) {
        visit(self);
    }

    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
        change(self);
    }
}

/// A key with its value, or with something else that belongs to it.
impl<'a, T> KeyField<'a> for (&'a [u8], T) {
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8])) {
        visit(self.0);
    }

    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
        change(&mut self.0);
    }
}

macro_rules! lists {
    ($($list:ty),*) => {$(
        impl<'a, T: KeyField<'a>> KeyField<'a> for $list {
            fn visit(&self, visit: &mut dyn FnMut(&'a [u8])) {
                self.iter().for_each(|item| item.visit(visit));
            }

            fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
                self.iter_mut().for_each(|item| item.change(change));
            }
        }
    )*};
}

lists!(Vec<T>, Option<T>, [T; 2]);
