//! The requests of strong clients, as commands and replies. Most are one command on one key; some
//! are a transaction or a script. A field of a hash counts as a key.
//!
//! A *pair* is two keys that are always changed in one transaction and read by one command. To its
//! clients it is one key, and whoever sees the two differ has seen a transaction half done.

use nodesync_client::{Connection, Error, Reply, encode};
use nodesync_sim::linearizability::queue::{self, QueueKind, QueueStep};
use nodesync_sim::linearizability::{Action, Seen, fields};

/// The end of the name of each pair.
pub const PAIR: &str = "pair";

/// The end of the name of each queue.
pub const QUEUE: &str = "queue";

/// The end of the name of each queue that is a stream.
pub const STREAM: &str = "stream-queue";

/// The end of the name of each hash with counters, in front of the field.
pub const COUNTERS: &str = "counters/";

/// The same for each hash whose fields have deadlines.
pub const TIMED: &str = "timed/";

/// Reads each key. One key gives a value, several give a list, as with GET and MGET.
const READ_SCRIPT: &str = "local values = {} \
    for at, key in ipairs(KEYS) do values[at] = redis.call('GET', key) end \
    if #KEYS == 1 then return values[1] end return values";

/// Increments each key by a read and a write. A write of another client between the two, or a
/// second run, gives a history that is not linearizable.
const INCREMENT_SCRIPT: &str = "local sums = {} \
    for at, key in ipairs(KEYS) do \
        sums[at] = (redis.call('GET', key) or 0) + ARGV[1] \
        redis.call('SET', key, string.format('%d', sums[at]), 'KEEPTTL') \
    end \
    if #KEYS == 1 then return sums[1] end return sums";

/// True for a queue, and for a field of a hash.
pub fn is_collection(key: &str) -> bool {
    key.ends_with(QUEUE) || key.contains(COUNTERS) || key.contains(TIMED)
}

/// The command that reads a key of the history.
pub fn reading(key: &str) -> Action {
    if key.ends_with(QUEUE) { Action::Queue(kind_of(key), QueueStep::Look) } else { Action::Get }
}

/// The type of a queue.
pub fn kind_of(key: &str) -> QueueKind {
    if key.ends_with(STREAM) { QueueKind::Stream } else { QueueKind::List }
}

/// The node's keys behind a key of the history, whose full name this is.
pub fn names(full: String) -> Vec<String> {
    if full.ends_with(PAIR) {
        return vec![format!("{full}:a"), format!("{full}:b")];
    }
    if full.ends_with(QUEUE) {
        let keys = queue::keys(kind_of(&full), full.as_bytes()).into_iter();
        return keys.map(|key| String::from_utf8_lossy(&key).into_owned()).collect();
    }
    let hash = full.split_once('/').map(|(hash, _)| hash.to_owned());
    vec![hash.unwrap_or(full)]
}

/// Appends the commands of a request. Returns their number.
pub fn encode_request(full: String, action: &Action, out: &mut Vec<u8>) -> usize {
    if is_collection(&full) {
        let commands = action.commands(full.as_bytes());
        commands.iter().for_each(|words| encode(words, out));
        return commands.len();
    }
    let names = names(full);
    let of_all = |command: &str| {
        let words = [command].into_iter().chain(names.iter().map(String::as_str));
        vec![words.map(Vec::from).collect()]
    };
    let of_each = |action: &Action| -> Vec<Vec<Vec<u8>>> {
        names.iter().map(|name| action.words(name.as_bytes())).collect()
    };
    let within = |commands: Vec<Vec<Vec<u8>>>| {
        let [begin, end] = ["MULTI", "EXEC"].map(|word| vec![vec![Vec::from(word)]]);
        [begin, commands, end].concat()
    };
    let commands = match action {
        Action::Get if names.len() > 1 => of_all("MGET"),
        Action::Delete => of_all("DEL"),
        Action::Persist => within([of_each(&Action::Get), of_each(action)].concat()),
        Action::Exchange { .. } => within(of_each(action)),
        _ if names.len() > 1 => within(of_each(action)),
        _ => of_each(action),
    };
    commands.iter().for_each(|words| encode(words, out));
    commands.len()
}

/// Appends a script that does the same as the request, with the same reply. Returns the number of
/// commands, or `None` if the request has no such script.
pub fn encode_script(full: &str, action: &Action, out: &mut Vec<u8>) -> Option<usize> {
    let (script, argument) = match action {
        _ if is_collection(full) => return None,
        Action::Get => (READ_SCRIPT, None),
        Action::Increment(step) => (INCREMENT_SCRIPT, Some(step.to_string())),
        _ => return None,
    };
    let names = names(full.into());
    let head = ["EVAL".into(), script.into(), names.len().to_string()];
    let words: Vec<String> = head.into_iter().chain(names).chain(argument).collect();
    encode(&words, out);
    Some(1)
}

/// Receives the replies to a request of this many commands. The last one has the result.
///
/// # Errors
/// Those of [`Connection::receive`].
pub fn receive(client: &mut Connection, commands: usize) -> Result<Reply, Error> {
    // If the connection fails here, it fails for the last reply too.
    (1..commands).for_each(|_| _ = client.receive());
    client.receive()
}

