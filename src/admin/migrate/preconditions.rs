//! All that must hold before a run changes anything, in both directions.
//!
//! Each check only reads. A run makes all of them, and reports each that fails with its remedy. A
//! server that does not show a fact fails no check: the steps themselves meet such an obstacle, and
//! undo their changes.

use std::net::IpAddr;

use nodesync_base::types::{KeyType, Level, counted, size};
use nodesync_base::values::ObjectType;
use nodesync_client::{Reply, host_of};
use nodesync_commands::FollowStep;
use nodesync_commands::rdb::{Format, Reason};
use nodesync_service::switchover::Role;
use nodesync_service::{library_loss, replica_commands};

use super::fence::{self, Fence};
use super::login;
use super::members::{Member, Members};
use super::source::Server;
use super::target::{level_of, role_of};
use crate::admin::failure::Failure;
use crate::admin::info::{Info, part};
use crate::admin::reply::{bytes, field, items, page, strings};

/// Older servers cannot read the full copy of a node.
const REPLICA_VERSION_MIN: u32 = 7;

/// The types of Redis 8 and of modules whose RDB forms a node cannot read.
const UNREADABLE_TYPES: [&str; 8] = [
    "MBbloom--",
    "MBbloomCF",
    "CMSk-TYPE",
    "TopK-TYPE",
    "TDIS-TYPE",
    "vectorset",
    "bloomfltr",
    "array",
];

/// The stream lacks these commands if the nodes disable them, as hardened servers often do.
const SENT_ONLY_IF_CALLED: [&str; 3] = ["FLUSHALL", "FLUSHDB", "SWAPDB"];

/// The keys that one SCAN for a type looks at. That holds Redis up for a few milliseconds.
const SCAN_COUNT: &str = "5000";

/// The checks of one run.
pub struct Preconditions<'a> {
    redis: &'a mut Server,
    /// Each failed one, with its remedy.
    failed: Vec<String>,
}

