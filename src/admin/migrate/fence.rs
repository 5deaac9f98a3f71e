//! A fence makes a master answer all writes with NOREPLICAS: it demands more replicas than exist.
//! Unlike CLIENT PAUSE, it never ends by itself, and holds no writes that would run afterwards.
//!
//! Before version 7, Redis does not apply that demand to scripts (`luaRedisGenericCommand`). There
//! the fence also takes EVAL and EVALSHA from each user.

use super::source::Server;
use crate::admin::failure::Failure;
use crate::admin::reply::{bytes, field, items, strings};

const MIN_REPLICAS: &str = "min-replicas-to-write";
const MAX_LAG: &str = "min-replicas-max-lag";

/// A fence adds this to [`MIN_REPLICAS`], so that the former value outlives a killed run.
const ADDED_REPLICAS: u64 = 99;

/// A fence needs a [`MAX_LAG`] above 0. This value, which no operator would choose, stands for a
/// former 0.
const FORMER_ZERO_LAG_S: u64 = 990_099;

/// From this version on, the demand for replicas holds for scripts too.
const FENCED_SCRIPTS_VERSION: u32 = 7;

/// A fence that this run has set, or has found.
pub struct Fence {
    address: String,
    /// The settings before this run.
    former: Settings,
    /// The users who could write by a script, each with its rules for commands.
    users: Vec<(String, String)>,
}

#[derive(Clone, Copy)]
struct Settings {
    min_replicas: u64,
    max_lag_s: u64,
}

impl Fence {
    /// Notes the settings of a server. Keep the result before [`Fence::set`]: a command whose reply
    /// is lost may have been executed.
    pub fn plan(server: &mut Server) -> Result<Fence, Failure> {
        let (former, users) = (Settings::read(server)?, users_of_scripts(server)?);
        Ok(Fence { address: server.address.clone(), former, users })
    }

    /// Fences the server, unless it is fenced already.
    pub fn set(&self, server: &mut Server) -> Result<(), Failure> {
        let Fence { address, former, users } = self;
        if !former.is_fence() {
            former.with_fence().write(server)?;
        }
        // Say so at once: a killed run leaves its fences.
        eprintln!("fenced {address} (to undo: {})", former.commands_to_lift().join(", then "));
        for (user, rules) in users {
            let undo = if former.is_fence() { "+eval +evalsha" } else { rules };
            eprintln!("fenced the scripts of {user} (to undo: ACL SETUSER {user} {undo})");
            server.change(&["ACL", "SETUSER", user, "-eval", "-evalsha"], 5)?;
        }
        Ok(())
    }

    /// Puts the former settings back. Fails if the fence is that of an earlier run.
    pub fn undo(&self, server: &mut Server) -> Result<(), Failure> {
        // That run may have sent its REPLICAOF NO ONE to a cluster without revisions.
        if self.former.is_fence() {
            return Err(Failure::refused("an earlier run has set the fence"));
        }
        let present = users_of_scripts(server)?;
        for (user, rules) in self.users.iter().filter(|it| !present.contains(it)) {
            let words = ["ACL", "SETUSER", user].into_iter().chain(rules.split(' '));
            server.change(&Vec::from_iter(words), 3)?;
        }
        self.former.write(server)
    }

    /// The server.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Its state after a failed switch.
    pub fn describe(&self, is_undone: bool) -> String {
        let Fence { address, former, users } = self;
        if is_undone {
            format!("{address} is not fenced")
        } else {
            format!("{address} stays fenced until {}", commands_to_lift(*former, !users.is_empty()))
        }
    }
}

/// The quoted commands that lift a server's fence; `None` if it has no fence.
pub fn way_to_lift(server: &mut Server) -> Result<Option<String>, Failure> {
    let settings = Settings::read(server)?;
    Ok(settings.is_fence().then(|| commands_to_lift(settings, exempts_scripts(server))))
}

fn commands_to_lift(settings: Settings, has_users: bool) -> String {
    let users = if has_users { " and `ACL SETUSER USER +eval +evalsha`" } else { "" };
    format!("`{}`{users}", settings.commands_to_lift().join("` and `"))
}

