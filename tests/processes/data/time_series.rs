//! Time series on real nodes: the time of `*`, and long ranges through another group.

use crate::common::client::{Reply, ask};
use crate::common::groups::Groups;
use crate::common::shared;

#[test]
fn a_star_is_stored_as_it_was_answered_and_long_ranges_cross_groups() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let keys = [1, 2].map(|group| groups.key_of(group, "series"));
    let ([near, far], client) = (&keys, &mut groups.node(1).resp());
    let (madd, script) = (
        format!("TS.MADD {near} * 1 {far} * 2"),
        "return{redis.call('TS.ADD',KEYS[1],'*',1),redis.call('TS.INCRBY',KEYS[2],2)}",
    );
    for requests in [
        madd,
        format!("EVAL {script} 2 {near} {far}"),
        format!("MULTI;TS.ADD {near} * 1;TS.DECRBY {far} 2;EXEC"),
    ] {
        let all = format!("DEL {near} {far};TS.CREATE {near};TS.CREATE {far};{requests}");
        let replies = Vec::from_iter(all.split(';').map(|request| ask(client, request)));
        let stored =
            keys.each_ref().map(|it| ask(client, &format!("TS.GET {it}")).items()[0].clone());
        assert_eq!(replies.last().unwrap().items(), stored, "{requests}");
        assert!(stored.iter().all(|it| it.number() > Some(1_600_000_000_000)), "{stored:?}");
    }
    assert_eq!(ask(client, &format!("TS.ADD {far} 0 1")), Reply::Integer(0));
    let range = format!("TS.RANGE {far} 0 49999 AGGREGATION last,count 1 EMPTY");
    let rows = ask(client, &range);
    assert_eq!(rows.items().len(), 50_000);
    assert!(rows == ask(&mut groups.node(2).resp(), &range));
}
