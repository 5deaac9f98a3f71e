//! Health rules for a member that refuses clients, at `maxclients` or at a user's limit. Each names
//! the user with the most clients, because that user most likely leaks them.
//!
//! Both are only warnings: a restart closes the clients, so they must not hold up a rolling one.

use nodesync_base::types::counted;

use super::condition::{Condition, ConditionKind as Kind};
use super::report::Report;

/// The condition of a member that has no client slot left.
pub(super) fn full_node(id: u32, report: &Report) -> Option<Condition> {
    report.is("maxclients_reached", "yes").then(|| {
        let (max, (user, clients)) = (report.text("maxclients"), top_user(report));
        let text = format!("has reached maxclients {max}, and the user {user} has {clients}");
        let remedy = format!(
            "close leaked clients there by `CLIENT KILL USER {user}`, and set \
             maxclients-per-user; or restart it with a higher maxclients"
        );
        Condition::at(id, Kind::MaxclientsReached, &text, &remedy)
    })
}

/// The condition of a member at which users have reached `maxclients-per-user`.
pub(super) fn full_user(id: u32, report: &Report) -> Option<Condition> {
    let users = report.number("maxclients_users_reached").filter(|users| *users > 0)?;
    // At a full node, INFO names the user with the most clients, who may have no limit.
    if report.is("maxclients_reached", "yes") {
        return None;
    }
    let (user, clients) = top_user(report);
    let others = match users - 1 {
        0 => String::new(),
        more => format!(", and of {}", counted(more, "further user", "further users")),
    };
    let text = format!("refuses logins of the user {user}, who has {clients}{others}");
    let remedy = format!(
        "close leaked clients there by `CLIENT KILL USER {user}`, or raise maxclients-per-user"
    );
    Some(Condition::at(id, Kind::UserMaxclientsReached, &text, &remedy))
}

/// The name of the user that INFO names, and its number of clients in words.
fn top_user(report: &Report) -> (&str, String) {
    let count = report.number("maxclients_top_user_clients").unwrap_or(0);
    (report.text("maxclients_top_user"), counted(count, "client", "clients"))
}