impl<'a> Preconditions<'a> {
    /// No checks yet.
    pub fn new(redis: &'a mut Server) -> Preconditions<'a> {
        Preconditions { redis, failed: Vec::new() }
    }

    /// Fails with all that has failed.
    pub fn verdict(self) -> Result<(), Failure> {
        if self.failed.is_empty() {
            return Ok(());
        }
        let count = counted(self.failed.len(), "precondition fails", "preconditions fail");
        let list = self.failed.join("\n- ");
        Err(Failure::refused(format!("nothing changed, because {count}:\n- {list}")))
    }

    fn require(&mut self, holds: bool, otherwise: impl FnOnce() -> String) {
        self.failed.extend((!holds).then(otherwise));
    }

    /// Notes a refusal. A lost connection ends the checks.
    fn note<T>(&mut self, result: Result<T, Failure>) -> Result<(), Failure> {
        match result {
            Err(Failure { code: 1, text, .. }) => self.failed.push(text),
            result => drop(result?),
        }
        Ok(())
    }

    /// Checks that Redis can be a source. `members` is `None` if the cluster does not list them.
    pub fn of_source(&mut self, members: Option<&mut Members>) -> Result<(), Failure> {
        let psync = self.redis.check_psync();
        self.note(psync)?;
        self.note(self.redis.refuse_shard())?;
        let (address, info) = (self.redis.address.clone(), self.redis.info()?);
        warn_of_no_persistence(self.redis, &info);
        let Some(members) = members else { return Ok(()) };
        let node = &mut members.reached[0].server;
        // A strong read, so that INFO has all acknowledged writes. It fails during a full copy.
        node.send(&["DBSIZE"])?;
        let cluster = node.info()?;
        self.require(cluster.groups().is_empty(), || {
            "the cluster has several groups: use nodesync import --follow".into()
        });
        // A restart lifts the fence by which this tool knows a finished switch.
        self.require(role_of(&cluster) != Role::Master || node.is_empty()?, || {
            holds_data(&address)
        });
        let databases = node.setting("databases").ok().and_then(|it| it.parse::<u32>().ok());
        if let Some(count) = databases
            && let Some(number) = info.numbered("db").map(|it| it.0).filter(|it| *it >= count).max()
        {
            let needed = number + 1;
            self.failed.push(format!(
                "{address} has keys in database {number}: start the nodes with --databases {needed}"
            ));
        }
        warn_of_cluster_memory(&address, &info, &cluster);
        // A link that works has passed the other checks.
        if cluster.field("source_link_status") != Some("up") {
            self.check_source_tls(members);
            if let Some((key, name)) = first_key_of(self.redis, &UNREADABLE_TYPES)? {
                self.failed.push(format!(
                    "{key}: its type {name} would stop the copy: delete the keys of that type, and \
                     add their items to the cluster after the switch"
                ));
            }
        }
        Ok(())
    }

    fn check_source_tls(&mut self, members: &mut Members) {
        let (wanted, other) =
            if self.redis.login.tls.is_some() { ("yes", "no") } else { ("no", "yes") };
        let mut nodes = Vec::new();
        for Member { server, .. } in &mut members.reached {
            if server.setting("tls-replication").is_ok_and(|it| it == other) {
                nodes.push(server.address.clone());
            }
        }
        self.require(nodes.is_empty(), || {
            format!(
                "the nodes must connect to the source as this tool does: start {} with \
                 --tls-replication {wanted}, or send `CONFIG SET tls-replication {wanted}`",
                nodes.join(", ")
            )
        });
    }

    /// Checks that the cluster with this INFO can replace its copy of Redis.
    pub fn of_new_copy(&mut self, cluster: &Info) {
        let redis = self.redis.address.clone();
        self.require(level_of(cluster).is_some_and(|it| it.rules().has_source_revisions), || {
            format!(
                "--new-copy needs feature level {}. If {redis} has all data that you need, send \
                 the cluster `REPLICAOF NO ONE`, FLUSHALL and FUNCTION FLUSH instead",
                Level::SOURCE_REVISIONS
            )
        });
    }

    /// Checks that Redis can be fenced.
    pub fn of_fence(&mut self) -> Result<(), Failure> {
        let fence = Fence::plan(self.redis).map_err(fence::with_remedy);
        self.note(fence)
    }

    /// Checks that Redis can follow the first of the members at `node_address`, and take over from
    /// it. `master` is the server that has the data now.
    pub fn of_way_back(
        &mut self,
        members: &mut Members,
        node_address: &str,
        master: DataAt,
    ) -> Result<(), Failure> {
        let first = self.failed.len();
        self.check_cluster(members)?;
        let node = &mut members.reached[0].server;
        self.check_redis(node, node_address)?;
        // All commands and functions of a replica would be missing there too.
        if self.redis.major_version("redis_version").is_none_or(|it| it >= REPLICA_VERSION_MIN) {
            self.check_commands(node)?;
        }
        self.check_rights()?;
        let memory = check_memory(self.redis);
        self.note(memory)?;
        self.check_login(node)?;
        let (format, is_valkey) = (self.redis.format_as_replica(), self.redis.is_valkey());
        let master = match master {
            DataAt::Both => None,
            DataAt::Redis => Some(&mut *self.redis),
            DataAt::Cluster => Some(node),
        };
        if let Some(master) = master {
            let losses = losses(master, format, is_valkey)?;
            self.failed.extend(losses);
        }
        self.failed[first..].iter_mut().for_each(|text| text.insert_str(0, "no way back: "));
        Ok(())
    }

    fn check_cluster(&mut self, members: &mut Members) -> Result<(), Failure> {
        let node = &mut members.reached[0].server;
        // This read waits until a new cluster has its feature level.
        node.send(&["XLEN", "none"])?;
        let info = node.info()?;
        let needed = FollowStep::Fence { host: String::new(), port: 0 }.command().level();
        self.require(level_of(&info) >= Some(needed), || {
            format!("it needs feature level {needed}: upgrade all nodes")
        });
        self.require(info.groups().is_empty(), || {
            "the cluster has several groups: drain and remove all but one".into()
        });
        for Member { server, .. } in &mut members.reached {
            let feed = server.setting("feed-memory").map_err(|failure| {
                failure.followed_by("\nThe way back needs CONFIG GET at each node.")
            })?;
            // With its present value, the command only shows whether the node takes it.
            if feed == "0"
                && let Err(refusal) = server.call(&["CONFIG", "SET", "feed-memory", "0"])
            {
                self.failed.push(format!("{}: start it with --feed-memory", refusal.text));
            }
        }
        Ok(())
    }

    fn check_redis(&mut self, node: &mut Server, node_address: &str) -> Result<(), Failure> {
        let (redis, info) = (self.redis.address.clone(), self.redis.info()?);
        let version = self.redis.major_version("redis_version");
        self.require(version.is_none_or(|it| it >= REPLICA_VERSION_MIN), || {
            format!(
                "{redis} is Redis {}, which would empty itself and cannot load a node's copy: \
                 upgrade it to {REPLICA_VERSION_MIN}.0, or switch without --keep-replica",
                info.field("redis_version").unwrap_or_default()
            )
        });
        self.require(!is_local(node_address) || is_local(&redis), || {
            format!("{redis} cannot reach {node_address}: pass --node-address")
        });
        self.require(info.field("cluster_enabled") != Some("1"), || {
            format!("{redis} is in cluster mode, which has no REPLICAOF: go back by an export")
        });
        // `min-replicas-to-write` does not apply to a replica (`checkGoodReplicasStatus`).
        let is_writable = self.redis.setting("replica-read-only").is_ok_and(|it| it == "no");
        self.require(!is_writable, || {
            format!(
                "as a replica {redis} would take writes: send it `CONFIG SET replica-read-only yes`"
            )
        });
        let has_sentinels = self.redis.has_sentinels().unwrap_or(false);
        self.require(!has_sentinels, || {
            format!(
                "the Sentinels of {redis} would replace a master that becomes a replica: stop \
                 them, or send them SENTINEL REMOVE"
            )
        });
        // After a refused SELECT, a replica writes into the database before it.
        let databases = node.setting("databases")?;
        let last = databases.parse::<u32>().map_or(0, |it| it.saturating_sub(1)).to_string();
        let has_last = Server::connect(&redis, &self.redis.login)?.call(&["SELECT", &last]).is_ok();
        self.require(has_last, || {
            format!(
                "{redis} has fewer than the cluster's {databases} databases: start both with the \
                 same `databases`"
            )
        });
        Ok(())
    }

    /// A replica drops each transaction that has a command which it lacks, and says nothing.
    fn check_commands(&mut self, node: &mut Server) -> Result<(), Failure> {
        let redis = self.redis.address.clone();
        let words = |text: &str| Vec::from_iter(text.split([',', ' ']).map(str::to_uppercase));
        let renamed = words(node.identity.field("renamed_commands").unwrap_or_default());
        // The setting lists the disabled commands too.
        let listed = words(&node.setting("rename-command").unwrap_or_default());
        let is_renamed = |name: &str| renamed.iter().any(|it| it == name);
        let is_never_sent = |name: &str| {
            SENT_ONLY_IF_CALLED.contains(&name)
                && !is_renamed(name)
                && listed.iter().any(|it| it == name)
        };
        let names =
            replica_commands(self.redis.format_as_replica()).filter(|it| !is_never_sent(it));
        let names = Vec::from_iter(names.chain(["REPLICAOF"]));
        let reply = self.redis.send(&[&["COMMAND", "INFO"], &names[..]].concat())?;
        if reply.error().is_some() {
            eprintln!("warning: {redis} refuses COMMAND, so its renamed commands are not checked");
        }
        let (mut lacking, mut unverified) = (Vec::new(), Vec::new());
        for (name, description) in names.into_iter().zip(items(&reply)) {
            // The tool itself sends REPLICAOF, under that name.
            match (is_renamed(name) && name != "REPLICAOF", !items(description).is_empty()) {
                (false, true) => {}
                (true, false) => unverified.push(name),
                _ => lacking.push(name),
            }
        }
        self.require(lacking.is_empty(), || {
            format!(
                "{redis} lacks {}, at least under the names that a node sends, so it would drop \
                 writes in silence: start it without those lines of rename-command, or with those \
                 of the nodes",
                lacking.join(", ")
            )
        });
        if !unverified.is_empty() {
            eprintln!(
                "warning: both sides rename {}, and show no new name: make sure that they agree",
                unverified.join(", ")
            );
        }
        Ok(())
    }

    fn check_rights(&mut self) -> Result<(), Failure> {
        let redis = self.redis.address.clone();
        let user = self.redis.login.user.clone().unwrap_or("default".into());
        // The comparison reads all keys. No prefix allows the key `*`.
        for (command, action) in
            [(&["REPLICAOF", "NO", "ONE"][..], "send REPLICAOF"), (&["GET", "*"], "read all keys")]
        {
            let dry_run = self.redis.send(&[&["ACL", "DRYRUN", &user], command].concat())?;
            self.require(!matches!(dry_run, Reply::Bulk(_)), || {
                format!("the user {user} of {redis} may not {action}: pass --from-user")
            });
        }
        Ok(())
    }

    fn check_login(&mut self, node: &mut Server) -> Result<(), Failure> {
        let redis = self.redis.address.clone();
        let needed = login::is_needed(self.redis, node);
        // Redis would send a password of the cluster in clear text.
        let lends_secret =
            node.login.tls.is_some() && node.login.password.is_some() && matches!(needed, Ok(true));
        let needs_tls = lends_secret || node.setting("tls-only").is_ok_and(|it| it == "yes");
        let lacks_tls = node.setting("tls-cert-file").is_ok_and(|it| it.is_empty());
        // A Redis that is built without TLS has no such setting.
        let has_tls = self.redis.setting("tls-replication").ok().map(|it| it == "yes");
        self.require(!needs_tls || has_tls != Some(false), || {
            format!(
                "{redis} must connect to the cluster by TLS: give that Redis a tls-cert-file, a \
                 tls-key-file, the cluster's tls-ca-cert-file, and `tls-replication yes`"
            )
        });
        self.require(!lacks_tls || has_tls != Some(true), || {
            format!("the cluster has no TLS: send {redis} `CONFIG SET tls-replication no`")
        });
        self.note(needed)
    }
}

/// The side whose data a replica of the cluster would have to hold.
#[derive(Clone, Copy)]
pub enum DataAt {
    Redis,
    Cluster,
    /// The link is up, and would have stopped at any data that Redis cannot hold.
    Both,
}

/// The refusal of a cluster that has data of its own. Both sides are masters, and nothing shows
/// which of them the clients have used last.
fn holds_data(redis: &str) -> String {
    format!(
        "the cluster holds data, which the copy would replace. After an earlier switch, either \
         side may have the newer writes: nodesync compare shows the differences. If {redis} has \
         all data that you need, send the cluster FLUSHALL and FUNCTION FLUSH. To keep the \
         cluster's other keys, and overwrite those of the same name, use nodesync import --follow"
    )
}

/// Fails if Redis would evict keys as a replica, or at its promotion.
pub fn check_memory(redis: &mut Server) -> Result<(), Failure> {
    let (info, address) = (redis.info()?, redis.address.clone());
    let number = |name| info.field(name).and_then(|it| it.parse::<u64>().ok()).unwrap_or(0);
    let (limit, used) = (
        number("maxmemory"),
        number("used_memory").saturating_sub(number("mem_not_counted_for_evict")),
    );
    let evicts = limit > 0 && info.field("maxmemory_policy") != Some("noeviction");
    if evicts && redis.setting("replica-ignore-maxmemory").is_ok_and(|it| it == "no") {
        return Err(Failure::refused(format!(
            "as a replica {address} would evict keys: send it `CONFIG SET \
             replica-ignore-maxmemory yes`"
        )));
    }
    // A master at its limit is a cache that works.
    if limit == 0 || used <= limit || info.field("role") == Some("master") {
        return Ok(());
    }
    let text = format!("{address} uses {}, and its maxmemory is {}", size(used), size(limit));
    if !evicts {
        eprintln!("warning: {text}, so it will answer writes with OOM");
        return Ok(());
    }
    Err(Failure::refused(format!(
        "{text}, so it would evict keys at its promotion: raise its maxmemory, or delete keys in \
         the cluster"
    )))
}

/// A source that restarts empty empties its replicas. Many caches run like that, so this refuses
/// nothing.
fn warn_of_no_persistence(redis: &mut Server, info: &Info) {
    if info.field("aof_enabled") == Some("0") && redis.setting("save").is_ok_and(|it| it.is_empty())
    {
        eprintln!(
            "warning: {} has no persistence. If it restarts before the switch is complete, the \
             cluster copies it anew and loses its keys too. So before it starts again, send the \
             cluster `REPLICAOF NO ONE`",
            redis.address
        );
    }
}

/// The sizes of the two differ, and the link only waits at the limit. So this refuses nothing.
fn warn_of_cluster_memory(address: &str, redis: &Info, cluster: &Info) {
    let number = |info: &Info, name| info.field(name).and_then(|it| it.parse::<u64>().ok());
    let limit = number(cluster, "maxdisk").filter(|it| *it > 0).or(number(cluster, "maxmemory"));
    if let Some((data, limit @ 1..)) = number(redis, "used_memory_dataset").zip(limit)
        && data > limit
    {
        eprintln!(
            "warning: {address} has {} of data, and the cluster takes {}: raise its maxmemory, or \
             the link may wait for ever",
            size(data),
            size(limit)
        );
    }
}

/// The data of a master that would stop the link of a replica with this format.
fn losses(master: &mut Server, format: Format, is_valkey: bool) -> Result<Vec<String>, Failure> {
    const REMEDY: &str = "delete such keys, or go back by an export";
    let mut losses = Vec::new();
    let modules = ObjectType::all().filter(|it| !KeyType::Object(*it).is_core());
    if let Some((key, name)) = first_key_of(master, &Vec::from_iter(modules.map(ObjectType::name)))?
    {
        losses.push(format!("{key}: {}: {REMEDY}", Reason::NotCore(name)));
    }
    let has_field_expiries = |(_, line)| part(line, "subexpiry").is_some_and(|count| count != "0");
    if format == Format::Redis70 && master.info()?.numbered("db").any(has_field_expiries) {
        losses.push(format!("a hash has {}", Reason::ReplicaFieldExpiries));
    }
    for library in items(&master.send(&["FUNCTION", "LIST", "WITHCODE"])?) {
        let text = |name| bytes(field(library, name)).unwrap_or_default();
        let loss = library_loss(text("library_name"), text("library_code"), is_valkey);
        losses.extend(loss.map(|reason| format!("{reason}, and load it again")));
    }
    Ok(losses)
}

/// A key of one of these types, which are outside the core of Redis 7, and its type.
fn first_key_of(
    server: &Server,
    types: &[&'static str],
) -> Result<Option<(String, &'static str)>, Failure> {
    // The run's own connection stays in database 0.
    let mut server = Server::connect(&server.address, &server.login)?;
    let is_node = server.identity.field("nodesync_version").is_some();
    let is_redis_8 = server.major_version("redis_version") >= Some(8);
    if !is_node && !is_redis_8 && server.identity.field("module").is_none() {
        return Ok(None);
    }
    let databases = Vec::from_iter(server.identity.numbered("db").map(|(number, _)| number));
    for database in databases {
        server.send(&["SELECT", &database.to_string()])?;
        for name in types {
            if let Some(key) = first_key_in(&mut server, name)? {
                let place =
                    if database > 0 { format!(" (database {database})") } else { "".into() };
                return Ok(Some((format!("{key}{place}"), name)));
            }
        }
    }
    Ok(None)
}

fn first_key_in(server: &mut Server, type_name: &str) -> Result<Option<String>, Failure> {
    let mut cursor = "0".to_owned();
    loop {
        let reply = server.send(&["SCAN", &cursor, "TYPE", type_name, "COUNT", SCAN_COUNT])?;
        let (next, keys) = page(&reply);
        if let Some(key) = strings(keys).next() {
            return Ok(Some(key.escape_ascii().to_string()));
        }
        let Some(next) = next.filter(|it| *it != b"0") else { return Ok(None) };
        cursor = String::from_utf8_lossy(next).into_owned();
    }
}

/// True for an address that leads to another server on each machine.
fn is_local(address: &str) -> bool {
    let host = host_of(address);
    host == "localhost"
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}