/// The result that a reply to `action` on `key` carries; `None` if `action` must not get such a
/// reply.
pub fn seen(key: &str, action: &Action, reply: &Reply) -> Option<Seen> {
    match (action, reply) {
        (Action::Queue(kind, step), reply) => queue::result(*kind, step, &plain(reply)?),
        (Action::Get, reply) if key.contains(TIMED) => seen_alone(action, reply),
        (action, reply) if key.contains(TIMED) => fields::result(action, plain(reply)?),
        // A watched key has changed.
        (Action::Exchange { .. }, Reply::Nil) => Some(Seen::Nil),
        (Action::Exchange { .. }, Reply::Array(items)) => {
            matches!(&items[..], [reply] if reply.is_ok()).then_some(Seen::Done)
        }
        (Action::Persist, Reply::Array(items)) => match &items[..] {
            [value, Reply::Integer(0 | 1)] => seen_alone(&Action::Get, value),
            _ => None,
        },
        (Action::Delete, Reply::Integer(count)) if key.ends_with(PAIR) => {
            (count % 2 == 0).then_some(Seen::Integer(count / 2))
        }
        (_, Reply::Array(items)) if key.ends_with(PAIR) => match &items[..] {
            [first, second] if first == second => seen_alone(action, first),
            _ => None,
        },
        _ => seen_alone(action, reply),
    }
}

/// A reply as it is.
fn plain(reply: &Reply) -> Option<Seen> {
    Some(match reply {
        Reply::Nil => Seen::Nil,
        Reply::Integer(number) => Seen::Integer(*number),
        Reply::Bulk(value) => Seen::Value(value.clone()),
        Reply::Array(items) => Seen::List(items.iter().map(plain).collect::<Option<_>>()?),
        _ => return None,
    })
}

/// The result of one command on one key.
fn seen_alone(action: &Action, reply: &Reply) -> Option<Seen> {
    Some(match (action, reply) {
        (Action::Get | Action::Take | Action::Set { get: true, .. }, Reply::Bulk(value)) => {
            Seen::Value(value.clone())
        }
        (Action::Get | Action::Take | Action::Set { .. }, Reply::Nil) => Seen::Nil,
        (Action::Set { get: false, .. } | Action::Lease { .. }, reply) if reply.is_ok() => {
            Seen::Done
        }
        (Action::Increment(_) | Action::Delete | Action::Expire(_), Reply::Integer(number)) => {
            Seen::Integer(*number)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use nodesync_sim::linearizability::Condition;

    use super::*;

    fn spelt(key: &str, action: &Action) -> String {
        let mut bytes = Vec::new();
        let commands = encode_request(key.into(), action, &mut bytes);
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(text.matches('*').count(), commands);
        let is_word = |line: &&str| !line.starts_with(['*', '$']);
        text.split_terminator("\r\n").filter(is_word).collect::<Vec<_>>().join(" ")
    }

    fn bulk(text: &str) -> Reply {
        Reply::Bulk(text.into())
    }

    #[test]
    fn requests_are_spelt_as_the_protocol_wants_them() {
        let set = Action::Set { value: b"v".into(), when: Condition::Present, get: true };
        let new = Action::Exchange { old: None, new: b"n".into() };
        for (key, action, words) in [
            ("k", &set, "SET k v XX GET"),
            ("k", &Action::Increment(1), "INCRBY k 1"),
            ("k", &Action::Take, "GETDEL k"),
            ("k", &Action::Expire(5), "PEXPIRE k 5"),
            ("k", &Action::Persist, "MULTI GET k PERSIST k EXEC"),
            ("k", &new, "MULTI SET k n EXEC"),
            ("pair", &Action::Get, "MGET pair:a pair:b"),
            ("pair", &Action::Delete, "DEL pair:a pair:b"),
            ("pair", &Action::Take, "MULTI GETDEL pair:a GETDEL pair:b EXEC"),
            ("counters/a", &Action::Increment(1), "HINCRBY counters a 1"),
            ("queue", &reading("queue"), "MULTI LRANGE queue 0 -1 LRANGE queue:work 0 -1 EXEC"),
        ] {
            assert_eq!(spelt(key, action), words);
        }
        assert_eq!(seen("k", &set, &Reply::Simple("OK".into())), None);
    }

    #[test]
    fn reads_and_increments_of_texts_have_a_script() {
        let mut bytes = Vec::new();
        assert_eq!(encode_script("k", &Action::Take, &mut bytes), None);
        assert_eq!(encode_script("counters/a", &Action::Increment(1), &mut bytes), None);
        assert_eq!(encode_script("pair", &Action::Increment(7), &mut bytes), Some(1));
        let mut wanted = Vec::new();
        encode(&["EVAL", INCREMENT_SCRIPT, "2", "pair:a", "pair:b", "7"], &mut wanted);
        assert_eq!(bytes, wanted);
    }

    #[test]
    fn a_transaction_that_is_seen_half_done_is_no_result() {
        let both = |a: &str, b: &str| Reply::Array(vec![bulk(a), bulk(b)]);
        assert_eq!(seen("pair", &Action::Get, &both("1", "1")), Some(Seen::Value(b"1".into())));
        assert_eq!(seen("pair", &Action::Get, &both("1", "2")), None);
        assert_eq!(seen("pair", &Action::Delete, &Reply::Integer(2)), Some(Seen::Integer(1)));
        assert_eq!(seen("pair", &Action::Delete, &Reply::Integer(1)), None);
        let kept = Reply::Array(vec![bulk("1"), Reply::Integer(0)]);
        assert_eq!(seen("k", &Action::Persist, &kept), Some(Seen::Value(b"1".into())));
    }
}
