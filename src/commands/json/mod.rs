//! Commands on JSON documents (`values/json.rs`). Replies and errors are those of RedisJSON 2.8.
//!
//! The node that receives a command parses its values, and the log holds their encoding. So a bad
//! text never reaches the log, and replicas depend on no parser of JSON.

mod arrays;
mod arrindex;
mod del;
mod edit;
mod get;
mod inspect;
mod mset;
mod scalars;
mod set;
mod target;

pub use arrays::{JsonArrInsert, JsonArrPop, JsonArrTrim};
pub use arrindex::JsonArrIndex;
pub use del::{JsonClear, JsonDel};
pub use get::{JsonGet, JsonMGet};
pub use inspect::JsonInspect;
pub use mset::JsonMSet;
pub use scalars::{JsonNumOp, JsonStrAppend, JsonToggle, NumOperator};
pub use set::JsonSet;

pub(super) const ROWS: &[&[super::table::Row]] = &[
    arrays::ROWS,
    arrindex::ROWS,
    del::ROWS,
    get::ROWS,
    inspect::ROWS,
    mset::ROWS,
    scalars::ROWS,
    set::ROWS,
];
