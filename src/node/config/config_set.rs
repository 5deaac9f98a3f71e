//! Lets CONFIG SET take the directives of redis.conf that are not settings of a node. Scripts and
//! operators also send the lines of their redis.conf through that command. So the rules of the file
//! (`directives.rs`) hold here too: a directive is mapped to the node's own setting, accepted
//! without an effect, or refused with advice.

use nodesync_protocol::{Parameters, parse_bytes};

use super::directives::{DirectiveRule, names, rule};

/// CONFIG GET shows these values whatever is set, because they say how a node keeps its data.
pub const DURABILITY: [(&str, &str); 2] = [("appendfsync", "always"), ("appendonly", "yes")];

/// The most bytes of a value without an effect. A restart passes all values on in one variable.
const VALUE_LEN_MAX: usize = 256;

/// Translates a directive into a setting and its value. `None` for an unknown name. This is the
/// node's [`DirectiveParser`](nodesync_protocol::DirectiveParser).
pub fn parse_directive(name: &str, value: &str) -> Option<Result<(&'static str, String), String>> {
    // Leave out the parameters whose values are fixed: `replicaof no one` must not seem to have
    // ended a replication link.
    let name = names().find(|known| *known == name && Parameters::fixed(name).is_none())?;
    Some(match rule(name)? {
        DirectiveRule::Flag(flag) => Ok((flag, value.into())),
        DirectiveRule::Size(flag) => match parse_bytes(value) {
            Some(bytes) => Ok((flag, bytes.to_string())),
            None => Err("argument must be a memory value".into()),
        },
        DirectiveRule::Unnecessary(_) => without_effect(name, value),
        DirectiveRule::Special(_) if is_priority(name) => without_effect(name, value),
        DirectiveRule::Only(allowed, _)
            if allowed.split('|').any(|choice| choice.eq_ignore_ascii_case(value)) =>
        {
            Ok((name, value.into()))
        }
        DirectiveRule::Only(_, advice) | DirectiveRule::Refused(advice) => Err(advice.into()),
        // These directives have an effect, but only at the start.
        DirectiveRule::Special(_) | DirectiveRule::Path => Err(Parameters::IMMUTABLE.into()),
    })
}

/// The warning for an accepted change that has no effect, although an operator may rely on it.
pub fn directive_warning(name: &str, value: &str) -> Option<String> {
    match rule(name)? {
        DirectiveRule::Special(how) if is_priority(name) && value != "100" => {
            Some(format!("CONFIG SET {name} has no effect: unlike in Redis, {how}"))
        }
        _ => None,
    }
}

fn is_priority(name: &str) -> bool {
    name.ends_with("-priority")
}

fn without_effect(name: &'static str, value: &str) -> Result<(&'static str, String), String> {
    if value.len() > VALUE_LEN_MAX {
        return Err(format!("argument must have at most {VALUE_LEN_MAX} bytes"));
    }
    let lasting = DURABILITY.into_iter().find(|(own, _)| *own == name);
    Ok((name, lasting.map_or(value, |(_, lasting)| lasting).into()))
}
