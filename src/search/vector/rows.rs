//! Rows of one length in copy-on-write pages.

use std::sync::Arc;

use nodesync_base::values::relocatable;

use crate::shared::SharedVec;

/// The number of a row. A vector's row is also its node in the graph.
pub type RowId = u32;

/// The counts of an `Arc`, which share an allocation with the page.
pub const ARC_HEADER: usize = 2 * size_of::<usize>();

/// A table whose rows have a length that is known only at run time. A row lies in one page, so it
/// is one slice.
#[derive(Clone)]
pub struct Rows<T> {
    pages: SharedVec<Arc<[T]>>,
    row_len: usize,
    rows_per_page: u32,
    len: u32,
}

relocatable!(impl[T: Copy] struct Rows<T> { pages });

impl<T: Copy + Default> Rows<T> {
    /// An empty table. A page fills an allocation of `page_bytes`, or holds one longer row.
    pub fn new(row_len: usize, page_bytes: usize) -> Rows<T> {
        let rows_per_page = ((page_bytes - ARC_HEADER) / (row_len * size_of::<T>())).max(1) as u32;
        Rows { pages: SharedVec::default(), row_len, rows_per_page, len: 0 }
    }

    pub fn len(&self) -> u32 {
        self.len
    }

    /// The page of a row, and the row's start in it.
    #[inline]
    fn locate(&self, row: RowId) -> (usize, usize) {
        ((row / self.rows_per_page) as usize, (row % self.rows_per_page) as usize * self.row_len)
    }

    #[inline]
    pub fn get(&self, row: RowId) -> &[T] {
        let (page, start) = self.locate(row);
        &self.pages[page][start..][..self.row_len]
    }

    pub fn get_mut(&mut self, row: RowId) -> &mut [T] {
        let (page, start) = self.locate(row);
        &mut Arc::make_mut(&mut self.pages[page])[start..][..self.row_len]
    }

    /// Adds a row with unspecified contents, and returns it.
    pub fn push(&mut self) -> &mut [T] {
        let (page, start) = self.locate(self.len);
        let page_len = self.rows_per_page as usize * self.row_len;
        if page == self.pages.len() {
            // The first page grows by doubling, so that a small index stays small.
            let len = if page == 0 { self.row_len } else { page_len };
            self.pages.push(std::iter::repeat_n(T::default(), len).collect());
        } else if start == self.pages[page].len() {
            let mut grown = self.pages[page].to_vec();
            grown.resize(page_len.min(2 * start), T::default());
            self.pages[page] = grown.into();
        }
        self.len += 1;
        self.get_mut(self.len - 1)
    }

    /// Removes the last row.
    pub fn pop(&mut self) {
        self.len -= 1;
        if self.len.is_multiple_of(self.rows_per_page) {
            self.pages.pop();
        }
    }

    /// Overwrites the row `to` with the row `from`.
    pub fn copy(&mut self, from: RowId, to: RowId) {
        let contents = self.get(from).to_vec();
        self.get_mut(to).copy_from_slice(&contents);
    }

    pub fn memory(&self) -> usize {
        // The first page is smaller than the others only while it is alone.
        let page_bytes = self.pages.get(0).map_or(0, |page| ARC_HEADER + size_of_val(&**page));
        self.pages.memory() + self.pages.len() * page_bytes
    }
}
