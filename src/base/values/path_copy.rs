//! Relocation of what queries share: indexes, and their documents.
//!
//! A [`Relocation`] alone changes a value in place, and so skips all that is shared. On a busy node
//! some query always shares an index. So this walk only reads. It builds a new version by *path
//! copying*: with a copy of each allocation that moves, and of those that lead to it. The old
//! allocations are freed with the last old version.
//!
//! A large structure takes several steps. Each goes on at the path at which the previous one has
//! stopped. After a write in between, some parts are missed or seen twice.

use triomphe::Arc;

use super::relocation::{Allocation, Relocation};

/// A structure that can make a version of itself at other addresses.
pub trait Relocatable: Clone {
    /// False if it points to nothing that moves, so that a list of such items needs no look.
    const HAS_ALLOCATIONS: bool = true;

    /// Shows its allocations. Returns an equal version if some of them have moved. It may call
    /// [`PathCopy::parts`] only once, also through its fields.
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self>;
}

/// One step through a shared structure.
pub struct PathCopy<'r, 'p> {
    relocation: &'r mut Relocation<'p>,
    /// For each level from the root down, the part that is under way.
    path: &'r mut Vec<usize>,
    depth: usize,
    is_stopped: bool,
}

impl<'r, 'p> PathCopy<'r, 'p> {
    /// Lets `visit` show a structure from `path` on. The empty path is its start. Afterwards `path`
    /// is the start of the next step, or empty at the end of the structure.
    pub fn step<T>(
        relocation: &'r mut Relocation<'p>,
        path: &'r mut Vec<usize>,
        visit: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let mut walk = PathCopy { relocation, path, depth: 0, is_stopped: false };
        let result = visit(&mut walk);
        if !walk.is_stopped {
            walk.path.clear();
        }
        result
    }

    /// Lets `visit` show those of `count` parts that belong to this step.
    pub fn parts(&mut self, count: usize, mut visit: impl FnMut(&mut Self, usize)) {
        let level = self.depth;
        if self.path.len() == level {
            self.path.push(0);
        }
        self.depth += 1;
        while !self.is_stopped && self.path[level] < count {
            visit(self, self.path[level]);
            if !self.is_stopped {
                self.path.truncate(level + 1);
                self.path[level] += 1;
                // Each step passes at least one part, so that the walk ends.
                self.is_stopped = self.relocation.is_spent();
            }
        }
        self.depth = level;
    }

    /// True if the caller should move this allocation. Ask before the parts within it.
    pub fn should_move(&mut self, allocation: Allocation) -> bool {
        // The step that has entered it has shown it already.
        let is_resumed = self.path.len() > self.depth;
        !is_resumed && self.relocation.should_move(allocation)
    }

    /// Notes a copy, also one that only leads to a moved allocation.
    pub fn note_move(&mut self, from: Allocation, to: Allocation) {
        self.relocation.note_move(from, to);
    }

    /// Shows the allocation of `old`, which has no parts. `copy` makes its replacement.
    pub fn leaf<T>(
        &mut self,
        old: &T,
        allocation_of: impl Fn(&T) -> Allocation,
        copy: impl FnOnce() -> T,
    ) -> Option<T> {
        let new = self.should_move(allocation_of(old)).then(copy)?;
        self.note_move(allocation_of(old), allocation_of(&new));
        Some(new)
    }

    /// Shows the allocation of a pointer, and its `content`. `wrap` makes a new pointer.
    pub(super) fn pointer<P, T: Relocatable>(
        &mut self,
        old: &P,
        content: &T,
        allocation_of: impl Fn(&P) -> Allocation,
        wrap: impl FnOnce(T) -> P,
    ) -> Option<P> {
        let must_move = self.should_move(allocation_of(old));
        let new = wrap(content.relocated(self).or_else(|| must_move.then(|| content.clone()))?);
        self.note_move(allocation_of(old), allocation_of(&new));
        Some(new)
    }

