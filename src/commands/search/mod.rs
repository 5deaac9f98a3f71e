//! The commands of search. Replies and errors are those of RediSearch 2.10. The module `search` has
//! the data structures that they change and read.
//!
//! | file | holds |
//! |---|---|
//! | `ft_…` | the command of that name: its row, parser, execution, merge and reply |
//! | `change` | the trait of a command that changes the catalog, and so enters the log |
//! | `request` | the trait of a query, which never enters the log |
//! | `selection` | the query and the options that FT.SEARCH and FT.AGGREGATE share |
//! | `returned`, `excerpts` | the fields of a hit; HIGHLIGHT and SUMMARIZE |
//! | `labels` | TS.QUERYINDEX, TS.MGET, TS.MRANGE and TS.MREVRANGE |
//! | `temporary` | the renewal and the expiry of temporary indexes |
//! | `fit` | the record of whether an index fits into a group's memory |
//! | `replies` | shared parts of replies |
//!
//! A new query needs its file, and its rows in [`SEARCH_ROWS`]. A new change needs its file, its
//! rows in `ROWS`, and its name in [`CatalogChange`].

mod change;
mod cutoffs;
mod excerpts;
mod fit;
mod ft_add;
mod ft_aggregate;
mod ft_alias;
mod ft_alter;
mod ft_create;
mod ft_cursor;
mod ft_dict;
mod ft_dropindex;
mod ft_explain;
mod ft_get;
mod ft_hybrid;
mod ft_info;
mod ft_list;
mod ft_profile;
mod ft_search;
mod ft_spellcheck;
mod ft_synonyms;
mod ft_tagvals;
mod labels;
mod replies;
mod request;
mod returned;
mod selection;
mod temporary;
#[cfg(test)]
mod tests;

pub use change::ChangeCatalog;
pub use cutoffs::{CUTOFFS_ROW, cutoffs_in, cutoffs_words, needs_no_cutoffs};
pub use fit::NoteIndexFit;
pub use ft_add::{FtAdd, FtAdoptFields, INDEX_CHECK_ROW, index_check_words};
pub use ft_alias::{FtAliasAdd, FtAliasDel, FtAliasUpdate};
pub use ft_alter::{FtAlter, FtAlterNewer};
pub use ft_create::FtCreate;
pub use ft_cursor::{delete_cursor_words, retry_in_batches};
pub use ft_dict::FtDictChange;
pub use ft_dropindex::{
    DROP_DOCUMENTS_ROWS, FtDropIndex, downgrade_query, drop_documents_row, drop_documents_words,
};
pub use ft_synonyms::FtSynUpdate;
pub use labels::{LabelPartial, LabelQuery, LabelResponse, LabelScope, SeriesShard};
pub use request::{
    CatalogReader, IndexHandler, IndexShard, POSITION_ROW, ParsedRequest, PendingMerge,
    SearchCaller, SearchHandler, SearchRequest, SearchResponse, SearchRow, SearchTarget,
    decode_query_part,
};
pub use temporary::{DeleteDropped, ExpireIndex, RenewIndex};

use nodesync_search::Error;
use nodesync_search::words::{quoted, unsupported};

use super::operation::{Opcodes, opcode_end, operations, peek_tag, positions};

pub(super) const ROWS: &[&[super::table::Row]] = &[
    ft_add::ROWS,
    ft_alias::ROWS,
    ft_alter::ROWS,
    ft_create::ROWS,
    ft_dict::ROWS,
    ft_dropindex::ROWS,
    ft_synonyms::ROWS,
];

/// The rows of the commands that stay out of the log, file by file.
pub const SEARCH_ROWS: &[&[SearchRow]] = &[
    ft_aggregate::ROWS,
    ft_cursor::ROWS,
    ft_dict::SEARCH_ROWS,
    ft_explain::ROWS,
    ft_get::ROWS,
    ft_hybrid::ROWS,
    ft_info::ROWS,
    ft_list::ROWS,
    ft_profile::ROWS,
    ft_search::ROWS,
    ft_spellcheck::ROWS,
    ft_synonyms::SEARCH_ROWS,
    ft_tagvals::ROWS,
    labels::ROWS,
];

operations! {
    /// The command in a [`ChangeCatalog`].
    enum CatalogChange, each each_catalog_change, opcode peek_tag;
    FtAdoptFields(FtAdoptFields<'a>),
    FtAliasAdd(FtAliasAdd<'a>),
    FtAliasDel(FtAliasDel<'a>),
    FtAliasUpdate(FtAliasUpdate<'a>),
    FtAlter(FtAlter<'a>),
    FtAlterNewer(FtAlterNewer<'a>),
    FtCreate(FtCreate<'a>),
    FtDictChange(FtDictChange<'a>),
    FtDropIndex(FtDropIndex<'a>),
    RenewIndex(RenewIndex<'a>),
    ExpireIndex(ExpireIndex<'a>),
    FtSynUpdate(FtSynUpdate<'a>),
    NoteIndexFit(NoteIndexFit<'a>),
}

/// The row with this name in upper or lower case, among the commands that stay out of the log.
pub fn search_row(name: &[u8]) -> Result<&'static SearchRow, Error> {
    let internal = DROP_DOCUMENTS_ROWS.iter().chain([
        CUTOFFS_ROW,
        ft_cursor::BATCH_ROW,
        ft_spellcheck::SIMILAR_WORDS_ROW,
    ]);
    let mut rows = SEARCH_ROWS.iter().copied().flatten().chain(internal);
    // A group with a newer program may send a query that this one does not know.
    rows.find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()))
        .ok_or_else(|| unsupported(&quoted(name)))
}
