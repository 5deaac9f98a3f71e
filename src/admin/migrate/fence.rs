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
            let min_replicas = former.demanded_replicas() + ADDED_REPLICAS;
            Settings { min_replicas, max_lag_s: former.max_lag_s.max(1) }.write(server)?;
        }
        // Say so at once: a killed run leaves its fences.
        eprintln!("fenced {address} (to undo: {})", former.command_to_lift());
        for (user, rules) in users {
            let undo = if former.is_fence() { "+eval +evalsha" } else { rules };
            eprintln!("fenced the scripts of {user} (to undo: ACL SETUSER {user} {undo})");
            server.change(&["ACL", "SETUSER", user, "-eval", "-evalsha"], 5)?;
        }
        if former.max_lag_s == 0 {
            let demand = former.min_replicas;
            eprintln!(
                "changed {MAX_LAG} of {address} from 0 to 1, and {MIN_REPLICAS} from {demand}"
            );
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
    format!("`{}`{users}", settings.command_to_lift())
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
        Settings { min_replicas: settings.former_replicas(), ..settings }.write(server)?;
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
        if present.min_replicas != self.min_replicas {
            server.change(&["CONFIG", "SET", MIN_REPLICAS, &self.min_replicas.to_string()], 4)?;
        }
        if present.max_lag_s != self.max_lag_s {
            server.change(&["CONFIG", "SET", MAX_LAG, &self.max_lag_s.to_string()], 4)?;
        }
        Ok(())
    }

    /// A lag of 0 turns the demand off (`checkGoodReplicasStatus`).
    fn demanded_replicas(self) -> u64 {
        if self.max_lag_s == 0 { 0 } else { self.min_replicas }
    }

    fn is_fence(self) -> bool {
        self.demanded_replicas() >= ADDED_REPLICAS
    }

    /// The demand without a fence.
    fn former_replicas(self) -> u64 {
        self.demanded_replicas() % ADDED_REPLICAS
    }

    fn command_to_lift(self) -> String {
        format!("CONFIG SET {MIN_REPLICAS} {}", self.former_replicas())
    }
}
