//! A file of a [`Disk`] as a stream of bytes.

use std::io::{self, Read};
use std::sync::Arc;

use super::Disk;

/// Reads a file sequentially.
#[derive(Debug)]
pub struct FileReader<D: Disk> {
    disk: Arc<D>,
    file: D::File,
    offset: u64,
}

impl<D: Disk> FileReader<D> {
    /// A reader at the beginning of `file`.
    pub fn new(disk: Arc<D>, file: D::File) -> FileReader<D> {
        FileReader { disk, file, offset: 0 }
    }

    /// The open file.
    pub fn file(&self) -> &D::File {
        &self.file
    }

    /// Continues at this offset.
    pub fn set_offset(&mut self, offset: u64) {
        self.offset = offset;
    }
}

impl<D: Disk> Read for FileReader<D> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.disk.read_at(&self.file, self.offset, bytes)?;
        self.offset += len as u64;
        Ok(len)
    }
}
