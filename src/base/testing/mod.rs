//! Support for the unit tests of other crates.

mod page_store;

pub use page_store::PageStore;

/// The rounds of a long unit test: a quarter of them, unless `NODESYNC_LONG=1` asks for all.
pub fn rounds(all: u64) -> u64 {
    if std::env::var("NODESYNC_LONG").is_ok_and(|value| value == "1") { all } else { all / 4 }
}
