//! A book: a few accounts and items, and the history of all transactions on them.

use std::fmt::Write as _;

use super::jobs::{ACCOUNTS, AUDIT_ERROR, ITEMS, Job, Names, payees};
use super::ledger::{self, ENTRY_LEN};
use crate::linearizability::Seen;
use crate::serializability::{Anomaly, End, History, Id, Transaction};

/// A broken promise, and the facts that contradict it.
pub type Finding = (&'static str, String);

/// The reply to a command. `Err` has the text of an error.
pub type Reply = Result<Seen, String>;

/// The first words of errors after which a request is certainly not done.
const REFUSALS: [&str; 7] =
    ["CLUSTERDOWN", "IOERR", "TRYAGAIN", "LOADING", "MISCONF", "OOM", "EXECABORT"];

/// Accounts and items, and their history.
#[derive(Debug)]
pub struct Book {
    pub names: Names,
    history: History,
    /// The job of each transaction.
    jobs: Vec<Job>,
    /// The latest transaction that was to create the items.
    stock: Option<Id>,
}

/// The end that an error implies; `None` if no request may get it.
pub fn end_after(error: &str) -> Option<End> {
    match error.split(' ').next()? {
        "UNKNOWN" => Some(End::Unknown),
        word if REFUSALS.contains(&word) => Some(End::Refused),
        _ => error.contains("until all nodes are upgraded").then_some(End::Refused),
    }
}

/// The text of a ledger. An account without a key has an empty one.
pub fn text_of(ledger: &Seen) -> Option<&[u8]> {
    match ledger {
        Seen::Nil => Some(&[]),
        Seen::Value(text) => Some(text),
        _ => None,
    }
}

/// Collects all strings of a reply.
fn strings_of<'a>(reply: &'a Seen, strings: &mut Vec<&'a [u8]>) {
    match reply {
        Seen::Value(text) => strings.push(text),
        Seen::List(items) => items.iter().for_each(|item| strings_of(item, strings)),
        _ => {}
    }
}

impl Book {
    pub fn new(names: Names) -> Book {
        Book { names, history: History::default(), jobs: Vec::new(), stock: None }
    }

    /// The number of its transactions.
    pub fn transactions(&self) -> usize {
        self.jobs.len()
    }

    /// True if its items are certainly not created.
    pub fn needs_stock(&self) -> bool {
        self.stock.is_none_or(|id| self.history.transactions[id].end == End::Refused)
    }

    /// Adds a transaction. Its end is unknown until a reply comes.
    pub fn begin(&mut self, job: Job, invoked: u64, follows: Option<Id>) -> Id {
        let (id, end, appends) = (self.jobs.len(), End::Unknown, job.appends());
        let transaction = Transaction { invoked, end, follows, appends, reads: Vec::new() };
        self.history.transactions.push(transaction);
        self.jobs.push(job);
        if job == Job::Stock {
            self.stock = Some(id);
        }
        id
    }

    /// Notes the end of a transaction.
    pub fn end(&mut self, id: Id, end: End) {
        self.history.transactions[id].end = end;
    }

    /// Checks the last reply of a transaction, and notes its reads. Returns its end.
    pub fn take(&mut self, id: Id, reply: &Reply, returned: u64) -> Result<End, Finding> {
        let result = match (self.jobs[id], reply) {
            (Job::WatchedTransfer { .. }, Ok(Seen::Nil)) => return Ok(End::Refused),
            (Job::Rename { .. }, Err(error)) if error == "ERR no such key" => Some(Ok(())),
            (Job::AuditByFailingScript, Err(error)) if error.starts_with(AUDIT_ERROR) => {
                let ledgers = error.split(' ').nth(1).unwrap_or_default().split_terminator('|');
                let ledgers: Vec<Seen> = ledgers.map(|text| Seen::Value(text.into())).collect();
                self.audit(id, &ledgers)
            }
            (_, Err(error)) if let Some(end) = end_after(error) => return Ok(end),
            (_, Err(_)) => None,
            (job, Ok(seen)) => self.take_result(id, job, seen),
        };
        let nonsense = || ("replies make sense", format!("{}: {reply:?}", self.describe(id)));
        result.ok_or_else(nonsense)?.map(|()| End::Done(returned))
    }

