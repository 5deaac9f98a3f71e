//! Parses and checks the file of `aclfile`. It has one line `user NAME RULE …` for each user, as
//! ACL LIST shows them.
//!
//! An error quotes no word of the file, because a mistyped rule may be a password.

use nodesync_base::types::{
    AclFile, RuleError, Users, hashed_rule, is_removal_at_node, is_user_name, split_rules,
};

use crate::command::acl::names_are_known;
use crate::command::table::TABLE;

/// The longest ACL file. All its users travel in one log entry.
pub const ACL_FILE_BYTES_MAX: usize = 4 << 20;

/// The longest line: twice the length that the rules of a finished user may have.
const LINE_BYTES_MAX: usize = 128 << 10;

/// The most lines that an error names.
const ERRORS_MAX: usize = 20;

/// Redis commands that ACL files for replicas, sentinels and clusters often name. NodeSync lacks
/// most of them.
///
/// A rule about a missing command has no effect. Any other unknown name is an error, because it may
/// be a mistyped restriction.
const ABSENT_COMMANDS: &str = "psync failover restore-asking script|debug latency|graph \
    cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|count-failure-reports \
    cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget \
    cluster|links cluster|meet cluster|replicas cluster|replicate cluster|reset \
    cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slaves cluster|slot-stats";

/// Reads the users of a file.
///
/// # Errors
/// One line of text with the number and the mistake of each wrong line.
pub fn parse_acl_file(text: &[u8]) -> Result<AclFile, String> {
    if text.len() > ACL_FILE_BYTES_MAX {
        return Err(format!("the users take more than {} MB", ACL_FILE_BYTES_MAX >> 20));
    }
    let (mut file, mut users, mut errors) = (AclFile::default(), Users::default(), Vec::new());
    for (at, line) in text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).enumerate() {
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        if let Err(error) = add_user(line, &mut users, &mut file) {
            if errors.len() == ERRORS_MAX {
                errors.push("and more".into());
                break;
            }
            errors.push(format!("line {}: {error}", at + 1));
        }
    }
    if errors.is_empty() { Ok(file) } else { Err(errors.join("; ")) }
}

/// Checks a single line, for a caller that reads it from another file and reports its number.
///
/// # Errors
/// A description of the mistake.
pub fn check_acl_line(line: &[u8]) -> Result<(), String> {
    add_user(line, &mut Users::default(), &mut AclFile::default())
}

/// Adds the user of a line to `file`. `users` collects all users, to check the cluster's limits.
fn add_user(line: &[u8], users: &mut Users, file: &mut AclFile) -> Result<(), String> {
    if line.len() > LINE_BYTES_MAX {
        return Err(RuleError::TooMuch.to_string());
    }
    let rest = line.strip_prefix(b"user ").ok_or("expected `user NAME RULE ...`")?;
    let mut parts = rest.trim_ascii_start().splitn(2, |byte| *byte == b' ');
    let name = parts.next().and_then(|name| str::from_utf8(name).ok());
    let name = name.filter(|name| is_user_name(name)).ok_or("the name is not valid")?;
    if file.rules.contains_key(name) {
        return Err("an earlier line has the same user".into());
    }
    // Prepend `reset`, so that even `default` begins without rights. The line's own rules then
    // count from 1.
    let words = [&b"reset"[..]].into_iter().chain(parts.flat_map(split_rules));
    let rules: Vec<_> = words.map(hashed_rule).collect();
    // The form `!digest@node` is internal: only a node may make it, not a file.
    if let Some(at) = rules.iter().position(|rule| is_removal_at_node(rule)) {
        return Err(format!("rule {at}: {}", RuleError::Digest));
    }
    users.change(name, rules.iter().map(|rule| &**rule)).map_err(|(at, error)| match error {
        RuleError::TooMuch => error.to_string(),
        _ => format!("rule {at}: {error}"),
    })?;
    if let Some(at) = rules.iter().position(|rule| !is_known(rule)) {
        return Err(format!("rule {at}: Unknown command or category name in ACL"));
    }
    file.rules.insert(name.into(), users.get(name).unwrap_or_default().rules().into());
    Ok(())
}

fn is_known(rule: &[u8]) -> bool {
    let mut absent = ABSENT_COMMANDS.split(' ').map(str::as_bytes);
    match rule {
        [b'(', inner @ .., b')'] => split_rules(inner).all(is_known),
        [b'+' | b'-', name @ ..] if absent.any(|known| known.eq_ignore_ascii_case(name)) => true,
        _ => names_are_known(rule, TABLE),
    }
}
