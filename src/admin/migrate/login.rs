//! The login with which Redis follows the cluster.
//!
//! Redis has one `masteruser` and one `masterauth`, and needs its own values again for its next
//! failover. The tool keeps no state, so it saves them at Redis: in the key pattern of an ACL user
//! that is switched off. That user lasts as long as the changed settings do, and only an
//! administrator can read either.

use std::fmt::Write;

use nodesync_client::{Connection, Options};

use super::source::Server;
use crate::admin::failure::Failure;
use crate::admin::reply::{bytes, field};

const SAVED_LOGIN: &str = "nodesync-saved-login";

/// The tool's own login at a node, if Redis needs it because its own does not work there.
pub fn needed_login(redis: &mut Server, node: &Server) -> Result<Option<Options>, Failure> {
    let Server { address, login, .. } = node;
    let may_follow = |login: &Options| {
        // The node refuses this option, but only after it has checked the rights.
        let ask = |mut it: Connection| it.call(&["PSYNC", "?", "-1", "FAILOVER"]);
        let reply = Connection::connect(address, login).and_then(ask);
        reply.is_ok_and(|it| it.error().is_some_and(|text| text.starts_with("ERR PSYNC")))
    };
    let Options { user, password, .. } = own_login(redis);
    if may_follow(&Options { user, password, ..login.clone() }) {
        return Ok(None);
    }
    let lacking = "the login at the cluster lacks the rights of a replica: give its user +psync \
                   +sync +replconf %R~*";
    may_follow(login).then(|| Some(login.clone())).ok_or_else(|| Failure::refused(lacking))
}

/// Gives Redis another login, and saves its own.
pub fn lend(redis: &mut Server, login: &Options) -> Result<(), Failure> {
    let address = redis.address.clone();
    // After an earlier run, the present login is no longer its own.
    let mut is_saved = saved_login(redis).is_some();
    if !is_saved {
        let Options { user, password, .. } = own_login(redis);
        let pattern = format!("~{}:{}", hex(user), hex(password));
        is_saved = redis.change(&["ACL", "SETUSER", SAVED_LOGIN, "reset", &pattern], 3).is_ok();
    }
    redis.set_master_login(login)?;
    if is_saved {
        eprintln!(
            "changed masteruser and masterauth of {address} until the switch back: its own are in \
             the disabled user {SAVED_LOGIN}"
        );
    } else {
        eprintln!(
            "warning: changed masteruser and masterauth of {address}, which refuses ACL SETUSER: \
             set its own again after the switch back"
        );
    }
    Ok(())
}

/// Gives Redis its own login back. `lent` is the tool's login at the cluster.
pub fn restore(redis: &mut Server, lent: &Options) {
    let restored = match saved_login(redis) {
        Some(own) => redis.set_master_login(&own).and_then(|()| {
            eprintln!("restored masteruser and masterauth of {}", redis.address);
            redis.change(&["ACL", "DELUSER", SAVED_LOGIN], 3)
        }),
        // It may be Redis's own, or that of an older release, which saved nothing.
        None if lent.password.is_some() && own_login(redis).password == lent.password => {
            Err(Failure::refused("no other one is saved"))
        }
        None => Ok(()),
    };
    if let Err(Failure { text, .. }) = restored {
        let address = &redis.address;
        eprintln!("warning: masterauth of {address} may still be the cluster's password: {text}");
    }
}

fn own_login(redis: &mut Server) -> Options {
    let mut setting = |name| redis.setting(name).ok().filter(|it| !it.is_empty());
    Options { user: setting("masteruser"), password: setting("masterauth"), ..Options::default() }
}

fn saved_login(redis: &mut Server) -> Option<Options> {
    let user = redis.call(&["ACL", "GETUSER", SAVED_LOGIN]).ok()?;
    let pattern = str::from_utf8(bytes(field(&user, "keys"))?).ok()?;
    let (user, password) = pattern.strip_prefix('~')?.split_once(':')?;
    Some(Options { user: unhex(user), password: unhex(password), ..Options::default() })
}

/// A pattern may hold no blank.
fn hex(text: Option<String>) -> String {
    text.unwrap_or_default().bytes().fold(String::new(), |mut digits, byte| {
        write!(digits, "{byte:02x}").expect("a string takes all text");
        digits
    })
}

fn unhex(digits: &str) -> Option<String> {
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    String::from_utf8(bytes?).ok().filter(|text| !text.is_empty())
}
