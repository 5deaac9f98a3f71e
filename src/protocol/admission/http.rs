//! Access control for the node's HTTP pages.
//!
//! A page shows what some Redis command would show. So an HTTP request is checked as if its user
//! had called that command on a new connection.

use std::sync::Arc;

use nodesync_base::types::{UnixTime, Users};
use nodesync_commands::table::{Args, Span};

use crate::admission::admit_as;
use crate::command::{authenticate, find};
use crate::connection::state::ConnState;
use crate::server::info::ServerInfo;

/// Whether an HTTP client may see the requested page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpAccess {
    /// The client may see the page.
    Allowed,
    /// The client must log in.
    Unauthenticated,
    /// The name or the password is wrong.
    WrongPassword,
    /// The user may not call the command.
    Denied,
    /// The node does not know its users yet: they are replicated, and its copy may be stale.
    Loading,
}

impl HttpAccess {
    /// Checks whether a new connection is logged in without a password.
    pub fn without_login(server_info: &Arc<ServerInfo>) -> HttpAccess {
        let conn = ConnState::new(0, Arc::clone(server_info));
        match (conn.knows_users, conn.profile.is_authenticated) {
            (false, _) => HttpAccess::Loading,
            (true, false) => HttpAccess::Unauthenticated,
            (true, true) => HttpAccess::Allowed,
        }
    }

    /// Checks whether the user with this name and password may call `command`, which must need no
    /// arguments. Without a name, the user is `default`.
    pub fn judge(
        server_info: &Arc<ServerInfo>,
        login: Option<(&[u8], &[u8])>,
        command: &'static str,
        now: UnixTime,
        address: &str,
    ) -> HttpAccess {
        let mut conn = ConnState::new(0, Arc::clone(server_info));
        conn.node.clock = now;
        conn.audited = server_info.access.audited(|| address.into());
        conn.profile.name = "http".into();
        if !conn.knows_users {
            return HttpAccess::Loading;
        }
        if let Some((name, password)) = login {
            let name = if name.is_empty() { Users::DEFAULT.as_bytes() } else { name };
            let Ok(user) = authenticate(name, password, &mut conn) else {
                return HttpAccess::WrongPassword;
            };
            conn.act_as(user, true);
        }
        if !conn.profile.is_authenticated {
            return HttpAccess::Unauthenticated;
        }
        let words = [Span::new(0, command.len())];
        // `rename-command` does not apply to the web page and the metrics.
        let Some(spec) = find(command.as_bytes()) else { return HttpAccess::Denied };
        match admit_as(&conn, spec, Args::new(command.as_bytes(), &words)) {
            Ok(_) => HttpAccess::Allowed,
            Err(refused) => {
                refused.reply(&conn, true);
                HttpAccess::Denied
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{NodeId, hashed_rule};

    use super::*;
    use crate::server::info::Password;

    #[test]
    fn a_visit_has_the_rights_of_its_user() {
        let mut server_info = ServerInfo::new(NodeId(1), "1");
        let judge = |server_info: &ServerInfo, login: Option<(&str, &str)>| {
            let login = login.map(|(name, password)| (name.as_bytes(), password.as_bytes()));
            HttpAccess::judge(&Arc::new(server_info.clone()), login, "info", UnixTime(1), "")
        };
        assert_eq!(judge(&server_info, None), HttpAccess::Allowed);
        server_info.password = Some(Password::new(b"secret"));
        let mut users = Users::default();
        for (name, right) in [("prometheus", &b"+info"[..]), ("app", b"+get")] {
            users.change(name, [b"on", &*hashed_rule(b">scrape"), right]).unwrap();
        }
        server_info.access.users.set(Arc::new(users));
        for (login, right) in [
            (None, HttpAccess::Unauthenticated),
            (Some(("", "secret")), HttpAccess::Allowed),
            (Some(("default", "guess")), HttpAccess::WrongPassword),
            (Some(("prometheus", "scrape")), HttpAccess::Allowed),
            (Some(("prometheus", "secret")), HttpAccess::WrongPassword),
            (Some(("app", "scrape")), HttpAccess::Denied),
            (Some(("nobody", "scrape")), HttpAccess::WrongPassword),
        ] {
            assert_eq!(judge(&server_info, login), right, "{login:?}");
        }
    }
}
