//! A stream with a consumer group as a [`queue`](super). The entries that the group has not
//! delivered are in the queue, and the pending ones are worked on. So an entry that two consumers
//! get without a claim is doubled, and one that is neither new, pending nor acknowledged is lost.

use super::QueueStep::{self, Await, AwaitWork, Begin, Claim, Finish, GiveBack, Look, Put, Take};
use crate::linearizability::Seen;

/// Acknowledges the entry with a value.
const FINISH: &str = "for _, entry in ipairs(redis.call('XRANGE', KEYS[1], '-', '+')) do \
    if entry[2][2] == ARGV[1] then return redis.call('XACK', KEYS[1], 'g', entry[1]) end \
    end return 0";

/// Returns the values of the new entries, and those of the pending ones.
const LOOK: &str = "local key, new, pending = KEYS[1], {}, {} \
    local group = redis.pcall('XINFO', 'GROUPS', key)[1] \
    local start = group and '(' .. group[8] or '-' \
    for at, entry in ipairs(redis.call('XRANGE', key, start, '+')) do new[at] = entry[2][2] end \
    for at, it in ipairs(group and redis.call('XPENDING', key, 'g', '-', '+', 99999) or {}) do \
    pending[at] = redis.call('XRANGE', key, it[1], it[1])[1][2][2] end \
    return {new, pending}";

/// The commands of a step. The last one has the result. It gets `NOGROUP`, and is not done, if the
/// first one was refused.
pub fn commands(step: &QueueStep, key: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let words = |line: &str| -> Vec<Vec<u8>> {
        line.split(' ')
            .map(|word| if word == "KEY" { key } else { word.as_bytes() }.into())
            .collect()
    };
    let script = |text: &str, argument: &[u8]| {
        vec![[b"EVAL", text.as_bytes(), b"1", key, argument].map(Vec::from).into()]
    };
    let command = match step {
        Put(names) => [words("XADD KEY * element"), names.clone()].concat(),
        Begin => words("XREADGROUP GROUP g prompt COUNT 1 STREAMS KEY >"),
        AwaitWork(millis) => {
            words(&format!("XREADGROUP GROUP g c{millis} COUNT 1 BLOCK {millis} STREAMS KEY >"))
        }
        Claim => words("XAUTOCLAIM KEY g thief 10 0 COUNT 2 JUSTID"),
        Finish(name) => return script(FINISH, name),
        Look => return script(LOOK, b""),
        Take(_) | Await(_) | GiveBack => unreachable!("a group takes no such step"),
    };
    vec![words("XGROUP CREATE KEY g 0 MKSTREAM"), command]
}

/// See [`queue::result`](super::result).
pub fn result(step: &QueueStep, reply: &Seen) -> Option<Seen> {
    match (step, reply) {
        (Put(_), Seen::Value(_)) | (Claim, Seen::List(_)) => Some(Seen::Done),
        (Finish(_), Seen::Integer(0 | 1)) | (Look, Seen::List(_)) => Some(reply.clone()),
        (Begin | AwaitWork(_), Seen::Nil) => Some(Seen::List(Vec::new())),
        // The only stream, its entries, the only one, its words, the value.
        (Begin | AwaitWork(_), _) => {
            let item = |list: &'_ Seen, (at, len): (usize, usize)| match list {
                Seen::List(items) if items.len() == len => Some(items[at].clone()),
                _ => None,
            };
            let path = [(0, 1), (1, 2), (0, 1), (1, 2), (1, 2)];
            let value = path.into_iter().try_fold(reply.clone(), |list, at| item(&list, at))?;
            Some(Seen::List(vec![value]))
        }
        _ => None,
    }
}
