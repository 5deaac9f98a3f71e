//! Each secret, certificate and key is replaced.

use std::mem;

use crate::certificates::Authority;
use crate::checks::status_names;
use crate::machine::Machine;
use crate::operator::Operator;

/// Gives the clients and the tools a new password. Returns the former one.
fn move_clients(operator: &mut Operator, password: &str) -> String {
    operator.site.install("password", password);
    let former = mem::replace(&mut operator.site.password, password.into());
    operator.tell_clients();
    former
}

/// security.md, "Changing the password", and the two other ways to change it.
pub fn rotate_password(operator: &mut Operator) {
    let (asked, new) = (operator.any_running(), operator.site.unique("password"));
    let way = if operator.is_before_upgrade() { 0 } else { operator.any(&[0, 1, 2]) };
    let mut order = operator.shuffled();
    let former = match way {
        0 => {
            operator.run_at(asked, &format!("cli ACL SETUSER default >{new}"));
            let former = move_clients(operator, &new);
            let withdrawal = format!("cli ACL SETUSER default <{former}");
            operator.run_once_at(asked, &withdrawal, "does not exist");
            status_names(operator, asked, "setting_differs");
            former
        }
        1 => {
            operator.run_once_at(asked, &format!("cli CONFIG SET requirepass {new}"), "WRONGPASS");
            move_clients(operator, &new)
        }
        _ => {
            // The first restart changes the password of the whole cluster.
            let first = order.remove(0);
            restart_with_password(operator, first, &new);
            move_clients(operator, &new)
        }
    };
    order.into_iter().for_each(|at| restart_with_password(operator, at, &new));
    operator.site.withdrawn.passwords.push(former);
}

fn restart_with_password(operator: &mut Operator, at: usize, password: &str) {
    operator.restart_with(at, |machine| machine.install("password", password));
}

/// security.md, "Peer secret". A cluster without the file gets it first.
pub fn rotate_peer_secret(operator: &mut Operator) {
    let old = operator.site.peer_secret.clone().unwrap_or_else(|| {
        let password = operator.site.password.clone();
        for at in operator.shuffled() {
            operator.restart_with(at, |machine| {
                machine.install("peer-secret", &password);
                machine.set_text("peer-secret-file", machine.path("peer-secret").display());
            });
        }
        password
    });
    let new = operator.site.unique("peer-secret");
    for lines in [[&old, &new].as_slice(), &[&new, &old], &[&new]] {
        for at in operator.shuffled() {
            operator.step(format!("give {} the secrets {lines:?}", operator.site.machines[at]));
            let text = String::from_iter(lines.iter().map(|line| format!("{line}\n")));
            operator.site.machines[at].install("peer-secret", &text);
        }
    }
    operator.site.peer_secret = Some(new);
    operator.site.withdrawn.peer_secrets.push(old);
}

/// Changes the files of TLS on each machine, and waits until its node uses them.
fn install_everywhere(operator: &mut Operator, what: &str, install: impl Fn(&Machine, &Authority)) {
    let loads = |machine: &Machine| machine.log().matches("New certificates are in use").count();
    for at in operator.shuffled() {
        operator.step(format!("give {} {what}", operator.site.machines[at]));
        // A node that is still starting would load the new files without a word.
        operator.wait("the node answers", |site| site.info(at));
        let before = loads(&operator.site.machines[at]);
        install(&operator.site.machines[at], &operator.site.authority);
        operator.wait("the node takes the files", |site| {
            let _ = site.info(at);
            (loads(&site.machines[at]) > before).then_some(()).ok_or_else(String::new)
        });
    }
}

/// tls.md, "Renew certificates".
pub fn renew_certificates(operator: &mut Operator) {
    let is_only_for_servers = operator.chance(1, 2) && !operator.is_before_upgrade();
    let what = format!("a new certificate, without clientAuth {is_only_for_servers}");
    install_everywhere(operator, &what, |machine, authority| {
        machine.install_certificate(&authority.issue(is_only_for_servers));
    });
}

/// tls.md, the change of the authority.
pub fn change_authority(operator: &mut Operator) {
    let new = Authority::new(&operator.site.unique("ca"));
    let both = mem::replace(&mut operator.site.authority, new).pem + &operator.site.authority.pem;
    operator.site.install("ca.crt", &both);
    operator.tell_clients();
    // It trusts both authorities, so only a node can refuse its connection.
    let former_client = operator.site.client_options();
    install_everywhere(operator, "both authorities", |machine, _| machine.install("ca.crt", &both));
    renew_certificates(operator);
    operator.site.certify_clients();
    operator.site.install("ca.crt", &operator.site.authority.pem);
    operator.tell_clients();
    install_everywhere(operator, "the new authority alone", |machine, authority| {
        machine.install("ca.crt", &authority.pem);
    });
    operator.site.withdrawn.clients.push(former_client);
}

/// backups.md, "Encryption".
pub fn rotate_key(operator: &mut Operator) {
    operator.site.make_key();
    let key = operator.site.public_key.clone();
    for at in operator.shuffled() {
        operator.restart_with(at, |machine| machine.set_text("encrypt-to", &key));
    }
    operator.wait_until_healthy(0);
    operator.wait_until_archived();
    let cluster = operator.cluster_id();
    let export = format!("export --archive archive --from-cluster {cluster} latest.jsonl");
    let (code, output, errors) = operator.site.tool(&format!("{export} --decrypt-with former.key"));
    assert_eq!(code, Some(78), "the former keys read the latest state: {output}{errors}");
}