fn exempts_scripts(server: &Server) -> bool {
    server.major_version("redis_version").is_some_and(|it| it < FENCED_SCRIPTS_VERSION)
}

/// Adds the way to switch a server that cannot be fenced.
pub fn with_remedy(failure: Failure) -> Failure {
    failure.followed_by(". To switch, stop the writers and add --fence none")
}

/// Lifts the fence of an earlier run, if the server has one.
pub fn remove(server: &mut Server) -> Result<(), Failure> {
    // A server that does not show its settings to this tool has got no fence from it.
    if let Some(settings) = Settings::read(server).ok().filter(|it| it.is_fence()) {
        settings.without_fence().write(server)?;
        eprintln!("lifted the fence of {}", server.address);
    }
    Ok(())
}

/// The users of a server whose scripts could write behind a fence, each with its rules for
/// commands. Fails if it has run scripts, and does not show its users.
fn users_of_scripts(server: &mut Server) -> Result<Vec<(String, String)>, Failure> {
    if !exempts_scripts(server) {
        return Ok(Vec::new());
    }
    let names = server.send(&["ACL", "USERS"])?;
    if items(&names).is_empty() && server.info()?.field("number_of_cached_scripts") != Some("0") {
        return Err(Failure::refused(format!(
            "{} runs scripts and refuses ACL, so no fence would hold for them",
            server.address
        )));
    }
    let mut users = Vec::new();
    for name in strings(items(&names)).map(String::from_utf8_lossy) {
        let user = server.call(&["ACL", "GETUSER", &name])?;
        let rules = String::from_utf8_lossy(bytes(field(&user, "commands")).unwrap_or_default());
        users.push((name.into_owned(), rules.into_owned()));
    }
    Ok(users)
}

impl Settings {
    fn read(server: &mut Server) -> Result<Settings, Failure> {
        let reply = server.call(&["CONFIG", "GET", "min-replicas-*"])?;
        let number = |name: &str| {
            let text = String::from_utf8_lossy(bytes(field(&reply, name)).unwrap_or_default());
            let lacking = format!("{} has no {name}", server.address);
            text.parse::<u64>().map_err(|_| Failure::refused(lacking))
        };
        Ok(Settings { min_replicas: number(MIN_REPLICAS)?, max_lag_s: number(MAX_LAG)? })
    }

    fn write(self, server: &mut Server) -> Result<(), Failure> {
        let present = Settings::read(server)?;
        // Redis before version 7 takes one setting in a command.
        for (name, value) in self.changes_from(present) {
            server.change(&["CONFIG", "SET", name, &value.to_string()], 4)?;
        }
        Ok(())
    }

    /// The settings that differ from the present ones, in the order in which to set them.
    fn changes_from(self, present: Settings) -> Vec<(&'static str, u64)> {
        let mut changes = Vec::new();
        if present.min_replicas != self.min_replicas {
            changes.push((MIN_REPLICAS, self.min_replicas));
        }
        if present.max_lag_s != self.max_lag_s {
            changes.push((MAX_LAG, self.max_lag_s));
        }
        // A run may be killed between the two, and must not leave a demand on that was off.
        if self.max_lag_s == 0 {
            changes.reverse();
        }
        changes
    }

    /// A lag of 0 turns the demand off (`checkGoodReplicasStatus`).
    fn is_fence(self) -> bool {
        self.max_lag_s > 0 && self.min_replicas >= ADDED_REPLICAS
    }

    fn with_fence(self) -> Settings {
        let max_lag_s = if self.max_lag_s == 0 { FORMER_ZERO_LAG_S } else { self.max_lag_s };
        Settings { min_replicas: self.min_replicas + ADDED_REPLICAS, max_lag_s }
    }

    fn without_fence(self) -> Settings {
        let max_lag_s = if self.max_lag_s == FORMER_ZERO_LAG_S { 0 } else { self.max_lag_s };
        Settings { min_replicas: self.min_replicas % ADDED_REPLICAS, max_lag_s }
    }

    /// The commands that lift the fence which these settings are, or get.
    fn commands_to_lift(self) -> Vec<String> {
        let changes = self.without_fence().changes_from(self.with_fence());
        Vec::from_iter(changes.iter().map(|(name, value)| format!("CONFIG SET {name} {value}")))
    }
}
