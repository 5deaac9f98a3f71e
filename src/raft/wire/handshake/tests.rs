//! Handshakes of members and foreign nodes, with flipped bits among them.

use proptest::prelude::*;

use super::*;
use crate::replica::Claim;
use crate::replica::greeting::Proof;

fn credentials(node: u32, password: &[u8]) -> Credentials {
    Credentials {
        cluster: "demo".to_owned(),
        founders: [1, 2, 3].map(NodeId).to_vec(),
        node: NodeId(node),
        advertised: format!("node{node}.example:7000"),
        greeting: greeting(node),
        secrets: vec![password.into()],
    }
}

fn greeting(node: u32) -> Greeting {
    Greeting {
        founding: Some(Founding { id: 77, at_ms: 5 }),
        directory: node.into(),
        boots: vec![90, 100 + u64::from(node)],
        last: 8,
        claim: Claim::All,
        members: Members::founders(&[1, 2, 3].map(NodeId)),
        level_known: Level(7),
        level_max: Level(6),
    }
}

fn dialing(from: Credentials, to: u32, nonce: [u8; 16]) -> (Dialer, Vec<u8>) {
    Dialer::hello(VERSION, from, NodeId(to), "10.0.0.2:5002".to_owned(), nonce)
}

/// A whole handshake: the acceptor's view of the peer, or the error of the end that saw it first.
fn shake(
    dialer: Credentials,
    to: u32,
    acceptor: Credentials,
) -> Result<(NodeId, Greeting), HandshakeError> {
    let (dialer, hello) = dialing(dialer, to, [1; 16]);
    let (acceptor, welcome) = match Acceptor::hello(acceptor, [2; 16], &hello) {
        Ok(accepted) => accepted,
        Err(error) => {
            // The dialer sees the same reason.
            let refused = dialer.welcome(&refusal(&error)).map(|_| ());
            assert_eq!(refused, Err(HandshakeError::Refused(error.to_string())));
            return Err(error);
        }
    };
    let (met, DialerProof { message: proof, .. }) = dialer.welcome(&welcome)?;
    assert_eq!(met, greeting(2));
    acceptor.proof(&proof)?;
    Dialer::finish(&accepted())?;
    assert_eq!(acceptor.address(), "10.0.0.2:5002");
    assert!(acceptor.advertised().ends_with(".example:7000"));
    Ok((acceptor.peer(), acceptor.greeting().clone()))
}

#[test]
fn two_members_with_one_password_or_none_meet() {
    for password in [&b""[..], b"secret"] {
        let met = shake(credentials(1, password), 2, credentials(2, password));
        assert_eq!(met, Ok((NodeId(1), greeting(1))));
    }
}

#[test]
fn a_node_that_does_not_belong_is_refused_with_the_reason() {
    let me = || credentials(2, b"secret");
    let refused = |dialer: Credentials, to: u32| {
        shake(dialer, to, me()).expect_err("it does not belong").to_string()
    };
    let honest = || credentials(1, b"secret");
    let other_name = Credentials { cluster: "x".to_owned(), ..honest() };
    let reason = refused(other_name, 2);
    assert_eq!(reason, "1 belongs to cluster \"x\", this node to \"demo\"");
    let other_members = Credentials { founders: vec![NodeId(1), NodeId(2)], ..honest() };
    shake(other_members.clone(), 2, me()).expect("the log of a founded cluster has its members");
    let young = |of: Credentials| {
        let greeting = Greeting { founding: None, ..of.greeting.clone() };
        Credentials { greeting, ..of }
    };
    let reason = shake(young(other_members), 2, young(me())).unwrap_err().to_string();
    assert_eq!(reason, "1 is to found a cluster of 1 2, and 2 one of 1 2 3");
    assert!(refused(credentials(1, b"secret"), 3).contains("looks for node 3, but this is 2"));
    assert!(refused(credentials(2, b"secret"), 2).contains("this node's own id"));
    for wrong in [&b""[..], b"Secret", b"secret "] {
        assert!(refused(credentials(1, wrong), 2).contains("another password"));
    }
}

#[test]
fn a_secret_is_replaced_node_by_node() {
    let knows = |node, secrets: &str| Credentials {
        secrets: secrets.split(' ').map(Secret::from).collect(),
        ..credentials(node, b"")
    };
    for [one, other] in [["old", "old new"], ["old new", "new old"], ["new old", "new"]] {
        assert!(shake(knows(1, one), 2, knows(2, other)).is_ok(), "{one}, {other}");
        assert!(shake(knows(1, other), 2, knows(2, one)).is_ok(), "{other}, {one}");
    }
}

#[test]
fn any_shared_secret_links_two_nodes_unless_the_dialer_is_older() {
    let knows = |node, secrets: [&str; 2], level_known| Credentials {
        secrets: secrets.map(Secret::from).into(),
        greeting: Greeting { level_known, ..greeting(node) },
        ..credentials(node, b"")
    };
    let acceptor = knows(2, ["a", "b"], Level(7));
    let newer = knows(1, ["c", "b"], Level::NEWEST);
    assert!(shake(newer.clone(), 2, acceptor.clone()).is_ok());
    let older = knows(1, ["c", "b"], Level(10));
    assert_eq!(shake(older, 2, acceptor.clone()), Err(HandshakeError::OtherSecret));

    let hello = groups::hello(&newer, groups::Purpose::Calls, [1; 16]);
    let welcome = groups::welcome(&acceptor, &hello, [2; 16]).unwrap();
    let proof = groups::proof(&newer, &hello, &welcome).unwrap();
    assert_eq!(proof.secret, "b".into());
    assert_eq!(groups::check(&acceptor, &hello, [2; 16], &proof.message), Ok("b".into()));
}

