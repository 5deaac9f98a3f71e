//! Loads values that tiering has moved to the disk, before a command needs them.
//!
//! | module | job |
//! |---|---|
//! | `load_wait` | lets a write or a reply wait for the memory of its values |
//! | `write_loads` | loads the cold values of a write before it is proposed |
//!
//! No disk read may happen under a slot's lock, and a failed read must leave the value intact. So
//! an edit loads its pages first. Frequent edits, such as a push or an HSET of one field, know
//! their pages from their arguments. Any other edit runs on a clone, which loads exactly the pages
//! that it needs. DEL, plain SET, flushes, eviction and the expiry of a key read nothing.
//!
//! All versions of a collection share their loaded pages, so the reply to a stalled client could
//! keep them for ever. When loaded pages fill the cache, the stored version therefore stops sharing
//! them.

pub mod load_wait;
pub mod write_loads;
