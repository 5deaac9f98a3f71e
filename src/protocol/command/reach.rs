//! `nodesync bench` sends a user's command many times, perhaps to a cluster in use. Before that, it
//! must know which keys the command can touch. This file finds them in the command table, and
//! refuses a command that affects more than its keys.

use nodesync_commands::table::{Args, Reply};

use crate::command::spec::CommandSpecExt;
use crate::command::table::find;

/// The keys of a request that affects nothing but these keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestKeys<'a> {
    /// The keys, in order.
    pub keys: Vec<&'a [u8]>,
    /// True if the request can change the keys.
    pub writes: bool,
}

impl RequestKeys<'_> {
    /// The keys of the request with these words.
    ///
    /// # Errors
    /// A sentence for the user, if the request is invalid or acts on more than the keys that it
    /// names: on all keys, on the connection or on the node.
    pub fn of<W: AsRef<[u8]>>(words: &[W]) -> Result<RequestKeys<'_>, String> {
        let (request, spans) = Args::join(words).ok_or("the command is too long")?;
        let args = Args::new(&request, &spans);
        let name = words.first().map_or(&[][..], AsRef::as_ref);
        let spec = find(name)
            .ok_or_else(|| format!("there is no command '{}'", String::from_utf8_lossy(name)))?;
        let spec = spec.resolve(args).map_err(|error| match error {
            Reply::Error(text) => text.trim_start_matches("ERR ").to_owned(),
            other => format!("{other:?}"),
        })?;
        if !spec.acts_on_keys_alone() {
            let name = spec.name.replace('|', " ").to_ascii_uppercase();
            return Err(format!("{name} acts on more than the keys that it names"));
        }
        let mut keys = Vec::new();
        // The key specifications of SPUBLISH and SSUBSCRIBE describe channels, not keys.
        for row in spec.keys.iter().filter(|_| spec.channels.is_none()) {
            let found = row.words(args, words.len()).ok_or("the number of keys is wrong")?;
            keys.extend(found.map(|at| words[at].as_ref()));
        }
        Ok(RequestKeys { writes: !keys.is_empty() && !spec.has_flag("readonly"), keys })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of a request, in brackets if it may change them.
    fn reach(line: &str) -> Result<String, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let RequestKeys { keys, writes } = RequestKeys::of(&words)?;
        let keys: Vec<_> = keys.into_iter().map(String::from_utf8_lossy).collect();
        Ok(if writes { format!("[{}]", keys.join(" ")) } else { keys.join(" ") })
    }

    #[test]
    fn a_request_reaches_its_keys() {
        for (line, keys) in [
            ("get k", "k"),
            ("HSET k field value", "[k]"),
            ("zunionstore d 2 a b weights 1 2", "[d a b]"),
            ("object encoding k", "k"),
            ("ping", ""),
            ("dbsize", ""),
            ("spublish channel message", ""),
        ] {
            assert_eq!(reach(line).as_deref(), Ok(keys), "{line}");
        }
    }

    #[test]
    fn a_request_that_is_wrong_or_reaches_further_is_refused() {
        for (line, wanted) in [
            ("", "no command ''"),
            ("hsett k f v", "no command 'hsett'"),
            ("hset k f", "wrong number of arguments for 'hset'"),
            ("object encode k", "unknown subcommand 'encode'"),
            ("zinter many a b", "number of keys"),
            ("flushall", "FLUSHALL acts on more"),
            ("config set maxmemory 1", "CONFIG SET acts on more"),
            ("client reply off", "CLIENT REPLY acts on more"),
            ("with eventual get k", "WITH acts on more"),
        ] {
            let error = reach(line).expect_err(line);
            assert!(error.contains(wanted), "{line}: {error}");
        }
        for name in ["monitor", "multi", "quit", "reset", "shutdown", "subscribe a", "watch a"] {
            assert!(reach(name).is_err_and(|error| error.contains("more than the keys")), "{name}");
        }
    }
}
