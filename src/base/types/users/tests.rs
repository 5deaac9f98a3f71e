//! Rules against the users that Redis makes of them, and their byte form.

use std::time::Instant;

use proptest::prelude::*;

use super::*;

fn changed(rules: &str) -> Result<String, RuleError> {
    let mut users = Users::default();
    let changed = users.change("u", split_rules(rules.as_bytes()));
    changed.map(|()| users.get("u").expect("it was made").to_string()).map_err(|(_, error)| error)
}

const PW: &str = "#30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4";

#[test]
fn rules_add_up_as_in_redis() {
    for (rules, expected) in [
        ("", "off resetchannels -@all"),
        ("on off on", "on resetchannels -@all"),
        ("~a %R~r* %W~w* %RW~b", "off ~a %R~r* %W~w* ~b resetchannels -@all"),
        ("%R~a %W~a", "off ~a resetchannels -@all"),
        ("~a %RW~*", "off ~* resetchannels -@all"),
        ("~a allkeys &c allchannels", "off ~* &* -@all"),
        ("~a resetkeys &c resetchannels &d", "off resetchannels &d -@all"),
        ("+get +GET -get", "off resetchannels -@all -get"),
        ("+client|id -client +client|list", "off resetchannels -@all -client +client|list"),
        ("+get +@all -@dangerous", "off resetchannels +@all -@dangerous"),
        ("+@all nocommands", "off resetchannels -@all"),
        ("nopass reset", "off resetchannels -@all"),
        ("(~s* +set) +get", "off resetchannels -@all +get (~s* resetchannels -@all +set)"),
        ("(~s* +set) (&*) clearselectors", "off resetchannels -@all"),
    ] {
        assert_eq!(changed(rules).as_deref(), Ok(expected), "{rules}");
    }
    let password = String::from_utf8_lossy(&hashed_rule(b">pw")).into_owned();
    assert_eq!(password, PW);
    let with_password = format!("off {PW} resetchannels -@all");
    assert_eq!(changed(&format!("nopass {PW} {PW}")), Ok(with_password));
    assert_eq!(changed(&format!("{PW} nopass")).as_deref(), Ok("off nopass resetchannels -@all"));
}

#[test]
fn a_rule_that_does_not_fit_changes_nothing() {
    let mut users = Users::default();
    users.change("u", split_rules(b"on ~*")).expect("these rules fit");
    for (rules, number, error) in [
        ("off bogus", 1, RuleError::Syntax),
        ("~a", 0, RuleError::AfterAllKeys),
        ("allchannels &a", 1, RuleError::AfterAllChannels),
        ("off (bogus)", 1, RuleError::Syntax),
        ("(~x", 0, RuleError::Syntax),
        ("resetkeys %X~a", 1, RuleError::Syntax),
        ("#abc", 0, RuleError::Digest),
        (&PW.replace('#', "!"), 0, RuleError::NoSuchPassword),
        (">pw", 0, RuleError::Syntax),
        ("+", 0, RuleError::Syntax),
    ] {
        assert_eq!(users.change("u", split_rules(rules.as_bytes())), Err((number, error)));
        assert_eq!(users.get("u").expect("it stays").to_string(), "on ~* resetchannels -@all");
    }
    let long = format!("~{}", "x".repeat(USER_BYTES_MAX));
    assert_eq!(
        users.change("u", [&b"resetkeys"[..], long.as_bytes()]),
        Err((2, RuleError::TooMuch))
    );
}

#[test]
fn the_default_user_has_the_password_of_its_node_until_it_gets_another() {
    let mut users = Users::default();
    let default = |users: &Users, node| {
        users.get(Users::DEFAULT).expect("there always is one").at_node(node).to_string()
    };
    assert!(users.get(Users::DEFAULT).is_some_and(|user| user.is_unlimited()));
    assert_eq!(default(&users, None), "on nopass ~* &* +@all");
    let of_node = format!("#{}", "07".repeat(32));
    assert_eq!(default(&users, Some([7; 32])), format!("on {of_node} ~* &* +@all"));
    users.change(Users::DEFAULT, [PW.as_bytes()]).expect("it fits");
    assert_eq!(default(&users, None), format!("on {PW} ~* &* +@all"));
    assert_eq!(default(&users, Some([7; 32])), format!("on {PW} {of_node} ~* &* +@all"));
    users.change(Users::DEFAULT, [&b"resetpass"[..]]).expect("it fits");
    assert_eq!(default(&users, Some([7; 32])), "on ~* &* +@all");
    assert!(!users.delete(Users::DEFAULT));
}

/// The rules of a user with this many patterns of keys and of channels.
fn with_patterns(count: usize) -> String {
    (0..count).map(|number| format!("~{number:x} &{number:x} ")).collect()
}

