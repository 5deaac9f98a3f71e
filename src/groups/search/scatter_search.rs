//! A search index covers keys in all Raft groups, so a client's query must run in each of them.
//! This file collects their partial results (*partials*, or shares), which are merged elsewhere. It
//! works in rounds of calls:
//!
//! 1. The *metadata group*, which owns the *catalog* of all indexes, sends the index's definition.
//! 2. The owner of each slot runs the query by exactly that definition, and names the slots that it
//!    has covered. The owners of the other slots are asked again. So each slot counts once, and a
//!    document is found once even while its slot moves.
//!
//! A time series query by labels skips the first step, and sends its scope in place of a
//! definition. A command that only reads the catalog, such as FT._LIST, ends after the first step.
//! The metadata group's side of that step is at the end of this file.
//!
//! Each group answers at its own applied index. For a strong query, `query_cut.rs` checks that the
//! partials fit together.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{Failure, Rejected, Unserved, parse_integer};
use nodesync_commands::{
    CUTOFFS_ROW, INDEX_CHECK_ROW, SearchHandler, decode_query_part, downgrade_query,
    needs_no_cutoffs,
};
use nodesync_protocol::{Reply, SearchCall, SearchQuery};
use nodesync_search::Definition;
use nodesync_service::retry::backoff;
use nodesync_service::{Answer, Answers, ReplyTo, Share, admit_partial, query_time};
use nodesync_store::Store;

use super::query_cut::QueryCut;
use crate::calls::{CallResult, Context, Purpose};
use crate::compat::queries;
use crate::wire::message::{Body, Call};

/// The queries under way.
#[derive(Debug, Default)]
pub(crate) struct ScatterSearches {
    searches: BTreeMap<u64, ScatterSearch>,
    last_number: u64,
}

#[derive(Debug)]
struct ScatterSearch {
    call: Arc<SearchCall>,
    reply_to: ReplyTo,
    /// The encoded definition, once it is known, and then the partials.
    parts: Vec<Bytes>,
    /// The slots that no partial covers.
    missing: SlotSet,
    /// True if the next round asks for the definition.
    needs_definition: bool,
    /// The number of unfinished calls in the current round.
    calls: usize,
    rounds: u32,
    cut: QueryCut,
    /// The beginning of the next round; `None` during a round.
    next_at: Option<Now>,
    /// No round begins after this time.
    deadline: Now,
}

impl ScatterSearches {
    /// Takes a client's command. The next [`ScatterSearches::tick`] begins it.
    pub fn take(&mut self, cx: &mut Context<'_>, call: Arc<SearchCall>, reply_to: ReplyTo) {
        self.last_number += 1;
        let scope = call.query.is_by_labels().then(|| call.scope.to_bytes());
        let search = ScatterSearch {
            call,
            reply_to,
            needs_definition: scope.is_none(),
            rounds: u32::from(scope.is_some()),
            parts: Vec::from_iter(scope),
            missing: SlotSet::new(true),
            calls: 0,
            cut: QueryCut::default(),
            next_at: Some(cx.node.now()),
            deadline: cx.deadline(),
        };
        self.searches.insert(self.last_number, search);
    }

    /// Begins the rounds that are due.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        self.searches.retain(|number, search| {
            let is_due = search.next_at.take_if(|at| *at <= now).is_some();
            let answer = if is_due { search.begin_round(cx, *number) } else { None };
            answer.map(|answer| search.end(cx, *number, answer)).is_none()
        });
    }

    /// Takes the result of a call.
    pub fn ended(&mut self, cx: &mut Context<'_>, number: u64, ended: CallResult) {
        let Some(mut search) = self.searches.remove(&number) else { return };
        search.calls -= 1;
        match search.take(cx, ended) {
            Some(answer) => search.end(cx, number, answer),
            None => _ = self.searches.insert(number, search),
        }
    }

    /// The time at which [`ScatterSearches::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.searches.values().filter_map(|search| search.next_at).min()
    }

    /// True if no query is under way.
    pub fn is_idle(&self) -> bool {
        self.searches.is_empty()
    }

    /// Answers all clients, because the node ends.
    pub fn refuse_all(&mut self, answers: &mut Answers) {
        for search in mem::take(&mut self.searches).into_values() {
            answers.push(search.reply_to, Answer::Unserved(Rejected::Stopping.into()));
        }
    }
}

impl ScatterSearch {
    fn end(&self, cx: &mut Context<'_>, number: u64, answer: Answer) {
        self.cut.end(cx, number);
        cx.answers.push(self.reply_to.clone(), answer);
    }

