//! The text of a redis.conf. For any bytes:
//!
//! - each problem names the file, and none quotes a password;
//! - an accepted file yields only flags of a node, with values that they take;
//! - no line hides a later one, and the line ends and encodings of Windows change nothing.

use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory};
use nodesync::config::{NodeArgs, translate_redis_conf};

use super::{Case, Seeds};

static NODE: LazyLock<Command> = LazyLock::new(|| NodeArgs::command().no_binary_name(true));

pub fn run(case: &Case<'_>) -> bool {
    let result = translate_redis_conf(&NODE, case.bytes);
    match &result {
        Ok(flags) => {
            if let Err(error) = NODE.clone().try_get_matches_from(flags) {
                let of_several = [ErrorKind::MissingRequiredArgument, ErrorKind::ArgumentConflict];
                assert!(of_several.contains(&error.kind()), "{error}");
            }
        }
        Err(problems) => assert!(problems.iter().all(|problem| problem.starts_with("redis.conf"))),
    }
    let Ok(text) = std::str::from_utf8(case.bytes) else { return result.is_ok() };
    match translate_redis_conf(&NODE, format!("{text}\nrequirepass hunter2").as_bytes()) {
        Ok(flags) => assert!(flags.iter().any(|flag| flag == "--requirepass=hunter2")),
        Err(problems) => assert!(result.is_err() && !problems.concat().contains("hunter2")),
    }
    let windows = format!("\u{FEFF}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [windows.as_bytes(), &utf16] {
        assert_eq!(translate_redis_conf(&NODE, saved).as_ref().ok(), result.as_ref().ok());
    }
    result.is_ok()
}

pub fn seeds() -> Seeds {
    [
        ("cache", "# A cache\nport 7000\nsave \"\"\nmaxmemory 1g\nMAXMEMORY-POLICY allkeys-lru\n"),
        ("network", "bind * -::*\ncluster-announce-ip ::1\ncluster-announce-port 7001\n"),
        ("paths", "dir /a\ndir 'b c'\nlogfile \"l\\x41\\n\"\nloadmodule /m/rejson.so\n"),
        ("settings", "notify-keyspace-events KEA\nlatency-tracking-info-percentiles 50 99\n"),
        ("tls", "port 0\ntls-port 7000\ntls-cluster yes\ntls-protocols \"TLSv1.2 TLSv1.3\"\n"),
        ("users", "user a on \">p w\" ~* (+get ~b*)\nuser b off\nbind-also ::1,-::2\n"),
        ("refused-directives", "rename-command KEYS \"\"\nreplicaof a 1\nprot 1\nbind\n"),
        ("refused-quote", "masterauth \"open\n"),
    ]
    .map(|(name, text)| (name.to_owned(), text.into()))
    .to_vec()
}
