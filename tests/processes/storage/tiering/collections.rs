//! Large collections whose pages are on disk.

use super::helpers::{assert_no_blocking_reads, await_info, cold_cluster, noise, send_all};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::shared;

const COUNT: usize = 600;
const ELEMENT_LEN: usize = 400;

/// `@` stands for an element in the middle. No reply depends on the time or on chance.
const COMMANDS: &str = "\
    LINDEX list 300; LPOS list @; LPOS list @ RANK -1 MAXLEN 400; LINSERT list BEFORE @ new; \
    LSET list 450 new; LREM list 0 new; LPOP list; RPOP list 3; LPUSH list a; RPUSH list b; \
    LMOVE list list LEFT RIGHT; LTRIM list 20 -20; SORT list ALPHA LIMIT 7 2; LRANGE list 0 -1; \
    HGET hash 7; HSET hash 8 x; HSET hash 9 x 10 y; HDEL hash 11; HINCRBY hash new 1; \
    HEXPIRE hash 9999 FIELDS 1 12; HSCAN hash 0; HGETALL hash; \
    SISMEMBER set @; SMOVE set other @; SADD set @; SINTERSTORE other other set; SMEMBERS set; \
    ZRANK zset @; ZINCRBY zset 1 @; ZPOPMIN zset 2; ZREMRANGEBYRANK zset 100 120; \
    ZRANGE zset 0 -1 REV WITHSCORES; \
    XLEN stream; XREADGROUP GROUP g c COUNT 100 STREAMS stream >; XACK stream g 1-1 2-1; \
    XTRIM stream MAXLEN 9 ACKED; XDEL stream 300-1; XADD stream MAXLEN 550 900-* f v; \
    XAUTOCLAIM stream g d 0 0 COUNT 60; XREVRANGE stream + -";

#[test]
fn cold_pages_give_the_replies_of_resident_ones_also_after_a_restart() {
    let _shared = shared();
    let (mut tiered, plain) = (cold_cluster(1, &[]), Cluster::start(1, &[]));
    let (tiered, plain) = (&mut tiered.nodes[0], &plain.nodes[0]);
    let additions = |number: usize| {
        let element = noise(number, ELEMENT_LEN);
        [
            format!("RPUSH list {element}"),
            format!("HSET hash {number} {element}"),
            format!("SADD set {element}"),
            format!("ZADD zset {} {element}", number % 3),
            format!("XADD stream {number}-1 f {element}"),
        ]
    };
    for node in [&*tiered, plain] {
        send_all(node, (1..=COUNT).flat_map(additions).chain(["XGROUP CREATE stream g 0".into()]));
    }
    for is_restarted in [false, true] {
        if is_restarted {
            tiered.kill();
            tiered.start();
            tiered.wait_until_ready();
        }
        await_info(tiered, "cold_bytes", (4 * COUNT * ELEMENT_LEN) as u64);
        let mut clients = [tiered.resp(), plain.resp()];
        for command in COMMANDS.split("; ") {
            let line = command.replace('@', &noise(COUNT / 2, ELEMENT_LEN));
            let [cold, resident] = clients.each_mut().map(|client| ask(client, &line));
            assert_eq!(cold.error(), None, "{command}");
            assert!(cold == resident, "{command}, restarted: {is_restarted}");
        }
        assert!(tiered.info_number("cold_reads") > 0);
        assert_no_blocking_reads(tiered);
    }
}
