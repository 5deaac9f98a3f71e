//! Scripts run on another thread than their client's connection, and sometimes on another node.
//! This module has the types that cross that boundary: the job that a connection hands over, the
//! client's identity for `redis.call`, and the conversions between replies and Lua's values.
//!
//! | file | idea |
//! |---|---|
//! | `job` | the scripts of a pipeline, or a transaction that has one |
//! | `caller` | the client as its scripts call commands |
//! | `items`, `values` | replies as a script gets them; its result as a reply |
//! | `forward` | a job in bytes, for the Raft group that owns its keys, or for the leader |
//! | `bundle` | the leading steps of a pipeline, which travel to another group together |

pub mod bundle;
pub mod caller;
pub mod forward;
pub mod items;
pub mod job;
pub mod values;
