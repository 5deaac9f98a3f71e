//! Brings what commands are about to touch of several collections into the cache. The way to a page
//! of one collection waits for memory at each level. Here all ways take each step together.

use std::hint::black_box;

use super::pages::Pages;
use super::tree::{Descent, Goal, Tree};
use super::{CollectionRef, Kind, Score, hash};

/// The entries that a command is about to touch.
#[derive(Clone, Copy, Debug, Default)]
pub enum PrefetchHint<'a> {
    /// None, or unknown ones.
    #[default]
    Nothing,
    /// The first ones.
    Front,
    /// The last ones.
    Back,
    /// A field or a member.
    Name(&'a [u8]),
    /// The members from a score on.
    Score(Score),
    /// A member, and its new place among the scores.
    Scored(&'a [u8], Score),
}

/// Reads the ways to the pages that commands will need in large collections.
pub fn prefetch<'a>(hints: impl Iterator<Item = (CollectionRef<'a>, PrefetchHint<'a>)>) {
    let mut ways = Vec::new();
    for (collection, hint) in hints {
        // Most collections have only one page, and so no way to it.
        if let Pages::Tree(entries) = collection.entries {
            ways.extend(ways_in(entries, collection, hint).into_iter().flatten());
        }
    }
    let mut sum = 0;
    while !ways.is_empty() {
        ways.retain_mut(|way| way.step(&mut sum));
    }
    black_box(sum);
}

fn ways_in<'a>(
    entries: &'a Tree,
    collection: CollectionRef<'a>,
    hint: PrefetchHint<'_>,
) -> [Option<Descent<'a>>; 2] {
    let to_name = |name| {
        let names = collection.members.unwrap_or(entries);
        (collection.kind != Kind::List).then(|| names.descent(Goal::Mark(hash(name))))
    };
    let to_score = |score: Score| Some(entries.descent(Goal::Mark(score.mark())));
    match hint {
        PrefetchHint::Nothing => [None, None],
        PrefetchHint::Front => [Some(entries.descent(Goal::First)), None],
        PrefetchHint::Back => [Some(entries.descent(Goal::Last)), None],
        PrefetchHint::Name(name) => [to_name(name), None],
        PrefetchHint::Score(score) => [to_score(score), None],
        PrefetchHint::Scored(name, score) => [to_name(name), to_score(score)],
    }
}
