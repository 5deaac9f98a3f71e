//! Commands on time series (`values/time_series`) that name their keys.
//!
//! | file | holds |
//! |---|---|
//! | `create`, `add`, `madd`, `del`, `get`, `range`, `info` | the commands |
//! | `family` | their tag, level, errors and measures of work |
//! | `settings`, `range_options` | the options of writes; those of ranges |
//! | `edit`, `write` | the change of one series; the operation that gives it a key |
//! | `pending` | the compactions that a change leaves to further steps |
//! | `cold`, `loadchunk` | the cold chunks that a change needs; the parts of an import |
//! | `replies` | samples in replies |

mod add;
mod cold;
mod create;
mod del;
mod edit;
pub(super) mod family;
mod get;
mod info;
mod loadchunk;
mod madd;
pub(super) mod pending;
mod range;
pub(super) mod range_options;
pub(super) mod replies;
mod settings;
mod write;

pub use cold::Appends;
pub(super) use edit::cost_to_add;
pub use edit::{SeriesChange, SeriesEdit};
pub use get::TsGet;
pub use info::TsInfo;
pub use madd::TsMAdd;
pub use range::TsRange;
pub use settings::SeriesSettings;
pub use write::TsWrite;

pub(super) const ROWS: &[&[super::table::Row]] = &[
    add::ROWS,
    create::ROWS,
    del::ROWS,
    get::ROWS,
    info::ROWS,
    loadchunk::ROWS,
    madd::ROWS,
    range::ROWS,
];