    /// Makes the calls of a round. Returns the client's answer if that is known without them.
    fn begin_round(&mut self, cx: &mut Context<'_>, number: u64) -> Option<Answer> {
        let purpose = Purpose::Search(number);
        let query = &self.call.query;
        self.rounds += 1;
        if matches!(self.call.row.handler, SearchHandler::Catalog(_)) {
            return self.ask_for_catalog(cx, purpose);
        }
        if self.needs_definition {
            let group = cx.hints.metadata_group();
            let names_index = !matches!(self.call.row.handler, SearchHandler::Names(_));
            let index = names_index.then(|| query.index().to_vec().into());
            // An eventual connection reads its own group without a ReadIndex.
            let is_local = group == cx.hints.own() && !query.is_strong;
            let call = match cx.hints.level(group) {
                _ if is_local => {
                    let found = definitions(cx.node.store(), index.as_ref());
                    return self.take(cx, Ok(found));
                }
                None => return self.end_round(cx),
                // A heard feature level (the newest format that a group understands) is only a
                // lower bound: the group may have been upgraded, and have an index by now. Older
                // programs know this call, which reads the current level.
                Some(level) if !level.rules().has_search => Call::Metadata,
                Some(_) => Call::Definitions(index),
            };
            cx.call(group, call, purpose, cx.deadline());
            self.calls += 1;
            return None;
        }
        // A query that has got partials during an upgrade goes on without checks.
        if query.is_strong && self.parts.len() == 1 {
            self.cut.begin_round(cx, number, &|| prefixes(&self.call, &self.parts[0]));
        }
        let mut by_group: BTreeMap<_, SlotSet> = BTreeMap::new();
        for (slots, owner) in cx.hints.owners().runs() {
            by_group.entry(owner.group).or_default().set(slots, true);
        }
        let time = time_limit(query).unwrap_or(cx.settings.request_timeout);
        for (group, owned) in by_group {
            let slots = owned.and(&self.missing);
            // A later round asks a group whose level is not known yet.
            let Some(level) = cx.hints.level(group).filter(|_| !slots.is_empty()) else { continue };
            let is_too_new = |level| queries::is_too_new(&self.call, &self.parts[0], level);
            if !level.rules().has_search || cx.hints.reached_level(group).is_some_and(is_too_new) {
                return Some(reply(Reply::of_failure(Failure::OwnerNotUpgraded)));
            }
            let mut query = query.clone();
            let definition = self.parts[0].clone();
            downgrade_query(&mut query.words, cx.hints.reached_level(group).unwrap_or(level));
            let millis = time.as_millis() as u64;
            let call = match self.cut.check(cx, group) {
                Some(check) => Call::CheckedSearch { query, definition, slots, millis, check },
                None => Call::Search { query, definition, slots, millis },
            };
            // The member may wait for its index before the query begins.
            cx.call(group, call, purpose, cx.deadline() + time);
            self.calls += 1;
        }
        self.end_round(cx)
    }

    /// Asks the metadata group for the part of the catalog that the words name.
    fn ask_for_catalog(&mut self, cx: &mut Context<'_>, purpose: Purpose) -> Option<Answer> {
        let group = cx.hints.metadata_group();
        let query = &self.call.query;
        let is_old = |group| cx.hints.level(group).is_some_and(|level| !level.rules().has_lexicon);
        if is_old(group) || cx.hints.owners().runs().any(|(_, owner)| is_old(owner.group)) {
            return Some(reply(Reply::of_failure(Failure::OwnerNotUpgraded)));
        }
        // A node that has just started knows no levels. A command that only checks them waits for
        // the gossip.
        let checks_levels = self.call.row == INDEX_CHECK_ROW && query.words.len() == 1;
        let is_unheard = |group| cx.hints.level(group).is_none();
        if checks_levels && cx.hints.owners().runs().any(|(_, owner)| is_unheard(owner.group)) {
            return self.end_round(cx);
        }
        if group == cx.hints.own() && !query.is_strong {
            let found = catalog_part(cx.node.store(), &query.words[1..]);
            return self.take(cx, Ok(found));
        }
        if cx.hints.level(group).is_some() {
            cx.call(group, Call::CatalogPart(query.words[1..].to_vec()), purpose, cx.deadline());
            self.calls += 1;
        }
        self.end_round(cx)
    }

