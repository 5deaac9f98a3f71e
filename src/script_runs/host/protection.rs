//! A search query inside MULTI runs only after the transaction has committed
//! (`service/connection/transaction/late_reads.rs`), so it would see writes that the client has
//! queued after it. This file aborts a transaction whose later write touches a document that the
//! query may cover: a hash or a JSON value under one of the index's key prefixes.

use bytes::Bytes;
use nodesync_base::types::{Database, Key, Outcome};
use nodesync_commands::{Command, Type};
use nodesync_protocol::Reply;

use super::{Interrupted, Workspace};

const ABORTED: &str = "EXECABORT Transaction discarded because of: a query runs after the writes \
                       of its transaction, and a later command may change its result: send it \
                       before MULTI, or after that command";

impl Workspace {
    /// Protects the documents with these prefixes from the rest of the job.
    pub fn protect(&mut self, prefixes: &[Bytes]) {
        self.protected.get_or_insert_default().extend_from_slice(prefixes);
    }

    /// Performs a write, or aborts the transaction if it concerns a protected document.
    #[cold]
    pub(super) fn write_after_query(
        &mut self,
        command: Command<'_>,
    ) -> Result<Outcome, Interrupted> {
        let replaces_all = match &command {
            Command::FlushAll(_) => true,
            Command::FlushDb(flush) => flush.database == Database::ZERO,
            Command::SwapDb(swap) => swap.databases.contains(&Database::ZERO),
            _ => false,
        };
        if replaces_all {
            return Err(self.abort_transaction());
        }
        let mut covered = Vec::new();
        command.for_each_key(&mut |key| {
            let has_prefix = self.protected.iter().flatten().any(|prefix| key.starts_with(prefix));
            if has_prefix && Database::of(key) == Database::ZERO {
                covered.push(Key::from(key));
            }
        });
        // A suspended script repeats its whole command, which must not write twice.
        if !covered.is_empty() {
            self.set_suspendable(false);
        }
        // Check before and after: the write may remove a document, or create one.
        self.refuse_documents(&covered)?;
        let outcome = self.run_unchecked(command)?;
        self.refuse_documents(&covered)?;
        Ok(outcome)
    }

    fn refuse_documents(&mut self, keys: &[Key]) -> Result<(), Interrupted> {
        for key in keys {
            if let Outcome::Names(names) = self.run_step(Type { key }.into())?
                && names.iter().any(|name| matches!(&name[..], b"hash" | b"ReJSON-RL"))
            {
                return Err(self.abort_transaction());
            }
        }
        Ok(())
    }

    fn abort_transaction(&mut self) -> Interrupted {
        self.fails_whole_unit = true;
        Interrupted::Failed(Reply::error(ABORTED))
    }
}
