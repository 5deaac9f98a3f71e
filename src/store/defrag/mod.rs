//! Active defragmentation: moves surviving values out of the allocator's sparse pages.
//!
//! The allocator gives each of its pages to one class of sizes, and takes it back only when it is
//! empty. So after many deletions a few values keep all those pages resident, and values of other
//! sizes need new ones.
//!
//! A *cycle* walks over the store twice. The first walk adds up the live bytes of each page. If
//! that finds enough waste, the second one copies the allocations that lie in sparse pages. Each
//! node does this for itself, between entries. Only addresses change, so no version, digest or size
//! does, and no event fires.
//!
//! | module | job |
//! |---|---|
//! | `cursor` | walks over the slots and the indexes in short steps |
//! | `occupancy` | knows the pages, and chooses the allocations that move |
//! | `schedule` | decides when a cycle begins |

pub mod cursor;
pub mod occupancy;
pub mod schedule;
