//! A read of one stream.

use super::outcomes::{Answer, ran};
use super::{StreamQuestion, each_question};
use crate::collections::{CollectionQuery, Queried, QueryProperties};
use crate::prelude::*;

/// The properties of a query that reads few rows, or shares them with its reply.
pub const SHORT: QueryProperties =
    QueryProperties { level: Level::STREAMS, flags: CHEAP, is_bulk: false };

/// The properties of a query that may read so many rows that no writer may wait for it.
pub const BULK: QueryProperties = QueryProperties { is_bulk: true, ..SHORT };

/// A command in a [`StreamQuestion`]. The methods are those of [`CollectionQuery`].
pub trait ReadsStream: Bindings {
    /// Its cost flags, and whether it is a bulk query.
    fn properties(&self) -> QueryProperties;

    /// An upper bound of its work at `key`, beyond that for its reply.
    fn work(&self, key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> u64;

    /// Its outcome.
    fn answer(&self, found: Queried<'_>) -> Answer;
}

/// A read of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamQuery<'a> {
    pub question: Box<StreamQuestion<'a>>,
}

encoding!(StreamQuery<'a> = 32 { question });
bindings!(StreamQuery<'_>, |it, visit| {
    each_question!(&mut *it.question, it => it.for_each_binding(visit));
});

impl<'a> StreamQuery<'a> {
    /// The command that asks this question about the stream at `key`.
    pub fn at(key: &'a [u8], question: impl Into<StreamQuestion<'a>>) -> Command<'a> {
        Query::from(StreamQuery { question: Box::new(question.into()) }).at(key, Kind::Stream)
    }
}

impl<'a> CollectionQuery<'a> for StreamQuery<'a> {
    fn properties(&self) -> QueryProperties {
        each_question!(&*self.question, it => it.properties())
    }

    fn work(&self, key: &[u8], estimate: &Estimate<'a, impl Sizes>) -> u64 {
        each_question!(&*self.question, it => it.work(key, estimate))
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        ran(each_question!(&*self.question, it => it.answer(found)))
    }
}
