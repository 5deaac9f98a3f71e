//! An array in pages.

use std::ops::{Index, IndexMut};

use nodesync_base::values::{Relocatable, relocatable};
use triomphe::Arc;

use super::ALLOCATION_BYTES;

/// The elements of a page, and the pages of a group. With a million elements, a change of a shared
/// version copies 128 elements, 128 pointers to pages and 62 pointers to groups.
const FAN_OUT: usize = 128;

type Page<T> = Arc<[T; FAN_OUT]>;
type Group<T> = Arc<[Option<Page<T>>; FAN_OUT]>;

/// An array whose versions share pages. It may have gaps, which take no memory.
#[derive(Clone)]
pub struct SharedVec<T> {
    groups: Arc<Vec<Group<T>>>,
    len: usize,
    page_count: usize,
}

relocatable!(impl[T: Relocatable] struct SharedVec<T> { groups });

impl<T> Default for SharedVec<T> {
    fn default() -> SharedVec<T> {
        SharedVec { groups: Arc::default(), len: 0, page_count: 0 }
    }
}

impl<T> SharedVec<T> {
    /// The number of elements, with those in gaps.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if it has no element.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// An element. One that was never written is `None` or the default.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&T> {
        let group = self.groups.get(index / (FAN_OUT * FAN_OUT)).filter(|_| index < self.len)?;
        Some(&group[index / FAN_OUT % FAN_OUT].as_ref()?[index % FAN_OUT])
    }

    /// The elements in order, without those for which [`SharedVec::get`] gives `None`.
    #[cfg(test)]
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        (0..self.len).filter_map(|index| self.get(index))
    }

    /// The bytes of its pages, without what the elements point to.
    pub fn memory(&self) -> usize {
        self.page_count * (ALLOCATION_BYTES + size_of::<[T; FAN_OUT]>())
            + self.groups.len() * (ALLOCATION_BYTES + FAN_OUT * size_of::<usize>())
    }
}

impl<T: Clone + Default> SharedVec<T> {
    /// An element, to change it. The array grows until it has the element.
    #[inline]
    pub fn entry(&mut self, index: usize) -> &mut T {
        self.len = self.len.max(index + 1);
        let page = page_mut(&mut self.groups, index).get_or_insert_with(|| {
            self.page_count += 1;
            Arc::new(std::array::from_fn(|_| T::default()))
        });
        &mut Arc::make_mut(page)[index % FAN_OUT]
    }

    /// Appends an element.
    pub fn push(&mut self, element: T) {
        *self.entry(self.len) = element;
    }

    /// Removes the last element.
    pub fn pop(&mut self) -> Option<T> {
        let last = self.len.checked_sub(1)?;
        let element = std::mem::take(self.entry(last));
        self.len = last;
        if last.is_multiple_of(FAN_OUT) {
            *page_mut(&mut self.groups, last) = None;
            self.page_count -= 1;
            Arc::make_mut(&mut self.groups).truncate(last.div_ceil(FAN_OUT * FAN_OUT));
        }
        Some(element)
    }
}

/// The place of an element's page, in a group that no other version shares.
#[inline]
fn page_mut<T>(groups: &mut Arc<Vec<Group<T>>>, index: usize) -> &mut Option<Page<T>> {
    let (groups, group) = (Arc::make_mut(groups), index / (FAN_OUT * FAN_OUT));
    if groups.len() <= group {
        groups.resize_with(group + 1, || Arc::new([const { None }; FAN_OUT]));
    }
    &mut Arc::make_mut(&mut groups[group])[index / FAN_OUT % FAN_OUT]
}

impl<T> Index<usize> for SharedVec<T> {
    type Output = T;

    #[inline]
    fn index(&self, index: usize) -> &T {
        self.get(index).expect("the caller has written the element")
    }
}

impl<T: Clone + Default> IndexMut<usize> for SharedVec<T> {
    #[inline]
    fn index_mut(&mut self, index: usize) -> &mut T {
        assert!(index < self.len, "the caller has written the element");
        self.entry(index)
    }
}