    /// Takes the result of a call. Returns the client's answer if that is known now.
    fn take(&mut self, cx: &mut Context<'_>, ended: CallResult) -> Option<Answer> {
        let handler = self.call.row.handler;
        match ended {
            // At its ReadIndex the group was too old for indexes. The first level proves nothing:
            // a restored group begins there, with the indexes of its backup.
            Ok(Body::Description(description))
                if description.level.rules().has_groups
                    && !description.level.rules().has_search =>
            {
                return self.take(cx, Ok(Body::Definitions(Vec::new())));
            }
            Ok(Body::Description(description)) => cx.hints.raise_level(&description),
            Ok(Body::Definitions(names)) if let SearchHandler::Names(list) = handler => {
                return Some(reply(list(&names)));
            }
            Ok(Body::Definitions(found))
                if matches!(handler, SearchHandler::Position | SearchHandler::Catalog(_)) =>
            {
                return Some(Answer::Shares(found));
            }
            // FT.CUTOFFS is an internal query before a change of an index, which may not need it.
            Ok(Body::Definitions(found))
                if self.call.row == CUTOFFS_ROW
                    && needs_no_cutoffs(&self.call.query.words, found.first()) =>
            {
                return Some(reply(Reply::OK));
            }
            Ok(Body::Definitions(found))
                if found.is_empty()
                    && let SearchHandler::Index(handler) = handler =>
            {
                let error = (handler.unknown_index)(self.call.query.index());
                return Some(reply(Reply::error(error.0)));
            }
            Ok(Body::Definitions(found)) => {
                if self.parts.first() != found.first() {
                    self.parts = found;
                    self.missing = SlotSet::new(true);
                }
                self.needs_definition = false;
            }
            Ok(Body::Searched(Share::Done { slots, partial })) if !slots.is_empty() => {
                match admit_partial(partial, &self.parts, cx.node.store().working_memory()) {
                    Ok(partial) => self.parts.push(partial),
                    Err(refusal) => return Some(reply(refusal)),
                }
                self.missing = self.missing.without(&slots);
                if !self.cut.is_contended() {
                    self.deadline = cx.deadline();
                }
            }
            Ok(Body::Searched(Share::Crossed { log, applied })) => {
                self.cut.note_crossing(cx, log, applied);
                // The group may have spent the time on building its index.
                if !self.cut.is_contended() {
                    self.deadline = cx.deadline();
                }
            }
            Ok(Body::Searched(Share::OtherDefinition)) => self.needs_definition = true,
            Ok(Body::Searched(Share::Failed(error))) => return Some(reply(error)),
            // The slots are frozen or have left, or another group keeps the metadata by now.
            Ok(Body::Searched(Share::Done { .. }) | Body::Done(_)) => {}
            Ok(_) => return Some(reply(Reply::of_failure(Failure::OwnerNotUpgraded))),
            Err(Unserved::Rejected(reason)) => return Some(Answer::Unserved(reason.into())),
            // A query changes nothing, so it is never in doubt.
            Err(Unserved::Unknown(_)) => return Some(Answer::Unserved(Rejected::NoOwner.into())),
        }
        self.end_round(cx)
    }

    /// Plans the next round once this one has no calls left, or returns the client's answer.
    fn end_round(&mut self, cx: &Context<'_>) -> Option<Answer> {
        if self.calls > 0 {
            return None;
        }
        let is_complete = self.missing.is_empty();
        if !self.cut.end_round(is_complete) {
            self.parts.truncate(1);
            self.missing = SlotSet::new(true);
        } else if is_complete {
            return Some(Answer::Shares(mem::take(&mut self.parts)));
        }
        // The round that asks for the definition needs no pause, nor does a complete probe.
        let attempts = if is_complete { 0 } else { self.rounds - 1 };
        self.next_at = Some(cx.node.now() + backoff(attempts));
        (cx.node.now() >= self.deadline).then_some(Answer::Unserved(self.cut.when_overdue().into()))
    }
}

/// The prefixes of the stored names that a query reads by this encoded definition.
fn prefixes(call: &SearchCall, definition: &[u8]) -> Vec<Bytes> {
    if call.query.is_by_labels() {
        return vec![call.scope.database.qualify(b"").into()];
    }
    decode_query_part::<Definition>(definition).map(|it| it.prefixes).unwrap_or_default()
}

/// The query's TIMEOUT, found without parsing the query. A parameter of that name may mislead this
/// search, but no group's own limit depends on it.
fn time_limit(query: &SearchQuery) -> Option<Duration> {
    let pairs = query.words.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"timeout"));
    // The client's option follows the node's default, and replaces it.
    pairs.rev().find_map(|pair| u64::try_from(parse_integer(&pair[1])?).ok()).map(query_time)
}

fn reply(reply: Reply) -> Answer {
    Answer::Reply(Box::new(reply))
}

/// The response to [`Call::CatalogPart`].
pub(crate) fn catalog_part(store: &Store, words: &[Bytes]) -> Body {
    if store.layout().is_some_and(|layout| !layout.keeps_metadata()) {
        return Body::Done(false);
    }
    Body::Definitions(vec![store.catalog().part_named(words).to_bytes()])
}

/// The response to [`Call::Definitions`].
pub(crate) fn definitions(store: &Store, index: Option<&Bytes>) -> Body {
    if store.layout().is_some_and(|layout| !layout.keeps_metadata()) {
        return Body::Done(false);
    }
    let catalog = store.catalog();
    Body::Definitions(match index {
        Some(name) => catalog.get(name).iter().map(|definition| definition.to_bytes()).collect(),
        None => catalog.names(),
    })
}
