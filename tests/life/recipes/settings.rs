//! Edits of the configuration files, and the upgrade of the program.

use nodesync::client::Reply;

use crate::common::binary;
use crate::operator::Operator;

/// configuration.md: an edit of each file, and a rolling restart.
pub fn edit(operator: &mut Operator) {
    let number = operator.site.edits.len();
    let (setting, value) = operator.any(&[
        ("maxclients", (500 + number).to_string()),
        ("backup-every", format!("{}s", 5 + number)),
        // The writers use database 0.
        ("maxmemory-policy", format!("{}:allkeys-lru", 1 + number % 15)),
    ]);
    operator.note(format!("  {setting} = {value}"));
    for at in operator.shuffled() {
        operator.restart_with(at, |machine| machine.set_text(setting, &value));
    }
    if setting == "maxclients" {
        let asked = operator.any_running();
        let reply = operator.wait("CONFIG GET", |it| it.call(asked, &["CONFIG", "GET", setting]));
        assert_eq!(reply, Reply::Array([setting, &value].map(|it| Reply::Bulk(it.into())).into()));
    }
    operator.site.edits.push((setting, value));
}

/// The remedies of `status` for a file with `join`, or without the key.
pub fn mend_files(operator: &mut Operator) {
    let key = operator.site.public_key.clone();
    for at in operator.shuffled() {
        if operator.site.machines[at].has("join") {
            operator.step(format!("give {} peers", operator.site.machines[at]));
            operator.site.name_peers(at);
        }
        if !operator.site.machines[at].has("encrypt-to") {
            operator.restart_with(at, |machine| machine.set_text("encrypt-to", &key));
        }
    }
}

/// upgrading.md. Afterwards the operator follows the new warning about `peers`.
pub fn upgrade(operator: &mut Operator) {
    let mut order = operator.shuffled();
    order.sort_by_key(|at| operator.site.machines[*at].id);
    for at in &order {
        operator.restart_with(*at, |machine| machine.program = binary().into());
    }
    operator.site.program = binary().into();
    for at in order {
        if operator.site.machines[at].has("peers") {
            operator.site.name_peers(at);
        }
    }
}
