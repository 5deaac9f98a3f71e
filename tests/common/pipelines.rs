//! Random pipelines. However a cluster cuts, forwards and repeats one, its replies must equal those
//! of a single node that gets the commands one by one.

use std::ops::Range;

use nodesync::rng::Rng;

use super::client::ask;
use super::cluster::Node;
use super::groups::{LOWER, UPPER, key_in};

/// `$` and `%` stand for two keys, and `#` for a digit. APPEND and INCR do not commute, so a value
/// shows the order of its writes.
const COMMANDS: &[&str] = &[
    "APPEND $ #",
    "APPEND $ #",
    "INCR $",
    "INCR $",
    "SET $ # GET",
    "SETNX $ #",
    "GET $",
    "TTL $",
    "DEL $",
    "HSET $ field #",
    "MSET $ # % #",
    "MGET $ %",
    "COPY $ % REPLACE",
    "PUBLISH channel #",
    "PING",
];

const SCRIPTS: &[&str] = &[
    "EVAL return(redis.call('APPEND',KEYS[1],ARGV[1])) 1 $ #",
    "EVAL return{redis.call('GET',KEYS[1]),redis.call('INCR',KEYS[2])} 2 $ %",
    "EVAL return(redis.call('INCR',ARGV[1])) 1 $ %",
    "EVAL redis.call('PUBLISH','channel',redis.call('INCR',KEYS[1])) 1 $",
    "EVAL redis.call('INCR',KEYS[1])error('late') 1 $",
    "EVAL_RO return(redis.call('GET',KEYS[1])) 1 $",
];

const SELECTS: &[&str] = &["SELECT 0", "SELECT 1"];
const WATCHES: &[&str] = &["WATCH $", "WATCH $", "WATCH $ %", "UNWATCH"];

/// GET lacks its key, which makes EXEC abort.
const TRANSACTION_ENDS: &[&str] = &["EXEC", "EXEC", "EXEC", "EXEC", "DISCARD", "GET; EXEC"];

/// The commands and transactions of one pipeline.
const PIECES: usize = 24;

/// Sends the pipeline of each seed to `node`, and its commands one by one to `single`. Each seed
/// has keys of its own, so neither may have had that seed before.
pub fn compare(single: &Node, node: &Node, seeds: Range<u64>) {
    for seed in seeds {
        let lines = draw(seed);
        let requests: Vec<Vec<&str>> = lines.iter().map(|it| it.split(' ').collect()).collect();
        let replies = node.resp().pipeline(&requests).unwrap();
        let mut reference = single.resp();
        for (at, reply) in replies.iter().enumerate() {
            let expected = ask(&mut reference, &lines[at]);
            assert_eq!(*reply, expected, "seed {seed}:\n{}", lines[..=at].join("\n"));
        }
    }
}

fn draw(seed: u64) -> Vec<String> {
    let rng = &mut Rng::new(seed);
    // Every other pipeline has keys in both halves of the slots. The others stay in one half.
    let lower_keys = [0, 1, 3, 2][seed as usize % 4];
    let keys = [0, 1, 2].map(|nth| {
        let slots = if nth < lower_keys { LOWER } else { UPPER };
        key_in(slots, &format!("{seed}.{nth}"))
    });
    // Each of these cuts a pipeline. Long calls and transactions arise only without them.
    let mut queued_kinds = vec![COMMANDS; 3];
    queued_kinds.extend([SCRIPTS, SCRIPTS, SELECTS].into_iter().filter(|_| rng.chance(1, 2)));
    let mut kinds = queued_kinds.clone();
    if rng.chance(2, 3) {
        kinds.push(WATCHES);
    }

    let mut templates = Vec::new();
    for _ in 0..PIECES {
        if rng.chance(1, 5) {
            templates.push("MULTI");
            for _ in 0..rng.below(4) {
                let kind = pick(rng, &queued_kinds);
                templates.push(pick(rng, kind));
            }
            templates.extend(pick(rng, TRANSACTION_ENDS).split("; "));
        } else {
            let kind = pick(rng, &kinds);
            templates.push(pick(rng, kind));
        }
    }
    let mut lines: Vec<String> = templates.iter().map(|it| fill_in(rng, it, &keys)).collect();
    for select in SELECTS {
        lines.extend([select.to_string(), format!("MGET {}", keys.join(" "))]);
    }
    lines
}

fn fill_in(rng: &mut Rng, template: &str, keys: &[String; 3]) -> String {
    let [first, second] = pick(rng, &[[0, 1], [0, 2], [1, 0], [1, 2], [2, 0], [2, 1]]);
    let digit = (1 + rng.below(9)).to_string();
    template.replace('#', &digit).replace('$', &keys[first]).replace('%', &keys[second])
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
