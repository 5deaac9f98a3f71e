//! The rows and the parser of TS.QUERYINDEX, TS.MGET, TS.MRANGE and TS.MREVRANGE.

use nodesync_base::values::time_series::{Aggregator, RangeQuery};
use nodesync_search::Error;
use nodesync_search::labels::LabelFilter;
use nodesync_search::words::is_keyword;

use crate::search::request::{SearchHandler, SearchRow};
use crate::table::{Args, NO_KEY, Reply, spec, wrong_count};
use crate::time_series::family::unknown_option;
use crate::time_series::range_options::RangeParser;

const RANGE_SYNTAX: &str = "from to [LATEST] [FILTER_BY_TS timestamp...] \
    [FILTER_BY_VALUE min max] [WITHLABELS] [SELECTED_LABELS label...] [COUNT count] [ALIGN align] \
    [AGGREGATION aggregators duration] [BUCKETTIMESTAMP position] [EMPTY] FILTER expression... \
    [GROUPBY label REDUCE reducer]";

/// The words that end the list of SELECTED_LABELS.
const AFTER_LABELS: [&str; 7] =
    ["filter", "withlabels", "count", "align", "aggregation", "filter_by_ts", "filter_by_value"];

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    row("ts.queryindex", -2, "Returns the keys of the time series that match a filter.")
        .syntax("expression..."),
    row("ts.mget", -3, "Returns the newest sample of each time series that matches a filter.")
        .syntax("[LATEST] [WITHLABELS] [SELECTED_LABELS label...] FILTER expression..."),
    row("ts.mrange", -5, "Returns a range of each time series that matches a filter.")
        .syntax(RANGE_SYNTAX),
    row("ts.mrevrange", -5, "Returns a reversed range of each time series that matches a filter.")
        .syntax(RANGE_SYNTAX),
];

const fn row(name: &'static str, arity: i8, summary: &'static str) -> SearchRow {
    // The entry of a script could not notice a series that has begun to match since its run.
    spec(name, arity, "readonly noscript", NO_KEY, SearchHandler::Labels, "timeseries", summary)
        .categories("@read @timeseries")
}

/// One of these commands.
#[derive(Debug)]
pub struct LabelQuery<'a> {
    pub filter: LabelFilter,
    pub(super) samples: WantedSamples,
    pub(super) labels: WantedLabels<'a>,
    pub(super) group_by: Option<GroupBy<'a>>,
}

#[derive(Debug)]
pub(super) enum WantedSamples {
    None,
    Newest { wants_latest: bool },
    Range(RangeQuery),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum WantedLabels<'a> {
    None,
    All,
    Selected(&'a [&'a [u8]]),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct GroupBy<'a> {
    pub label: &'a [u8],
    pub reducer: Aggregator,
}

impl<'a> LabelQuery<'a> {
    /// True for the name of such a command, in upper or lower case.
    pub fn has_name(name: &[u8]) -> bool {
        ROWS.iter().any(|row| is_keyword(name, row.name))
    }

