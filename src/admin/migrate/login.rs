//! The login with which Redis follows the cluster.
//!
//! Every client that may send Redis CONFIG GET can read its `masterauth`. So Redis gets a user of
//! its own in the cluster, with a secret password and only the rights of a replica.
//!
//! Redis has one `masteruser` and one `masterauth`, and needs its own values again for its next
//! failover. The tool keeps no state, so it appends them to that password: `RANDOM:USER:PASSWORD`,
//! each in hexadecimal. The secret thus stays in the setting where it was, and the cluster stores
//! only a digest of the whole.

use std::fmt::Write;

use nodesync_client::{Connection, Options};
use nodesync_protocol::psync::without_arguments;

use super::source::Server;
use crate::admin::failure::Failure;

/// The user of Redis in the cluster.
const REPLICA_USER: &str = "nodesync-kept-replica";

const REPLICA_RIGHTS: [&str; 4] = ["+psync", "+sync", "+replconf", "%R~*"];

/// True if Redis needs another login, because its present one does not work at the node.
pub fn is_needed(redis: &mut Server, node: &Server) -> Result<bool, Failure> {
    let Server { address, login, .. } = node;
    let may_follow = |login: &Options| {
        // The node refuses this option, but only after it has checked the rights.
        let ask = |mut it: Connection| it.call(&["PSYNC", "?", "-1", "FAILOVER"]);
        let reply = Connection::connect(address, login).and_then(ask);
        reply.is_ok_and(|it| it.error().is_some_and(|text| text.starts_with("ERR PSYNC")))
    };
    let Options { user, password, .. } = present_login(redis);
    if may_follow(&Options { user, password, ..login.clone() }) {
        return Ok(false);
    }
    if !may_follow(login) {
        return Err(Failure::refused(format!(
            "the login at the cluster lacks the rights of a replica: give its user {}",
            REPLICA_RIGHTS.join(" ")
        )));
    }
    Ok(true)
}

/// Gives Redis a login at the node, and saves its own.
pub fn lend(redis: &mut Server, node: &mut Server) -> Result<(), Failure> {
    let address = redis.address.clone();
    // After an earlier run, the present login is no longer its own.
    let present = present_login(redis);
    let own = saved_login(&present).unwrap_or(present);
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| Failure::io(error.to_string()))?;
    let saved = [own.user, own.password].map(|it| hex(it.unwrap_or_default().as_bytes()));
    let password = format!("{}:{}", hex(&random), saved.join(":"));
    let rule = format!(">{password}");
    let head = ["ACL", "SETUSER", REPLICA_USER, "reset", "on", &rule];
    let reply = node.send(&[&head[..], &REPLICA_RIGHTS].concat())?;
    let Some(error) = reply.error().map(without_arguments) else {
        let (user, password) = (Some(REPLICA_USER.into()), Some(password));
        redis.set_master_login(&Options { user, password, ..Options::default() })?;
        eprintln!(
            "changed masteruser and masterauth of {address} to the cluster's new user \
             {REPLICA_USER}, until the switch back"
        );
        return Ok(());
    };
    // A passing failure, such as an election, is no reason to hand out the tool's own password.
    if !error.starts_with("NOPERM ") && !error.starts_with("ERR ") {
        return Err(Failure::reply("the cluster refuses ACL SETUSER", error));
    }
    redis.set_master_login(&node.login)?;
    eprintln!(
        "warning: the cluster refuses ACL SETUSER, so masteruser and masterauth of {address} are \
         now this command's login, and CONFIG GET shows its password there. Replace them by a user \
         with only {}, and set the former values again after the switch back",
        REPLICA_RIGHTS.join(" ")
    );
    Ok(())
}

/// Deletes the user of Redis in the cluster, and gives Redis its own login back.
pub fn restore(redis: &mut Server, node: &mut Server) {
    let (address, present) = (redis.address.clone(), present_login(redis));
    // The user goes first: only `masteruser` tells a repeated run that it has work left.
    if present.user.as_deref() == Some(REPLICA_USER)
        && let Err(Failure { text, .. }) = node.call(&["ACL", "DELUSER", REPLICA_USER])
    {
        eprintln!("warning: {text}\nSend the cluster `ACL DELUSER {REPLICA_USER}` yourself.");
    }
    let restored = match saved_login(&present) {
        Some(own) => redis
            .set_master_login(&own)
            .map(|()| eprintln!("restored masteruser and masterauth of {address}")),
        // It may be Redis's own, or that of a run which has saved nothing.
        None if present.password.is_some() && present.password == node.login.password => {
            Err(Failure::refused("masterauth is this command's password at the cluster"))
        }
        None => Ok(()),
    };
    if let Err(Failure { text, .. }) = restored {
        eprintln!("warning: give {address} its own masteruser and masterauth again: {text}");
    }
}

fn present_login(redis: &mut Server) -> Options {
    let mut setting = |name| redis.setting(name).ok().filter(|it| !it.is_empty());
    Options { user: setting("masteruser"), password: setting("masterauth"), ..Options::default() }
}

/// The login that Redis had before a run gave it the `present` one.
fn saved_login(present: &Options) -> Option<Options> {
    let is_lent = present.user.as_deref() == Some(REPLICA_USER);
    let (_random, digits) = present.password.as_ref().filter(|_| is_lent)?.split_once(':')?;
    let (user, password) = digits.split_once(':')?;
    Some(Options { user: unhex(user), password: unhex(password), ..Options::default() })
}

/// A password may hold any character, also the colon that separates the parts.
fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut digits, byte| {
        write!(digits, "{byte:02x}").expect("a string takes all text");
        digits
    })
}

fn unhex(digits: &str) -> Option<String> {
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    String::from_utf8(bytes?).ok().filter(|text| !text.is_empty())
}
