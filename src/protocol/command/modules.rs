//! Client libraries look in MODULE LIST, HELLO and INFO before they use JSON, search, time series
//! or Bloom filters. NodeSync has these commands built in, so it reports the Redis modules as
//! loaded.

use nodesync_base::types::RedisVersion;
use nodesync_commands::table::{Args, Reply};

use super::spec::{CommandSpec, HandlerResponse, HandlerResult};
use crate::connection::state::ConnState;

/// A module of Redis.
pub struct Module {
    /// The module's name in MODULE LIST.
    pub name: &'static str,
    /// The version whose replies NodeSync gives, in Redis's notation: 20803 is 2.8.3.
    version: i64,
    /// The prefixes of the module's command names.
    prefixes: &'static [&'static str],
}

/// All reported modules.
///
/// Libraries require version 2.6 for JSON.MERGE, 2.4 for t-digests, and 2.6 for vector search.
pub static MODULES: [Module; 4] = [
    Module { name: "ReJSON", version: 20803, prefixes: &["json."] },
    Module { name: "bf", version: 20802, prefixes: &["bf.", "cf.", "cms.", "topk.", "tdigest."] },
    Module { name: "search", version: 21005, prefixes: &["ft."] },
    Module { name: "timeseries", version: 11202, prefixes: &["ts."] },
];

impl Module {
    /// The module's version on a node that announces the version `redis`.
    pub fn version_in(&self, redis: &str) -> i64 {
        redis.parse().ok().and_then(RedisVersion::of_modules).unwrap_or(self.version)
    }

    /// The module's line in INFO, after `module:`, on a node that announces the version `redis`.
    pub fn info(&self, redis: &str) -> String {
        let (name, version) = (self.name, self.version_in(redis));
        format!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]")
    }
}

/// True if a command belongs to the module with this name, in upper or lower case.
pub(super) fn belongs_to(spec: &CommandSpec, name: &[u8]) -> bool {
    let named = MODULES.iter().filter(|module| name.eq_ignore_ascii_case(module.name.as_bytes()));
    named.flat_map(|module| module.prefixes).any(|prefix| spec.name.starts_with(prefix))
}

/// The reply to MODULE LIST, which HELLO includes.
pub(super) fn described(conn: &ConnState) -> Reply {
    let describe = |module: &Module| {
        Reply::fields([
            ("name", Reply::text(module.name)),
            ("ver", Reply::Integer(module.version_in(&conn.server_info.version))),
            // The built-in modules of Redis 8 have no path either.
            ("path", Reply::text("")),
            ("args", Reply::Array(Vec::new())),
        ])
    };
    Reply::Array(MODULES.iter().map(describe).collect())
}

/// `MODULE LIST`
pub fn list(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    Ok(HandlerResponse::plain(described(conn)))
}

/// `MODULE LOAD`, `LOADEX` and `UNLOAD`
pub fn refuse(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    Err(Reply::error(
        "ERR NodeSync loads and unloads no modules: those of MODULE LIST are built in",
    ))
}
