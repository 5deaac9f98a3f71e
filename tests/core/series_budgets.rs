//! The limits on the work of compaction rules: for a command, a transaction and an entry.

use nodesync::commands::{ChangeMembers, Command, Exec};
use nodesync::store::{Applied, Writer};
use nodesync::testing::replay::with_parsed;
use nodesync::types::{
    Entry, Failure, Level, MemberChange, Members, NodeId, Outcome, Payload, Proposal, RequestId,
    Stamp, StopReason,
};
use nodesync::values::time_series::Sample;

/// In the [`source`], it recomputes 64 times 100,000 samples.
const LATE: &str = "TS.ADD a 1 0.5";

fn encoded(request: &str) -> Vec<u8> {
    let words = Vec::from_iter(request.split(' ').map(str::as_bytes));
    with_parsed(&words, |command| command.to_vec()).unwrap()
}

fn transaction(commands: &[u8]) -> Vec<u8> {
    Command::from(Exec { watched: Vec::new(), commands }).to_vec()
}

fn apply(writer: &mut Writer, commands: Vec<u8>) -> Vec<Outcome> {
    let index = writer.applied().index + 1;
    let id = RequestId { node: NodeId(1), boot: 1, seq: index };
    let proposal = Proposal { id, floor: index, commands: commands.into() };
    let payload = Payload::Batch { stamp: Stamp::default(), proposal };
    match writer.apply(&Entry { index, term: 1, payload }, true).unwrap() {
        Applied::Done(outcomes) => outcomes,
        other => panic!("{other:?}"),
    }
}

/// A store whose series `a` has 64 rules and one closed bucket, and whose series `b` is empty.
fn source() -> Writer {
    let mut writer = Writer::new();
    let members =
        Members::founders(&[NodeId(1)]).after(&MemberChange::Raise(Level::NEWEST)).unwrap();
    apply(&mut writer, Command::from(ChangeMembers { members }).to_vec());
    let samples = Vec::from_iter((0..=100_000).map(|at| format!(" a {at} 0.5")));
    let mut requests =
        vec!["TS.CREATE a DUPLICATE_POLICY SUM".to_owned(), "TS.CREATE b".to_owned()];
    requests.push(format!("TS.MADD{}", samples.concat()));
    for rule in 0..64 {
        requests.push(format!("TS.CREATE {rule}"));
        requests.push(format!("TS.CREATERULE a {rule} AGGREGATION sum 100000"));
    }
    apply(&mut writer, requests.iter().flat_map(|it| encoded(it)).collect());
    writer
}

#[test]
fn an_entry_that_has_had_its_share_sends_samples_and_their_transactions_back() {
    let mut writer = source();
    for request in [encoded(LATE), transaction(&encoded(LATE))] {
        let outcomes = apply(&mut writer, request.repeat(10));
        let done = outcomes.iter().take_while(|it| !matches!(it, Outcome::Elsewhere(_))).count();
        assert_eq!(done, 7, "{outcomes:?}");
        assert_eq!(outcomes[done], Outcome::sent_back(&request[..], StopReason::BudgetSpent));
        let later = Outcome::sent_back(request, StopReason::PredecessorIncomplete);
        assert_eq!(outcomes[done + 1..], vec![later; 2]);
    }
}

#[test]
fn a_command_refuses_its_further_samples_and_its_destinations_have_the_others() {
    let mut writer = source();
    let outcomes = apply(&mut writer, encoded(&format!("TS.MADD{} b 1 1", " a 1 1".repeat(40))));
    let [Outcome::All(each)] = &outcomes[..] else { panic!("{outcomes:?}") };
    let added = each.iter().take_while(|it| **it == Outcome::Integer(1)).count();
    assert_eq!((added, each.len()), (27, 41));
    for refusal in &each[added..] {
        assert!(matches!(refusal, Outcome::Error(text) if text.ends_with(b"too many compactions")));
    }
    let sum = Sample { timestamp: 0, value: 50_027.0 };
    assert_eq!(apply(&mut writer, encoded("TS.GET 63")), [Outcome::string(&sum.pack())]);
}

#[test]
fn a_transaction_of_too_many_late_samples_is_refused_whole() {
    let mut writer = source();
    let long = transaction(&[encoded("SET k 1"), encoded(LATE).repeat(1_000)].concat());
    let outcomes = apply(&mut writer, long.repeat(2));
    let second = Outcome::sent_back(long, StopReason::BudgetSpent);
    assert_eq!(outcomes, [Outcome::Failed(Failure::TooMuchWork), second]);
    for read in ["GET k", "TS.GET 0"] {
        assert_eq!(apply(&mut writer, encoded(read)), [Outcome::Nil], "{read}");
    }
}
