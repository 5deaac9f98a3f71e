//! Operators rotate certificates and peer secrets (by which nodes authenticate each other) without
//! a restart. The thread `credentials` watches their files, and puts changes to use. Without a
//! secret file, the password is the peer secret. After a change of password, the thread withdraws
//! the former one once all nodes have the new one.
//!
//! Open links hide new certificates that other nodes would refuse, until some restart much later.
//! So the thread first tries them in a handshake with each node of the cluster.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_client::tls::{Peers, Tls, stamp};
use rustls::ClientConfig;

use super::group_handshake;
use crate::config::PeerAddress;
use crate::state::shared::Shared;

/// The time between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The time between two rounds that ask the other nodes for the new password.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// True if the thread may ever have work.
pub fn are_watched(shared: &Shared) -> bool {
    let (config, peer_secrets) = (&shared.config, shared.credentials.peer_secrets());
    let has_files = config.tls.files != Default::default() || config.peer_secret_file.is_some();
    has_files || peer_secrets.has_former_password()
}

/// Watches the files until the node stops.
pub fn run(shared: &Shared) {
    let file_stamp = || shared.config.peer_secret_file.as_deref().map(stamp);
    let (mut read_stamp, mut round_at) = (file_stamp(), Instant::now());
    // The file may have changed since the node's start has read it. Ignore an error: a pipe is
    // empty by now.
    let _ = shared.credentials.peer_secrets().reread();
    let (mut is_unreadable, mut revision) = (false, 0);
    while !shared.stop.wait_for(CHECK_INTERVAL) {
        let stamp = file_stamp();
        if std::mem::replace(&mut read_stamp, stamp) != stamp || is_unreadable {
            let why = shared.credentials.peer_secrets().reread().err();
            is_unreadable = why.is_some();
            report(shared, "peer-secret-file", "peer secrets", why);
        }
        if let Some(result) = shared.credentials.certificates().renew(&OtherNodes(shared)) {
            if result.is_ok() {
                log::info!(target: "NodeSync", "New certificates are in use");
            }
            report(shared, "tls-files", "certificates", result.err());
        }
        if shared.credentials.peer_secrets().has_former_password() && Instant::now() >= round_at {
            withdraw_former_password(shared);
            round_at = Instant::now() + ROUND_INTERVAL;
        }
        // The thread `groups` closes the links of a withdrawn secret, but it may be asleep.
        let latest = shared.credentials.peer_secrets().revision();
        if std::mem::replace(&mut revision, latest) != latest {
            shared.groups.poke();
        }
    }
}

/// Reports why the files of a setting are not in use, or that they are. Logs each reason once.
fn report(shared: &Shared, setting: &str, subject: &str, why: Option<String>) {
    let text = why.as_ref().map(|why| format!("keeps its former {subject}: {why}"));
    if let (true, Some(why)) = (shared.credentials.set_difference(setting, text), why) {
        log::warn!(target: "NodeSync", "The former {subject} stay in use: {why}");
    }
}

/// Withdraws the former passwords if all nodes have proved the current password.
fn withdraw_former_password(shared: &Shared) {
    // The list of nodes may be incomplete while this node catches up, or while its group has yet to
    // enter the cluster that it extends.
    if shared.core.awaited().is_some() || shared.is_outside() {
        return;
    }
    let mut own = shared.handshake_identity();
    // The dialer proves the first of its secrets that the other end knows, so put the current
    // password first.
    own.secrets.reverse();
    let lacks_it = |node: &PeerAddress| {
        let tls = shared.credentials.dial_peer_tls(node.bare_host());
        let link = tls.and_then(|tls| group_handshake::connect(shared, node, tls, &own));
        !link.is_ok_and(|link| link.secret == own.secrets[0])
    };
    // Do not advise other nodes to follow a node without a password. If its setting was lost by
    // mistake, that would open the whole cluster.
    let is_open = shared.config.password.is_none();
    let text = OtherNodes(shared).list().into_iter().find(lacks_it).map(|node| {
        let address = node.address();
        if is_open {
            format!("has lost the password in its settings, which {address} still has")
        } else {
            format!("accepts its former password from peers until {address} has the new one")
        }
    });
    if text.is_none() {
        shared.credentials.peer_secrets().forget_former_passwords();
        log::info!(target: "NodeSync", "The former password is no peer secret any more");
    }
    shared.credentials.set_difference(if is_open { "no-password" } else { "peer-secret" }, text);
}

/// The other nodes of all groups.
struct OtherNodes<'a>(&'a Shared);

impl OtherNodes<'_> {
    fn list(&self) -> Vec<PeerAddress> {
        let OtherNodes(shared) = self;
        let mut all =
            Vec::from_iter(shared.core.peers().1.iter().flat_map(|peer| shared.address_of(*peer)));
        if let Some(layout) = shared.store.layout() {
            let others = layout.groups.iter().filter(|(id, _)| **id != layout.own);
            let members = others.flat_map(|(_, group)| &group.members);
            all.extend(members.flat_map(|(_, address)| address.parse::<PeerAddress>()));
        }
        all
    }

    fn shake_hands(
        &self,
        node: &PeerAddress,
        settings: Option<Arc<ClientConfig>>,
    ) -> io::Result<()> {
        let tls = settings.map(|settings| Tls::dial(settings, node.bare_host())).transpose()?;
        group_handshake::connect(self.0, node, tls, &self.0.handshake_identity()).map(drop)
    }
}

impl Peers for OtherNodes<'_> {
    fn own_host(&self) -> Option<String> {
        let OtherNodes(shared) = self;
        let own = shared.address_of(shared.id).or_else(|| shared.addresses.reached_at());
        let host =
            own.map_or_else(|| shared.addresses.advertised().0, |own| own.bare_host().into());
        (!self.list().is_empty()).then_some(host)
    }

    fn objection(&self, settings: &Arc<ClientConfig>) -> Option<String> {
        self.list().iter().find_map(|node| {
            let error = self.shake_hands(node, Some(Arc::clone(settings))).err()?;
            let absent = [ErrorKind::ConnectionRefused, ErrorKind::TimedOut, ErrorKind::WouldBlock];
            // A node that is down, or that refuses the present files too, must not block a renewal.
            let is_worse = !absent.contains(&error.kind())
                && self.shake_hands(node, self.0.credentials.certificates().client()).is_ok();
            is_worse.then(|| format!("{}: {error}", node.address()))
        })
    }
}