    /// `None` if the job must not get such a result.
    fn take_result(&mut self, id: Id, job: Job, seen: &Seen) -> Option<Result<(), Finding>> {
        let results = if let Seen::List(results) = seen { &results[..] } else { &[] };
        match (job, seen, results) {
            (Job::Transfer { from, to, fee }, ..) => {
                // The caller may have added commands on other keys.
                let lengths = results.get(..job.appends())?;
                let mut appends = [from, to].into_iter().chain(fee).zip(lengths);
                appends.try_for_each(|(account, len)| self.note_append(id, account, len))?;
            }
            (Job::ScriptedTransfer { from, to }, _, [left, got]) => {
                let reads = self.read(id, from, left)?.and(self.read(id, to, got)?);
                return Some(reads.map(drop));
            }
            (Job::RoutedTransfer { from }, _, [left, Seen::Integer(choice), got]) => {
                self.note_append(id, from, left)?;
                self.note_append(id, payees(from).nth(usize::try_from(*choice).ok()?)?, got)?;
            }
            (Job::Append(account), len, _) => self.note_append(id, account, len)?,
            (Job::Get(account), ledger, _) => {
                return Some(self.read(id, account, ledger)?.map(drop));
            }
            (Job::AuditByMget | Job::AuditByMulti | Job::AuditByScript, ..) => {
                return self.audit(id, results);
            }
            (Job::Inventory, Seen::List(_), _) => return Some(self.count(id, seen, &ITEMS)),
            (Job::Sunion, Seen::List(_), _) => return Some(self.count(id, seen, &ITEMS[3..5])),
            (Job::Exists, Seen::Integer(count), _) => {
                let token = Seen::Value(ITEMS[5].into());
                let tokens = Seen::List(vec![token; usize::try_from(*count).ok()?]);
                return Some(self.count(id, &tokens, &ITEMS[5..]));
            }
            // If a ledger has changed since WATCH, a later read finds that an entry is lost.
            (Job::Watch { .. }, _, [_, _])
            | (Job::WatchedTransfer { .. }, _, [Seen::Done])
            | (Job::Stock, _, [_, _, _, _, Seen::Done])
            | (Job::Lmove { .. }, Seen::Nil | Seen::Value(_), _)
            | (Job::Smove { .. }, Seen::Integer(0 | 1), _)
            | (Job::Rename { .. }, Seen::Done, _) => {}
            _ => return None,
        }
        Some(Ok(()))
    }

    /// The length that APPEND returns counts as a read of the entries before its own.
    fn note_append(&mut self, id: Id, account: usize, len: &Seen) -> Option<()> {
        let Seen::Integer(len) = len else { return None };
        let before = (usize::try_from(*len).ok()? / ENTRY_LEN).checked_sub(1)?;
        self.history.transactions[id].reads.push((account, before));
        Some(())
    }

    /// Notes a read, and returns the balance. `None` if the value is no ledger.
    fn read(&mut self, id: Id, account: usize, ledger: &Seen) -> Option<Result<i64, Finding>> {
        let (ids, balance) = ledger::parse(text_of(ledger)?)?;
        self.history.transactions[id].reads.push((account, ids.len()));
        let observed = self.history.observe(account, &ids);
        Some(observed.map(|()| balance).map_err(|anomaly| self.explain(&anomaly)))
    }

    /// Notes a read of all accounts, whose balances must add up to 0.
    fn audit(&mut self, id: Id, ledgers: &[Seen]) -> Option<Result<(), Finding>> {
        let ledgers = <&[Seen; ACCOUNTS]>::try_from(ledgers).ok()?.iter().enumerate();
        let balances = ledgers.map(|(account, ledger)| self.read(id, account, ledger));
        let balances = balances.collect::<Option<Result<Vec<i64>, Finding>>>()?;
        Some(balances.and_then(|balances| match balances.iter().sum() {
            0_i64 => Ok(()),
            _ => Err(("the sum is constant", format!("{}: {balances:?}", self.describe(id)))),
        }))
    }

    /// A reply has each of these items once. Until they are certain to exist it may have none.
    fn count(&self, id: Id, reply: &Seen, items: &[&str]) -> Result<(), Finding> {
        let mut found = Vec::new();
        strings_of(reply, &mut found);
        found.sort_unstable();
        let invoked = self.history.transactions[id].invoked;
        let stock = self.stock.map(|stock| self.history.transactions[stock].end);
        let must_exist = matches!(stock, Some(End::Done(returned)) if returned < invoked);
        let are_all = found.iter().copied().eq(items.iter().map(|item| item.as_bytes()));
        if are_all || found.is_empty() && !must_exist {
            return Ok(());
        }
        Err(("each item is in one place", format!("{}: {reply}", self.describe(id))))
    }

    /// Judges the history, which must end with an audit.
    pub fn judge(&self) -> Result<(), Finding> {
        self.history.check().map_err(|anomaly| self.explain(&anomaly))
    }

    fn explain(&self, anomaly: &Anomaly) -> Finding {
        let mut how = format!("{anomaly:?}");
        for id in anomaly.transactions().iter().filter(|id| **id < self.jobs.len()) {
            let _ = write!(how, "\n    {}", self.describe(*id));
        }
        ("the history is strictly serializable", how)
    }

    fn describe(&self, id: Id) -> String {
        format!("{}{id} {:?} {:?}", self.names.prefix, self.jobs[id], self.history.transactions[id])
    }
}