    /// Shows the items of a list. If one has moved, `copy` makes the list that takes it.
    fn items<T: Relocatable, L: AsMut<[T]>>(
        &mut self,
        items: &[T],
        copy: impl Fn() -> L,
    ) -> Option<L> {
        let mut list = None;
        if T::HAS_ALLOCATIONS {
            self.parts(items.len(), |walk, at| {
                if let Some(item) = items[at].relocated(walk) {
                    list.get_or_insert_with(&copy).as_mut()[at] = item;
                }
            });
        }
        list
    }
}

/// Implements [`Relocatable`]: for a struct by the fields that have allocations, or for types
/// without any.
#[macro_export]
macro_rules! relocatable {
    ($(impl[$($generics:tt)*])? struct $name:ty { $($field:tt),+ }) => {
        impl$(<$($generics)*>)? $crate::values::Relocatable for $name {
            fn relocated(&self, walk: &mut $crate::values::PathCopy<'_, '_>) -> Option<Self> {
                let mut copy = None;
                walk.parts([$(stringify!($field)),+].len(), |walk, at| {
                    let mut numbers = 0..;
                    $(if numbers.next() == Some(at)
                        && let Some(new) = self.$field.relocated(walk)
                    {
                        copy.get_or_insert_with(|| self.clone()).$field = new;
                    })+
                });
                copy
            }
        }
    };
    (plain $($name:ty),+) => {$(
        impl $crate::values::Relocatable for $name {
            const HAS_ALLOCATIONS: bool = false;

            fn relocated(&self, _: &mut $crate::values::PathCopy<'_, '_>) -> Option<Self> {
                None
            }
        }
    )+};
}

pub use relocatable;

relocatable!(plain(), u8, u16, u32, u64);

impl<A: Relocatable, B: Relocatable> Relocatable for (A, B) {
    const HAS_ALLOCATIONS: bool = A::HAS_ALLOCATIONS || B::HAS_ALLOCATIONS;

    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        let mut copy = None;
        walk.parts(2, |walk, at| {
            if at == 0 {
                copy = self.0.relocated(walk).map(|first| (first, self.1.clone()));
            } else if let Some(second) = self.1.relocated(walk) {
                copy.get_or_insert_with(|| self.clone()).1 = second;
            }
        });
        copy
    }
}

impl<T: Relocatable> Relocatable for Option<T> {
    const HAS_ALLOCATIONS: bool = T::HAS_ALLOCATIONS;

    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        self.as_ref()?.relocated(walk).map(Some)
    }
}

impl<T: Relocatable, const LEN: usize> Relocatable for [T; LEN] {
    const HAS_ALLOCATIONS: bool = T::HAS_ALLOCATIONS;

    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        walk.items(self, || self.clone())
    }
}

impl<T: Relocatable> Relocatable for Vec<T> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        let copy = || {
            let mut copy = Vec::with_capacity(self.capacity());
            copy.extend_from_slice(self);
            copy
        };
        let must_move = walk.should_move(Allocation::of_vec(self));
        let new = walk.items(self, copy).or_else(|| must_move.then(copy))?;
        walk.note_move(Allocation::of_vec(self), Allocation::of_vec(&new));
        Some(new)
    }
}

impl<T: Relocatable> Relocatable for Box<T> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        walk.pointer(self, &**self, |it| Allocation::of::<T>(it), Box::new)
    }
}

impl<T: Relocatable> Relocatable for Arc<T> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        walk.pointer(self, &**self, Allocation::of_arc, Arc::new)
    }
}

impl<T: Copy> Relocatable for Arc<[T]> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        walk.leaf(self, Allocation::of_arc, || Arc::from(&**self))
    }
}

impl<T: Copy> Relocatable for std::sync::Arc<[T]> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        let with_counts = |arc: &Self| {
            let content = Allocation::of(&**arc);
            Allocation { len: content.len + 2 * size_of::<usize>(), ..content }
        };
        walk.leaf(self, with_counts, || Self::from(&**self))
    }
}
