//! The bank: a workload of transactions over several keys, for the simulator and for
//! `nodesync verify`. It makes requests and judges their replies; the caller carries both.
//!
//! Clients move money between accounts, and items between lists, sets and strings. Every reader
//! must find that the balances add up to 0, and that each item is in one place. An account is a
//! ledger that names each transaction which has written it. So the
//! [checker](super::serializability) can also tell whether the history is strictly serializable,
//! whether each transaction is done once, and whether pipelines keep their order.
//!
//! Ledgers only grow. To keep them short, the bank soon begins a new *book* with new keys.

mod book;
mod jobs;
mod ledger;

use std::collections::BTreeMap;
use std::fmt;

use nodesync_base::rng::Rng;

use self::book::Book;
pub(crate) use self::book::end_after;
pub use self::book::{Finding, Reply, text_of};
pub(crate) use self::jobs::HOT;
use self::jobs::Names;
pub use self::jobs::{ACCOUNTS, Job, command};
use crate::linearizability::Seen;
use crate::serializability::{End, Id};

/// After this many transactions a book gets no new ones.
const BOOK_TRANSACTIONS: usize = 120;

/// A request of a client.
#[derive(Clone, Debug)]
pub struct Request {
    book: usize,
    id: Id,
    /// What it does.
    pub job: Job,
    /// The words of its commands. Further ones may be added before the EXEC of a `Transfer`.
    pub commands: Vec<Vec<String>>,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bank{}:{} {:?}", self.book, self.id, self.job)
    }
}

/// All books of a run.
#[derive(Debug)]
pub struct Bank {
    prefix: String,
    tags: [&'static str; ACCOUNTS],
    /// By their numbers. An abandoned book is missing.
    books: BTreeMap<usize, Book>,
    /// The number of the book for new requests.
    current: usize,
}

impl Bank {
    /// A bank whose keys begin with `prefix`. The keys of a book end with one of these tags each.
    pub fn new(prefix: &str, tags: [&'static str; ACCOUNTS]) -> Bank {
        Bank { prefix: format!("{prefix}bank"), tags, books: BTreeMap::new(), current: 0 }
    }

    fn book(&mut self, number: usize) -> &mut Book {
        let Bank { prefix, tags, books, .. } = self;
        let names = || Names { prefix: format!("{prefix}{number}:"), tags: *tags };
        books.entry(number).or_insert_with(|| Book::new(names()))
    }

    /// Draws the job of the next request.
    pub fn draw(&mut self, rng: &mut Rng) -> Job {
        self.current += usize::from(self.book(self.current).transactions() >= BOOK_TRANSACTIONS);
        if self.book(self.current).needs_stock() { Job::Stock } else { Job::draw(rng) }
    }

    /// Begins a request at the moment `invoked`. `previous` comes before it in its pipeline.
    pub fn begin(&mut self, job: Job, invoked: u64, previous: Option<&Request>) -> Request {
        let follows = previous.filter(|it| it.book == self.current).map(|it| it.id);
        self.begin_in(self.current, job, invoked, follows, ["", ""])
    }

    fn begin_in(
        &mut self,
        number: usize,
        job: Job,
        invoked: u64,
        follows: Option<Id>,
        watched: [&str; 2],
    ) -> Request {
        let book = self.book(number);
        let id = book.begin(job, invoked, follows);
        Request { book: number, id, job, commands: job.commands(id, &book.names, watched) }
    }

    /// Begins the transfer that must come next on its connection, if `watch` is a `Watch` that is
    /// done with these replies.
    pub fn after_watch(&mut self, watch: &Request, replies: &[Reply], now: u64) -> Option<Request> {
        let (Job::Watch { from, to }, [Ok(_), Ok(Seen::List(ledgers))]) = (watch.job, replies)
        else {
            return None;
        };
        self.books.get(&watch.book)?;
        let text = |at: usize| std::str::from_utf8(text_of(ledgers.get(at)?)?).ok();
        let (job, watched) = (Job::WatchedTransfer { from, to }, [text(0)?, text(1)?]);
        Some(self.begin_in(watch.book, job, now, None, watched))
    }

    /// Takes the replies to all commands of a request. A request without them stays unknown.
    ///
    /// # Errors
    /// The replies break a promise.
    pub fn end(&mut self, request: &Request, replies: &[Reply], now: u64) -> Result<End, Finding> {
        let (Some(book), Some(last)) = (self.books.get_mut(&request.book), replies.last()) else {
            return Ok(End::Unknown);
        };
        let is_watch = matches!(request.job, Job::Watch { .. });
        let failed_watch = replies.first().filter(|reply| is_watch && reply.is_err());
        let end = book.take(request.id, failed_watch.unwrap_or(last), now)?;
        book.end(request.id, end);
        Ok(end)
    }

    /// Notes that a request is certainly not done, for a reason that only the caller knows.
    pub fn refuse(&mut self, request: &Request) {
        if let Some(book) = self.books.get_mut(&request.book) {
            book.end(request.id, End::Refused);
        }
    }

    /// Gives up all books so far, because an operator has taken some of their keys back in time.
    pub fn abandon_books(&mut self) {
        self.books.clear();
        self.current += 1;
    }

    /// The numbers of the books.
    pub fn books(&self) -> Vec<usize> {
        self.books.keys().copied().collect()
    }

    /// Begins a request that reads a whole book. Once all clients have ended, each book needs an
    /// `AuditByMget` that is done before [`Bank::judge`].
    pub fn begin_final(&mut self, book: usize, job: Job, invoked: u64) -> Request {
        self.begin_in(book, job, invoked, None, ["", ""])
    }

    /// The names of the accounts, book by book.
    pub fn accounts(&self) -> impl Iterator<Item = [String; ACCOUNTS]> {
        self.books.values().map(|book| book.names.accounts())
    }

    /// True if a key is an account of a book that is not abandoned.
    pub fn is_account(&self, key: &[u8]) -> bool {
        let rest = std::str::from_utf8(key).ok().and_then(|key| key.strip_prefix(&self.prefix));
        let number = rest.and_then(|rest| rest.split_once(":account")?.0.parse().ok());
        number.is_some_and(|number| self.books.contains_key(&number))
    }

    /// The names of all keys.
    pub fn keys(&self) -> impl Iterator<Item = String> {
        let containers = self.books.values().flat_map(|book| book.names.containers());
        self.accounts().flatten().chain(containers.flatten())
    }

    /// Checks the sum of each book in a copy of all keys, which `value_of` reads.
    ///
    /// # Errors
    /// The copy has a part of a transfer.
    pub fn audit_copy(&self, value_of: impl Fn(&str) -> Option<Vec<u8>>) -> Result<(), String> {
        for accounts in self.accounts() {
            let balance = |key: &String| Some(ledger::parse(&value_of(key).unwrap_or_default())?.1);
            let balances: Option<Vec<i64>> = accounts.iter().map(balance).collect();
            if balances.as_ref().is_none_or(|balances| balances.iter().sum::<i64>() != 0) {
                return Err(format!("{accounts:?} have {balances:?}"));
            }
        }
        Ok(())
    }

    /// Judges the histories of all books. Returns the number of their transactions.
    ///
    /// # Errors
    /// A history is not strictly serializable.
    pub fn judge(&self) -> Result<usize, Finding> {
        self.books.values().map(|book| book.judge().map(|()| book.transactions())).sum()
    }
}