#[test]
fn a_later_wire_format_is_refused_with_both_numbers() {
    let (_, mut hello) = dialing(credentials(1, b""), 2, [1; 16]);
    hello[4] = 9;
    let error = Acceptor::hello(credentials(2, b""), [2; 16], &hello).unwrap_err().to_string();
    assert!(error.starts_with("it speaks wire format 9, but this node speaks 4 to 5"), "{error}");
}

#[test]
fn an_older_program_is_met_without_members_and_levels() {
    let old = OLDEST_VERSION;
    let (from, to) = (credentials(1, b"secret"), credentials(2, b"secret"));
    let (dialer, hello) = Dialer::hello(old, from, NodeId(2), "h:1".to_owned(), [1; 16]);
    let (acceptor, welcome) = Acceptor::hello(to, [2; 16], &hello).unwrap();
    let (met, DialerProof { message: proof, .. }) = dialer.welcome(&welcome).unwrap();
    acceptor.proof(&proof).unwrap();
    let as_before = |node| Greeting {
        members: Members::default(),
        level_known: Level::FIRST,
        level_max: Level::FIRST,
        ..greeting(node)
    };
    assert_eq!((met, acceptor.greeting().clone()), (as_before(2), as_before(1)));
    assert_eq!((acceptor.peer(), acceptor.advertised()), (NodeId(1), ""));
}

#[test]
fn the_acceptor_refuses_a_dialer_that_skips_or_repeats_a_proof() {
    let (dialer, hello) = dialing(credentials(1, b"secret"), 2, [1; 16]);
    let accept =
        |nonce| Acceptor::hello(credentials(2, b"secret"), nonce, &hello).expect("a good hello");
    let (acceptor, welcome) = accept([2; 16]);
    let (_, DialerProof { message: proof, .. }) = dialer.welcome(&welcome).unwrap();
    assert!(acceptor.proof(&proof).is_ok());
    assert!(acceptor.proof(&hello).is_err(), "not a proof at all");
    // The acceptor's own proof, sent back to it.
    let mut reflected = proof.clone();
    let at = welcome.len() - 32;
    reflected[4..].copy_from_slice(&welcome[at..]);
    assert!(acceptor.proof(&reflected).is_err());
    // The same proof in another handshake.
    assert!(accept([3; 16]).0.proof(&proof).is_err());
}

#[test]
fn no_flipped_bit_of_a_handshake_leads_to_a_link() {
    let (dialer, hello) = dialing(credentials(1, b"secret"), 2, [1; 16]);
    let accept = |hello: &[u8]| Acceptor::hello(credentials(2, b"secret"), [2; 16], hello);
    let (acceptor, welcome) = accept(&hello).unwrap();
    let (_, DialerProof { message: proof, .. }) = dialer.welcome(&welcome).unwrap();
    let flipped = |message: &[u8], bit: usize| {
        let mut message = message.to_vec();
        message[bit / 8] ^= 1 << (bit % 8);
        message
    };
    for bit in 0..hello.len() * 8 {
        let link = accept(&flipped(&hello, bit)).and_then(|(_, welcome)| dialer.welcome(&welcome));
        assert!(link.is_err(), "hello, bit {bit}");
    }
    for bit in 0..welcome.len() * 8 {
        assert!(dialer.welcome(&flipped(&welcome, bit)).is_err(), "welcome, bit {bit}");
    }
    for bit in 0..proof.len() * 8 {
        assert!(acceptor.proof(&flipped(&proof, bit)).is_err(), "proof, bit {bit}");
    }
}

#[test]
fn a_password_shows_in_no_debug_text() {
    let (dialer, _) = dialing(credentials(1, b"hunter2"), 2, [1; 16]);
    let text = format!("{dialer:?}");
    let bytes = format!("{:?}", b"hunter2");
    assert!(!text.contains("hunter2") && !text.contains(bytes.trim_matches(['[', ']'])), "{text}");
}

#[test]
fn an_objection_reaches_the_dialer_and_only_a_proved_one_has_a_consequence() {
    let (dialer, hello) = dialing(credentials(1, b"secret"), 2, [1; 16]);
    let (_, _) = Acceptor::hello(credentials(2, b"secret"), [2; 16], &hello).unwrap();
    let objection = Objection::RolledBack(Proof::Start(7));
    let refused = refusal(&objection.into());
    let reason = objection.to_string();
    assert_eq!(Dialer::finish(&refused), Err(HandshakeError::RolledBack(reason.clone())));
    // Before the acceptor has proved itself, anybody may have sent it.
    let early = dialer.welcome(&refused).map(|_| ());
    assert_eq!(early, Err(HandshakeError::Refused(reason)));
    let (ours, theirs) = (Founding { id: 1, at_ms: 0 }, Founding { id: 2, at_ms: 0 });
    let foreign = refusal(&Objection::Foreign { ours, theirs }.into());
    let refused = Dialer::finish(&foreign).unwrap_err().to_string();
    assert!(
        refused.contains("belongs to cluster 0000000000000002, founded 1970-01-01"),
        "{refused}"
    );
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = Acceptor::hello(credentials(1, b""), [0; 16], &bytes);
        let (dialer, _) = dialing(credentials(1, b""), 2, [0; 16]);
        let _ = dialer.welcome(&bytes);
        let _ = Dialer::finish(&bytes);
    }
}