#[test]
fn the_time_of_a_pattern_does_not_depend_on_the_others() {
    const PATTERNS: usize = 5_000;
    // The same number of patterns each time, so other processes disturb both measurements alike.
    let time = |users: usize| {
        let rules = with_patterns(PATTERNS / users);
        let once = |_| {
            let begun = Instant::now();
            (0..users).for_each(|_| _ = changed(&rules).expect("they fit"));
            begun.elapsed()
        };
        (0..10).map(once).min().expect("there are some")
    };
    let [spread, together] = [50, 1].map(time);
    assert!(together < 8 * spread, "{spread:?} for 50 users, {together:?} for one");
}

#[test]
fn the_password_of_the_node_is_one_of_the_users_once_one_is_removed() {
    let node = [7; 32];
    let [x, of_node] = [&hashed_rule(b">x")[1..], "07".repeat(32).as_bytes()]
        .map(|digest| [b"!", digest].concat());
    let removed = |rules: &[&[u8]], removal: &[u8], node| {
        let mut users = Users::default();
        users.change(Users::DEFAULT, rules.iter().copied()).expect("they fit");
        let rule = removal_at_node(removal.into(), node);
        users.change(Users::DEFAULT, [&*rule]).map(|()| {
            // Whatever the next node was started with.
            users
                .get(Users::DEFAULT)
                .expect("there always is one")
                .at_node(Some([8; 32]))
                .to_string()
        })
    };
    let added = hashed_rule(b">x");
    let closed = Ok("on ~* &* +@all".to_owned());
    assert_eq!(removed(&[&added], &x, None), closed);
    assert_eq!(removed(&[], &of_node, Some(node)), closed);
    assert_eq!(
        removed(&[&added], &x, Some(node)),
        Ok(format!("on #{} ~* &* +@all", "07".repeat(32)))
    );
    assert_eq!(
        removed(&[&added], &of_node, Some(node)),
        Ok(format!("on {} ~* &* +@all", String::from_utf8_lossy(&added)))
    );
    // On an open node any password is right, and none can be removed.
    assert_eq!(removed(&[], &x, None), Err((0, RuleError::NoSuchPassword)));
}

fn rule() -> impl Strategy<Value = String> {
    prop_oneof![
        "[~&+-]([a-c@|*()]|\\[|\\]){0,3}",
        "%(R|W|RW)~[a-c*]{1,2}",
        "\\((~a|%R~b|~c\\)|\\+get|&c| ){0,4}\\)",
        prop::sample::select(vec![
            "on",
            "off",
            "nopass",
            "nodepass",
            "resetpass",
            "allkeys",
            "resetkeys",
            "allchannels",
            "resetchannels",
            "+@all",
            "-@all",
            "clearselectors",
            "reset",
            PW,
        ])
        .prop_map(String::from),
    ]
}

proptest! {
    #[test]
    fn users_are_what_their_byte_form_says(
        rules in prop::collection::vec(("[a-c]", rule()), 0..30),
    ) {
        let mut users = Users::default();
        for (name, rule) in rules {
            let _ = users.change(&name, [rule.as_bytes()]);
        }
        prop_assume!(!users.is_default());
        let mut bytes = Vec::new();
        users.put(&mut bytes);
        let mut reader = Reader::new(&bytes);
        prop_assert_eq!(Users::take(&mut reader), Ok(users));
        prop_assert!(reader.is_empty());
    }
}

#[test]
fn a_change_keeps_the_rights_only_if_it_takes_none_away() {
    let keeps_rights = |rules: &str| {
        let mut users = Users::default();
        users
            .change(
                "u",
                split_rules(b"on nopass ~k* %R~r &c db=1,2 +@read -get -acl|cat -del (~s +set)"),
            )
            .unwrap();
        let changed = users.changed("u", split_rules(rules.as_bytes())).unwrap();
        changed.keeps_rights_of(&users.get("u").unwrap())
    };
    for gain in [
        PW,
        "resetpass",
        "~x",
        "%W~r",
        "allkeys",
        "allchannels",
        "alldbs",
        "+set",
        "+get",
        "+acl",
        "+@read",
        "+@all",
        "(~t)",
    ] {
        assert!(keeps_rights(gain), "{gain}");
    }
    for loss in [
        "off",
        "resetkeys ~k*",
        "resetkeys %R~*",
        "resetchannels &d",
        "db=1",
        "-mget",
        "-@all",
        "+get -@read",
        "+@all -mget",
        "clearselectors",
        "clearselectors (~s +get)",
    ] {
        assert!(!keeps_rights(loss), "{loss}");
    }
}
