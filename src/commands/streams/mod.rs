//! Commands on streams. The rules, the order of the checks and the texts of the errors are Redis's.
//!
//! The bytes of these commands have a second level of tags. So the family has one edit and one
//! query, and each holds an enum of this file. Only XREAD and XREADGROUP name several keys.
//!
//! | file | holds |
//! |---|---|
//! | `x…` | the command of that name |
//! | `edit`, `query` | the edit and the query, and the traits of the commands in them |
//! | `args`, `outcomes` | shared arguments and outcomes |
//! | `groups` | what the commands on consumer groups share |
//! | `idle` | the option CLAIM of XREADGROUP |
//! | `cold` | the pages that a change needs of a partly cold stream |
//! | `awaited` | the queries that a blocked client needs |
//! | `polls` | the probe of a consumer that may get nothing, and the note that it was seen |

mod args;
mod awaited;
mod cold;
mod edit;
mod groups;
mod idle;
mod outcomes;
mod polls;
mod query;
mod xack;
mod xadd;
mod xautoclaim;
mod xcfgset;
mod xclaim;
mod xdel;
mod xdelex;
mod xgroup;
mod xinfo;
mod xlen;
mod xnack;
mod xpending;
mod xrange;
mod xread;
mod xreadgroup;
mod xsetid;
mod xtrim;

pub use awaited::{CountAfter, CountClaimable, CountUndelivered};
pub use edit::{StreamEdit, StreamStep};
pub use groups::{DeleteStrategy, GroupConsumer};
pub use idle::XReadIdle;
pub use polls::{PolledEntries, ProbeConsumer, TouchConsumers};
pub use query::StreamQuery;
pub use xack::XAck;
pub use xadd::{Idmp, NewId, XAdd};
pub use xautoclaim::XAutoClaim;
pub use xcfgset::XCfgSet;
pub use xclaim::{ClaimOptions, DeliveryTime, XClaim};
pub use xdel::XDel;
pub use xdelex::XDelEx;
pub use xgroup::{
    XGroupCreate, XGroupCreateConsumer, XGroupDelConsumer, XGroupDestroy, XGroupSetId,
};
pub use xinfo::{XInfoConsumers, XInfoGroups, XInfoStream};
pub use xlen::XLen;
pub use xnack::{NackMode, XNack};
pub use xpending::{XPending, XPendingSummary};
pub use xrange::XRange;
pub use xread::{ReadFrom, StreamSource, XRead};
pub use xreadgroup::XReadGroup;
pub use xsetid::XSetId;
pub use xtrim::{StreamTrim, TrimStrategy, XTrim};

use super::operation::{Opcodes, opcode_end, operations, peek_tag, positions};

#[rustfmt::skip]
pub(super) const ROWS: &[&[super::table::Row]] = &[
    xack::ROWS, xadd::ROWS, xautoclaim::ROWS, xcfgset::ROWS, xclaim::ROWS, xdel::ROWS, xdelex::ROWS,
    xgroup::ROWS, xinfo::ROWS, xlen::ROWS, xnack::ROWS, xpending::ROWS, xrange::ROWS, xread::ROWS,
    xsetid::ROWS, xtrim::ROWS,
];

operations! {
    /// The command in a [`StreamEdit`].
    enum StreamChange, each each_change, opcode peek_tag;
    XAck(XAck<'a>),
    XAdd(XAdd<'a>),
    XAutoClaim(XAutoClaim<'a>),
    XCfgSet(XCfgSet),
    XClaim(XClaim<'a>),
    XDel(XDel),
    XDelEx(XDelEx<'a>),
    XGroupCreate(XGroupCreate<'a>),
    XGroupCreateConsumer(XGroupCreateConsumer<'a>),
    XGroupDelConsumer(XGroupDelConsumer<'a>),
    XGroupDestroy(XGroupDestroy<'a>),
    XGroupSetId(XGroupSetId<'a>),
    XNack(XNack<'a>),
    XReadGroup(XReadGroup<'a>),
    XReadIdle(XReadIdle<'a>),
    XSetId(XSetId),
    XTrim(XTrim),
    StreamStep(StreamStep<'a>),
    TouchConsumers(TouchConsumers<'a>),
}

operations! {
    /// The command in a [`StreamQuery`].
    enum StreamQuestion, each each_question, opcode peek_tag;
    XInfoConsumers(XInfoConsumers<'a>),
    XInfoGroups(XInfoGroups),
    XInfoStream(XInfoStream),
    XLen(XLen),
    XPending(XPending<'a>),
    XPendingSummary(XPendingSummary<'a>),
    XRange(XRange),
    CountAfter(CountAfter),
    CountClaimable(CountClaimable<'a>),
    CountUndelivered(CountUndelivered<'a>),
    ProbeConsumer(ProbeConsumer<'a>),
}
