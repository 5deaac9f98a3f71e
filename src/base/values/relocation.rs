//! Copies the allocations of a value to new addresses, for active defragmentation.
//!
//! A value shows each of its allocations to a [`Placement`], which chooses those that move. Only
//! addresses change: content, capacity and the blocks that pages remember stay as they are. An
//! allocation that another version shares is not shown, because a copy would double it. Only
//! indexes and their documents are worth that (`path_copy.rs`).
//!
//! A large value takes several steps. It numbers its entries, and each step goes on at the number
//! at which the previous one has stopped. After a write in between, some are missed or seen twice.

use std::ptr;

use triomphe::Arc;

/// A step ends after this much work. To look at an allocation counts 1, …
const STEP_WORK: usize = 512;

/// … and so does a copy of this many bytes.
const BYTES_PER_WORK: usize = 128;

/// One allocation on the heap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allocation {
    /// The address of any of its bytes.
    pub address: usize,
    /// The bytes that were requested for it.
    pub len: usize,
}

impl Allocation {
    /// The allocation behind an `Arc`, with its count.
    pub fn of_arc<T: ?Sized>(arc: &Arc<T>) -> Allocation {
        let content = Allocation::of(&**arc);
        Allocation { len: content.len + size_of::<usize>(), ..content }
    }

    /// The allocation that this content fills.
    pub fn of<T: ?Sized>(content: &T) -> Allocation {
        Allocation { address: ptr::from_ref(content).addr(), len: size_of_val(content) }
    }

    pub(super) fn of_vec<T>(vec: &Vec<T>) -> Allocation {
        Allocation { address: vec.as_ptr().addr(), len: vec.capacity() * size_of::<T>() }
    }
}

/// Chooses the allocations that move.
pub trait Placement {
    /// Sees an allocation, and returns true if it should move.
    fn should_move(&mut self, allocation: Allocation) -> bool;

    /// Learns where the allocator has put a copy.
    fn note_move(&mut self, from: Allocation, to: Allocation);
}

/// One step through one or more values.
pub struct Relocation<'a> {
    placement: &'a mut dyn Placement,
    /// The number of the value's entry that comes next.
    position: usize,
    /// Earlier steps have seen the entries before this one.
    resume_at: usize,
    stopped_at: Option<usize>,
    work: usize,
    /// The allocations that were looked at.
    pub seen: u64,
    /// Those that have moved.
    pub moved: u64,
    /// Their length.
    pub moved_bytes: usize,
}

impl<'a> Relocation<'a> {
    /// Begins a step.
    pub fn new(placement: &'a mut dyn Placement) -> Relocation<'a> {
        let (position, resume_at, stopped_at, work, seen, moved, moved_bytes) = Default::default();
        Relocation { placement, position, resume_at, stopped_at, work, seen, moved, moved_bytes }
    }

    /// Lets `visit` show one value from the entry `resume_at` on. If the step ends within the
    /// value, this returns the entry for the next step.
    pub fn value(&mut self, resume_at: usize, visit: impl FnOnce(&mut Self)) -> Option<usize> {
        (self.position, self.resume_at) = (0, resume_at);
        self.work += 1;
        visit(self);
        self.resume_at = 0;
        self.stopped_at.take()
    }

    /// True if the step should take no further value.
    pub fn is_spent(&self) -> bool {
        self.work >= STEP_WORK
    }

    /// Lets `visit` show the part of a value that has the next `count` entries, unless that belongs
    /// to another step. A part shows its own allocations before the parts within it.
    pub(super) fn part(&mut self, count: usize, visit: impl FnOnce(&mut Self)) {
        let end = self.position + count;
        if self.stopped_at.is_none() && end > self.resume_at {
            // Each step passes at least one entry, so that the walk ends.
            if self.is_spent() && self.position > self.resume_at {
                self.stopped_at = Some(self.position);
            } else {
                visit(self);
            }
        }
        self.position = end;
    }

    /// True if the caller should move this allocation, and then call [`Relocation::note_move`].
    pub fn should_move(&mut self, allocation: Allocation) -> bool {
        let is_in_step = self.position >= self.resume_at && self.stopped_at.is_none();
        if !is_in_step || allocation.len == 0 {
            return false;
        }
        self.work += 1;
        self.seen += 1;
        self.placement.should_move(allocation)
    }

    /// Notes a move. The copy must be made before the original is freed, or it would get the same
    /// address.
    pub fn note_move(&mut self, from: Allocation, to: Allocation) {
        self.work += from.len / BYTES_PER_WORK;
        self.moved += 1;
        self.moved_bytes += from.len;
        self.placement.note_move(from, to);
    }

    /// Shows the buffer of a vector.
    pub(super) fn vec<T>(&mut self, vec: &mut Vec<T>) {
        let from = Allocation::of_vec(vec);
        if self.should_move(from) {
            let mut copy = Vec::with_capacity(vec.capacity());
            copy.append(vec);
            *vec = copy;
            self.note_move(from, Allocation::of_vec(vec));
        }
    }

    /// Shows boxed bytes.
    pub(super) fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        let from = Allocation::of(&**bytes);
        if self.should_move(from) {
            *bytes = bytes.clone();
            self.note_move(from, Allocation::of(&**bytes));
        }
    }

    /// Shows a box.
    pub(crate) fn boxed<T>(&mut self, boxed: Box<T>) -> Box<T> {
        let from = Allocation::of(&*boxed);
        if !self.should_move(from) {
            return boxed;
        }
        let copy = Box::new(*boxed);
        self.note_move(from, Allocation::of(&*copy));
        copy
    }

    /// Shows an `Arc` that is not shared, and returns its content. `copy` makes its replacement.
    pub fn arc<'v, T: ?Sized>(
        &mut self,
        arc: &'v mut Arc<T>,
        copy: impl FnOnce(&mut T) -> Arc<T>,
    ) -> Option<&'v mut T> {
        let from = Allocation::of_arc(arc);
        let content = Arc::get_mut(arc)?;
        if self.should_move(from) {
            *arc = copy(content);
            self.note_move(from, Allocation::of_arc(arc));
        }
        Arc::get_mut(arc)
    }
}
