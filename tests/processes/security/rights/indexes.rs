//! The rights to changes of indexes and aliases.

use super::{allowed, denied, tenant};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::shared;
use crate::groups::{assert_error, expect};

fn change_only_own_indexes(node: &Node) {
    let admin = &mut node.resp();
    allowed(
        admin,
        "FT.CREATE theirs PREFIX 1 other: SCHEMA t TAG; FT.ALIASADD live theirs; \
         FT.CREATE both PREFIX 2 app: other: SCHEMA t TAG; FT.CREATE all SCHEMA t TAG; \
         FT.CREATE shared PREFIX 1 shared: SCHEMA t TAG",
    );
    let user = &mut tenant(node, "~app:* %R~shared:* +@all -@dangerous (~* +hset)");
    allowed(user, "FT.CREATE own PREFIX 1 app:a SCHEMA t TAG; FT.ALIASADD mine own");
    for index in ["theirs", "live", "both", "all", "shared"] {
        let changes = "FT.DROPINDEX #; FT.DROPINDEX # DD; FT.DROP #; FT.DROP # KEEPDOCS; \
                       WITH EVENTUAL FT.DROPINDEX #; FT.ALTER # SCHEMA ADD n NUMERIC; \
                       FT.ALIASADD new #; FT.ALIASADD # own; FT.ALIASUPDATE mine #; \
                       FT.ALIASUPDATE # own; FT.ALIASDEL #";
        denied(user, &changes.replace('#', index));
    }
    denied(user, "FT.CREATE v SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 256");
    denied(user, "FT.CREATE live PREFIX 1 app: SCHEMA t TAG");
    assert!(format!("{:?}", ask(admin, "ACL LOG 1")).contains("live"));
    assert!(ask(admin, "ACL DRYRUN app FT.ALIASDEL live").text().contains("no permissions"));
    allowed(user, "MULTI");
    denied(user, "FT.DROPINDEX theirs");
    assert_error(&ask(user, "EXEC"), &["EXECABORT"]);

    // Libraries compare these errors.
    expect(user, "FT.CREATE shared PREFIX 1 shared: SCHEMA t TAG", "-Index already exists");
    expect(user, "FT.DROPINDEX none", "-Unknown Index name");
    allowed(
        user,
        "HSET app:a t x; FT.ALTER mine SCHEMA ADD n NUMERIC; FT.ALIASUPDATE new own; \
         FT.ALIASDEL new; FT.DROPINDEX mine DD",
    );
    expect(admin, "EXISTS app:a", ":0");
    expect(admin, "FT._LIST", "[+all, +both, +shared, +theirs]");
}

#[test]
fn a_user_changes_only_its_own_indexes_at_a_follower() {
    let _shared = shared();
    change_only_own_indexes(&Cluster::start(3, &[]).nodes[0]);
}

#[test]
fn a_user_changes_only_its_own_indexes_through_another_group() {
    let _shared = shared();
    change_only_own_indexes(Groups::halved([1, 1], &[]).node(2));
}

#[test]
fn a_user_changes_only_its_own_indexes_during_an_upgrade() {
    let _shared = shared();
    change_only_own_indexes(&Cluster::start(1, &["--feature-level=8"]).nodes[0]);
    let mut groups = Groups::new([1, 1], &[]);
    groups.first.nodes[0].flags.push("--feature-level=8".into());
    groups.start_all();
    groups.wait_until_ready();
    change_only_own_indexes(groups.node(2));
}

#[test]
fn the_index_that_has_the_name_at_exec_decides() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (admin, user) = (&mut cluster.nodes[0].resp(), &mut tenant(&cluster.nodes[0], "~a* +@all"));
    allowed(user, "FT.CREATE i PREFIX 1 a SCHEMA t TAG; MULTI; FT.DROPINDEX i");
    allowed(admin, "FT.DROPINDEX i; FT.CREATE i PREFIX 1 b SCHEMA t TAG");
    expect(user, "EXEC", "[-NOPERM No permissions to access a key]");
    expect(admin, "FT._LIST", "[+i]");
}
