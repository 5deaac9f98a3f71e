//! The requests of the [bank](nodesync_sim::bank), over real connections.

use nodesync_base::rng::Rng;
use nodesync_client::{Connection, Error, encode};
use nodesync_sim::bank::{Bank, Job, Reply, Request};
use nodesync_sim::linearizability::Seen;
use nodesync_sim::serializability::End;
use parking_lot::Mutex;

use crate::tools::verify::history::{Fate, Tickets, as_contract_error};

/// A client of the bank.
pub struct Teller<'a> {
    pub bank: &'a Mutex<Bank>,
    pub tickets: &'a Tickets,
    pub connection: &'a mut Connection,
}

/// A reply in the bank's terms.
pub fn convert(reply: nodesync_client::Reply) -> Reply {
    Ok(match reply {
        nodesync_client::Reply::Simple(_) => Seen::Done,
        nodesync_client::Reply::Nil => Seen::Nil,
        nodesync_client::Reply::Integer(number) => Seen::Integer(number),
        nodesync_client::Reply::Bulk(value) => Seen::Value(value),
        nodesync_client::Reply::Array(items) => {
            Seen::List(items.into_iter().map(convert).collect::<Result<_, _>>()?)
        }
        nodesync_client::Reply::Error(text) => return Err(as_contract_error(text)),
        other => return Err(format!("{other:?}")),
    })
}

impl Teller<'_> {
    /// Sends a short pipeline, and the transfer that a WATCH at its end calls for. Returns the fate
    /// of each request.
    pub fn work(&mut self, rng: &mut Rng) -> Vec<Fate<()>> {
        let (mut pipeline, mut bank) = (Vec::<Request>::new(), self.bank.lock());
        for _ in 0..=rng.below(3) {
            let job = bank.draw(rng);
            pipeline.push(bank.begin(job, self.tickets.draw(), pipeline.last()));
            // Any other EXEC would end the WATCH.
            if matches!(job, Job::Watch { .. }) {
                break;
            }
        }
        drop(bank);
        self.ask(&pipeline)
    }

    /// Reads all accounts and items of a book, after the load. Returns a broken promise, if any.
    ///
    /// # Errors
    /// A read has no result, and may be repeated.
    pub fn close(&mut self, book: usize) -> Result<Option<String>, String> {
        let begin = |job| self.bank.lock().begin_final(book, job, self.tickets.draw());
        let mut fates = self.ask(&[Job::Inventory, Job::AuditByMget].map(begin));
        fates.sort_by_key(|fate| !matches!(fate, Fate::Unexpected(_)));
        match fates.into_iter().find(|fate| *fate != Fate::Done(())) {
            None => Ok(None),
            Some(Fate::Unexpected(finding)) => Ok(Some(finding)),
            Some(fate) => Err(format!("not recovered: a final read of the bank is {fate:?}")),
        }
    }

    fn ask(&mut self, pipeline: &[Request]) -> Vec<Fate<()>> {
        let mut bytes = Vec::new();
        pipeline.iter().flat_map(|it| &it.commands).for_each(|words| encode(words, &mut bytes));
        if let Err(Error::NotSent(_)) = self.connection.send(&bytes) {
            pipeline.iter().for_each(|request| self.bank.lock().refuse(request));
            return vec![Fate::Refused; pipeline.len()];
        }
        let mut fates = Vec::new();
        for request in pipeline {
            let replies = request.commands.iter().map(|_| self.connection.receive().map(convert));
            let Ok(replies) = replies.collect::<Result<Vec<Reply>, Error>>() else {
                fates.resize(pipeline.len(), Fate::Unknown);
                break;
            };
            let (returned, mut bank) = (self.tickets.draw(), self.bank.lock());
            fates.push(match bank.end(request, &replies, returned) {
                // A transfer that WATCH has stopped has a result too.
                Ok(End::Refused) if replies.last() == Some(&Ok(Seen::Nil)) => Fate::Done(()),
                Ok(End::Done(_)) => Fate::Done(()),
                Ok(End::Refused) => Fate::Refused,
                Ok(End::Unknown) => Fate::Unknown,
                Err((promise, how)) => Fate::Unexpected(format!("not true that {promise}: {how}")),
            });
            let transfer = bank.after_watch(request, &replies, self.tickets.draw());
            drop(bank);
            fates.extend(transfer.into_iter().flat_map(|transfer| self.ask(&[transfer])));
        }
        fates
    }
}
