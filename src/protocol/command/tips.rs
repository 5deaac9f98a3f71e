//! The command tips of COMMAND INFO. A client uses them to decide which replies to cache, and to
//! which nodes of a cluster it sends a command. The tips are those of Redis 8.8, and of Valkey for
//! Valkey's own commands.

/// Each combination of tips, and the commands that have exactly that combination.
#[rustfmt::skip]
const TIPS: &[(&str, &str)] = &[
    ("nondeterministic_output",
        "client|info client|list cluster|getkeysinslot cluster|info cluster|myshardid \
         cluster|nodes cluster|shards cluster|slots dump hpttl hrandfield hscan httl lastsave \
         migrate object|encoding object|freq object|idletime object|refcount pttl spop srandmember \
         sscan time ttl xadd xautoclaim xclaim xinfo|consumers xpending xtrim zrandmember zscan"),
    ("nondeterministic_output request_policy:all_nodes response_policy:special",
        "latency|doctor latency|histogram latency|history latency|latest"),
    ("nondeterministic_output request_policy:all_shards response_policy:special",
        "function|stats info memory|doctor memory|malloc-stats memory|stats randomkey"),
    ("nondeterministic_output request_policy:special response_policy:special", "hotkeys|get scan"),
    ("nondeterministic_output_order",
        "command command|docs command|info command|list function|list hgetall hkeys hvals \
         module|list sdiff sinter smembers sunion"),
    ("request_policy:all_nodes nondeterministic_output", "commandlog|get slowlog|get"),
    ("request_policy:all_nodes response_policy:agg_sum", "latency|reset"),
    ("request_policy:all_nodes response_policy:agg_sum nondeterministic_output",
        "commandlog|len slowlog|len"),
    ("request_policy:all_nodes response_policy:all_succeeded",
        "acl|deluser acl|save acl|setuser client|setinfo client|setname commandlog|reset \
         config|resetstat config|rewrite config|set script|flush script|load slowlog|reset"),
    ("request_policy:all_shards nondeterministic_output_order", "keys"),
    ("request_policy:all_shards response_policy:agg_logical_and", "script|exists"),
    ("request_policy:all_shards response_policy:agg_min", "wait waitaof"),
    ("request_policy:all_shards response_policy:agg_sum", "dbsize"),
    ("request_policy:all_shards response_policy:all_succeeded",
        "flushall flushdb function|delete function|flush function|load function|restore \
         memory|purge ping"),
    ("request_policy:all_shards response_policy:one_succeeded", "function|kill script|kill"),
    ("request_policy:multi_shard", "mget"),
    ("request_policy:multi_shard response_policy:agg_sum", "del exists touch unlink"),
    ("request_policy:multi_shard response_policy:all_succeeded", "mset msetex"),
    ("request_policy:special", "ft.cursor hotkeys|reset hotkeys|start hotkeys|stop"),
    ("dont_cache", "ts.info ts.mget ts.mrange ts.mrevrange ts.queryindex"),
    ("", "ft.drop ft.sugget ft.suglen"),
];

/// The tips of a command, with blanks between them.
pub(super) fn tips(name: &str) -> &'static str {
    let has_name = |names: &str| names.contains(name) && names.split(' ').any(|own| own == name);
    match TIPS.iter().find(|(_, names)| has_name(names)) {
        Some((tips, _)) => tips,
        // No invalidation tells a client that the result of a query has changed.
        None if name.starts_with("ft.") => "dont_cache",
        None => "",
    }
}
