//! The scripts that clients call, each for an action that a command could do too.

use crate::linearizability::Action;
use crate::state::{MONEY, SKETCHES};

/// Calls any command. Its keys are not named in advance.
const ANY: &[u8] = b"return redis.call(unpack(ARGV))";

/// INCR by a read and a write.
const INCREMENT: &[u8] = b"local sum = (redis.call('GET', KEYS[1]) or 0) + 1 \
    redis.call('SET', KEYS[1], sum) return sum";

/// Moves 1 from one account to another. Returns what the one has got and the other has lost.
const TRANSFER: &[u8] = b"local a, b = KEYS[1], KEYS[1] .. ':debt' \
    local got, left = (redis.call('GET', a) or 0) + 1, (redis.call('GET', b) or 0) - 1 \
    redis.call('MSET', a, got, b, left) return {got, -left}";

/// Returns the same without a transfer.
const BALANCES: &[u8] = b"local left = redis.call('GET', KEYS[1] .. ':debt') \
    return {redis.call('GET', KEYS[1]), left and left:sub(2)}";

/// Adds a new item to a filter or sketch of each type. Returns the number of items in each.
const TALLY: &[u8] = b"local key, call = KEYS[1], redis.call \
    if call('EXISTS', key) == 0 then \
        call('CMS.INITBYDIM', key, 16, 2) call('TOPK.RESERVE', key .. ':top', 2) \
        call('BF.RESERVE', key .. ':bloom', 1e-9, 4) call('CF.RESERVE', key .. ':cuckoo', 64) \
        call('TDIGEST.CREATE', key .. ':digest', 'COMPRESSION', 10) \
    end \
    local count = call('CMS.INCRBY', key, 'item', 1)[1] \
    call('TOPK.ADD', key .. ':top', 'item') call('TDIGEST.ADD', key .. ':digest', count) \
    call('BF.ADD', key .. ':bloom', count) call('CF.ADD', key .. ':cuckoo', count) \
    return {count, call('TOPK.COUNT', key .. ':top', 'item')[1], call('BF.CARD', key .. ':bloom'), \
        call('CF.INFO', key .. ':cuckoo')[8], call('TDIGEST.RANK', key .. ':digest', 1e9)[1]}";

/// The same scripts, except `TALLY`, as functions: name, text and flags.
const FUNCTIONS: [(&str, &[u8], &str); 4] = [
    ("any", ANY, ""),
    ("increment", INCREMENT, ""),
    ("transfer", TRANSFER, ""),
    ("balances", BALANCES, "'no-writes'"),
];

/// The way in which a client has its actions done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Means {
    Commands,
    Scripts,
    Functions,
}

/// The words that load all scripts as a library. Its editions differ in a comment alone, which is
/// enough to make the functions under way run again.
pub fn load(edition: u64) -> Vec<Vec<u8>> {
    let mut code = format!("#!lua name=sim\n-- {edition}\n");
    for (name, text, flags) in FUNCTIONS {
        code += &format!(
            "redis.register_function{{function_name='{name}', flags={{{flags}}}, \
             callback=function(KEYS, ARGV) {} end}}\n",
            String::from_utf8_lossy(text)
        );
    }
    ["FUNCTION", "LOAD", "REPLACE", &code].map(Vec::from).into()
}

/// The words of a call that does `action`, whose command has these words.
pub fn call(key: &[u8], action: &Action, command: &[Vec<u8>], means: Means) -> Vec<Vec<u8>> {
    let mut words: Vec<&[u8]> = match action {
        Action::Get if key.starts_with(MONEY) => vec![b"EVAL_RO", BALANCES, b"1", key],
        _ if key.starts_with(MONEY) => vec![b"EVAL", TRANSFER, b"1", key],
        _ if key.starts_with(SKETCHES) => vec![b"EVAL", TALLY, b"1", key],
        Action::Increment(1) if key.starts_with(b"k") => vec![b"EVAL", INCREMENT, b"1", key],
        _ => {
            [&b"EVAL"[..], ANY, b"0"].into_iter().chain(command.iter().map(Vec::as_slice)).collect()
        }
    };
    let function = FUNCTIONS.iter().find(|(_, text, _)| *text == words[1]);
    if let Some((name, _, flags)) = function.filter(|_| means == Means::Functions) {
        words[0] = if flags.is_empty() { &b"FCALL"[..] } else { b"FCALL_RO" };
        words[1] = name.as_bytes();
    }
    words.into_iter().map(<[u8]>::to_vec).collect()
}
