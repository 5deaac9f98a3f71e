//! The keys of an operation. Slots, groups, locks, claims and databases all go by this one list.

/// The keys that an operation names. `keys!` implements it.
pub trait NamedKeys<'a> {
    /// Calls `visit` with each key.
    fn for_each_key(&self, visit: &mut dyn FnMut(&'a [u8]));

    /// Lets `change` replace each key of a client's command, in the same order.
    fn change_keys(&mut self, change: &mut dyn FnMut(&mut &'a [u8]));

    /// True if it concerns all keys of a database, or holds an operation that does.
    fn concerns_all_keys(&self) -> bool;
}

/// A field of an operation that holds keys.
pub trait KeyField<'a> {
    /// Calls `visit` with each key.
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8]));

    /// Lets `change` replace each key.
    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8]));
}

/// Implements [`NamedKeys`]: `keys!(Move<'a> { from, to })` lists the fields with keys, and
/// `keys!(FlushAll, all)` is an operation on all keys.
macro_rules! keys {
    ($operation:ty, all) => {
        keys!($operation {} all if |_: &Self| true);
    };
    ($operation:ty { $($field:ident),* }) => {
        keys!($operation { $($field),* } all if |_: &Self| false);
    };
    ($operation:ty { $($field:ident),* } all if $concerns_all:expr) => {
        impl<'a> NamedKeys<'a> for $operation {
            #[inline]
            fn for_each_key(&self, _visit: &mut dyn FnMut(&'a [u8])) {
                $(self.$field.visit(_visit);)*
            }

            fn change_keys(&mut self, _change: &mut dyn FnMut(&mut &'a [u8])) {
                $(self.$field.change(_change);)*
            }

            fn concerns_all_keys(&self) -> bool {
                $concerns_all(self)
            }
        }
    };
}

pub(crate) use keys;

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