    /// Reads all words, the command's name first. They may come from another group.
    pub fn parse(words: &'a [&'a [u8]]) -> Result<LabelQuery<'a>, Reply> {
        let name = words.first().copied().unwrap_or_default();
        let row = ROWS.iter().find(|row| is_keyword(name, row.name));
        let row = row.ok_or_else(|| unknown_option(name))?;
        if !row.takes(words.len()) {
            return Err(wrong_count(row.name));
        }
        match row.name {
            "ts.queryindex" => {
                LabelQuery::new(&words[1..], WantedSamples::None, WantedLabels::None)
            }
            "ts.mget" => LabelQuery::parse_mget(words),
            name => LabelQuery::parse_range(name, words),
        }
    }

    /// True with LATEST.
    pub fn is_latest(&self) -> bool {
        match &self.samples {
            WantedSamples::None => false,
            WantedSamples::Newest { wants_latest } => *wants_latest,
            WantedSamples::Range(range) => range.wants_latest,
        }
    }

    /// The aggregators of AGGREGATION.
    pub(super) fn aggregators(&self) -> &[Aggregator] {
        match &self.samples {
            WantedSamples::Range(RangeQuery { aggregation: Some(it), .. }) => &it.aggregators,
            _ => &[],
        }
    }

    fn new(
        expressions: &[&[u8]],
        samples: WantedSamples,
        labels: WantedLabels<'a>,
    ) -> Result<LabelQuery<'a>, Reply> {
        let filter = LabelFilter::parse(expressions).map_err(|Error(text)| Reply::error(text))?;
        Ok(LabelQuery { filter, samples, labels, group_by: None })
    }

    fn parse_mget(words: &'a [&'a [u8]]) -> Result<LabelQuery<'a>, Reply> {
        let filter_at = position(words, "filter").ok_or_else(|| wrong_count("ts.mget"))?;
        let (mut labels, mut at) = (WantedLabels::None, 1);
        while at < filter_at {
            at += if is_keyword(words[at], "latest") { 1 } else { labels.take(&words[at..])? };
        }
        // As in Redis, LATEST also counts among the selected labels.
        let wants_latest = position(&words[..filter_at], "latest").is_some();
        LabelQuery::new(&words[filter_at + 1..], WantedSamples::Newest { wants_latest }, labels)
    }

    fn parse_range(name: &'static str, words: &'a [&'a [u8]]) -> Result<LabelQuery<'a>, Reply> {
        let mut parser = RangeParser::new(words[1], words[2], name == "ts.mrevrange")?;
        let filter_at =
            position(words, "filter").ok_or_else(|| refusal("missing FILTER argument"))?;
        let filter_end = position(words, "groupby").unwrap_or(words.len());
        if filter_end < filter_at {
            return Err(refusal("GROUPBY should always come after filter"));
        }
        let (request, spans) = Args::join(&words[..=filter_at]).ok_or_else(|| wrong_count(name))?;
        let (mut labels, mut at) = (WantedLabels::None, 3);
        while at < filter_at {
            if !parser.take(Args::new(&request, &spans), &mut at)? {
                at += labels.take(&words[at..])?;
            }
        }
        let wants_latest = position(&words[..filter_at], "latest").is_some();
        let samples = WantedSamples::Range(RangeQuery { wants_latest, ..parser.finish()? });
        if filter_end == filter_at + 1 {
            return Err(refusal("missing labels for filter argument"));
        }
        let mut query = LabelQuery::new(&words[filter_at + 1..filter_end], samples, labels)?;
        match words[filter_end..] {
            [] => {}
            [_, label, reduce, reducer] if is_keyword(reduce, "reduce") => {
                if query.aggregators().len() > 1 {
                    return Err(refusal(
                        "GROUPBY is not allowed when multiple aggregators are specified",
                    ));
                }
                query.group_by = Some(GroupBy { label, reducer: parse_reducer(reducer)? });
            }
            _ => return Err(wrong_count(name)),
        }
        Ok(query)
    }
}

impl<'a> WantedLabels<'a> {
    /// Reads the option with which `words` begin, and returns the number of its words.
    fn take(&mut self, words: &'a [&'a [u8]]) -> Result<usize, Reply> {
        let (wanted, len) = if is_keyword(words[0], "withlabels") {
            (WantedLabels::All, 1)
        } else if is_keyword(words[0], "selected_labels") {
            let is_label = |word: &&&[u8]| !AFTER_LABELS.iter().any(|it| is_keyword(word, it));
            let len = words.iter().take_while(is_label).count();
            (WantedLabels::Selected(&words[1..len]), len)
        } else {
            return Err(unknown_option(words[0]));
        };
        match (*self, wanted) {
            (_, WantedLabels::Selected([])) => {
                Err(refusal("SELECT_LABELS should have at least 1 parameter"))
            }
            (WantedLabels::None, _) | (WantedLabels::All, WantedLabels::All) => {
                *self = wanted;
                Ok(len)
            }
            _ => Err(refusal("cannot accept WITHLABELS and SELECT_LABELS together")),
        }
    }
}

fn parse_reducer(name: &[u8]) -> Result<Aggregator, Reply> {
    match Aggregator::named(name) {
        // The values of a group have one timestamp, and so no order.
        None | Some(Aggregator::First | Aggregator::Last | Aggregator::Twa) => {
            Err(refusal("Invalid reducer type"))
        }
        Some(reducer) => Ok(reducer),
    }
}

fn position(words: &[&[u8]], keyword: &str) -> Option<usize> {
    words.iter().position(|word| is_keyword(word, keyword))
}

fn refusal(text: &str) -> Reply {
    Reply::error(format!("ERR TSDB: {text}"))
}
