//! Fields of a hash with deadlines. A field is a register whose value may vanish, as that of a key
//! does. Only its commands and the forms of their replies differ.

use crate::linearizability::{Action, Condition, Seen};

/// The words of a request for an action on a field, if they are not those for a key behind an `H`.
pub fn words(action: &Action, hash: &[u8], field: &[u8]) -> Option<Vec<Vec<u8>>> {
    let command = |name: &str, options: &[&str], value: Option<&Vec<u8>>| {
        let options = options.iter().chain(&["FIELDS", "1"]).map(|word| word.as_bytes());
        let words = [name.as_bytes(), hash].into_iter().chain(options).chain([field]);
        words.map(Vec::from).chain(value.cloned()).collect()
    };
    Some(match action {
        Action::Lease { value, millis } => {
            command("HSETEX", &["PX", &millis.to_string()], Some(value))
        }
        Action::Set { value, when: Condition::Absent, get: false } => {
            command("HSETEX", &["FNX"], Some(value))
        }
        Action::Expire(millis) => command("HPEXPIRE", &[&millis.to_string()], None),
        Action::Persist => command("HGETEX", &["PERSIST"], None),
        Action::Take => command("HGETDEL", &[], None),
        _ => return None,
    })
}

/// The result that the reply to an action on a field carries, as a key would have it. `None` if the
/// action must not get such a reply.
pub fn result(action: &Action, reply: Seen) -> Option<Seen> {
    match (action, reply) {
        (Action::Lease { .. } | Action::Set { .. }, Seen::Integer(1)) => Some(Seen::Done),
        (Action::Set { .. }, Seen::Integer(0)) => Some(Seen::Nil),
        (Action::Expire(_), Seen::List(codes)) => match codes[..] {
            [Seen::Integer(1)] => Some(Seen::Integer(1)),
            [Seen::Integer(-2)] => Some(Seen::Integer(0)),
            _ => None,
        },
        (Action::Persist | Action::Take, Seen::List(values)) => match &values[..] {
            [value @ (Seen::Value(_) | Seen::Nil)] => Some(value.clone()),
            _ => None,
        },
        (Action::Get | Action::Increment(_) | Action::Delete, reply) => Some(reply),
        _ => None,
    }
}
