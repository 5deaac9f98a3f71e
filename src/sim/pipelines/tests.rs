//! Each promise rejects a pipeline that breaks it, and accepts a similar one that keeps it.

use super::Kind::{Append, Get, MultiPublish, Ping, Publish, ScriptRead};
use super::record::*;
use super::*;

fn list(ids: &[Id]) -> Seen {
    Seen::Value(ids.iter().flat_map(|id| mark_of(*id).into_bytes()).collect())
}

fn len(marks: usize) -> Seen {
    Seen::Integer((marks * MARK_LEN) as i64)
}

/// One connection has sent these requests at once, all on key 0, and has got these replies.
fn answered(requests: &[(Kind, Reply)]) -> Result<Pipelines, &'static str> {
    let setting = Setting { tags: &[""], clients: 1, aborts_unguarded: true, ..Setting::default() };
    let mut pipelines = Pipelines::new(setting);
    let pipeline = &mut Pipeline::default();
    for (kind, _) in requests {
        pipelines.begin_request(pipeline, *kind, [0, 1], 0);
    }
    for ((_, reply), returned) in requests.iter().zip(1..) {
        pipelines.end(pipeline, std::slice::from_ref(reply), returned).map_err(|it| it.0)?;
    }
    Ok(pipelines)
}

fn verdict(requests: &[(Kind, Reply)], last: &[Id]) -> Result<(), &'static str> {
    answered(requests)?.judge(&[list(last)]).map_err(|it| it.0)
}

#[test]
fn a_read_sees_the_earlier_write_and_not_the_later_one() {
    let reading = |ids: &[Id]| {
        verdict(&[(Append, Ok(len(1))), (Get, Ok(list(ids))), (Append, Ok(len(2)))], &[0, 2])
    };
    assert_eq!(reading(&[0]), Ok(()));
    assert_eq!([reading(&[]), reading(&[0, 2])], [Err(IN_ORDER); 2]);
}

#[test]
fn an_eventual_read_keeps_its_place_too() {
    let reading = |ids: &[Id]| {
        let (mode, read) = ((Kind::ReadOnly, Ok(Seen::Done)), (ScriptRead, Ok(list(ids))));
        verdict(&[mode, (Append, Ok(len(1))), read, (Append, Ok(len(2)))], &[1, 3])
    };
    assert_eq!(reading(&[1]), Ok(()));
    assert_eq!([reading(&[]), reading(&[1, 3])], [Err(IN_ORDER); 2]);
}

#[test]
fn only_an_unknown_write_may_be_overtaken() {
    let unknown = || (Append, Err("UNKNOWN".to_owned()));
    assert_eq!(verdict(&[unknown(), (Append, Ok(len(1)))], &[1, 0]), Ok(()));
    assert_eq!(verdict(&[(Append, Ok(len(2))), unknown()], &[1, 0]), Err(IN_ORDER));
    let around = [(Append, Ok(len(2))), unknown(), (Append, Ok(len(1)))];
    assert_eq!(verdict(&around, &[2, 0]), Err(IN_ORDER));
}

#[test]
fn a_write_is_done_as_its_reply_says() {
    assert_eq!(verdict(&[(Append, Err("OOM".into()))], &[0]), Err(NOT_DONE));
    assert_eq!(verdict(&[(Append, Err("UNKNOWN".into()))], &[0, 0]), Err(ONCE));
    assert_eq!(verdict(&[(Append, Ok(len(1)))], &[]), Err(COMMITTED));
    let dirty = [(Append, Err("UNKNOWN".into())), (ScriptRead, Ok(list(&[0])))];
    assert_eq!([verdict(&dirty, &[0]), verdict(&dirty, &[])], [Ok(()), Err(COMMITTED)]);
    assert_eq!(verdict(&[(Append, Err("NOPERM".into()))], &[]), Err(REPLIES_FIT));
    assert_eq!(verdict(&[(Append, Ok(Seen::Integer(8)))], &[0]), Err(REPLIES_FIT));
    assert_eq!(verdict(&[(Ping, Ok(list(&[1])))], &[]), Err(REPLIES_FIT));
}

#[test]
fn watch_guards_from_its_own_position() {
    let (watch, append) = (|| (Kind::Watch, Ok(Seen::Done)), || (Append, Ok(len(1))));
    let done = || (MultiPublish, Ok(Seen::List(vec![len(2), Seen::Integer(0)])));
    let stopped = || (MultiPublish, Ok(Seen::Nil));
    assert_eq!(verdict(&[append(), watch(), done()], &[0, 2]), Ok(()));
    assert_eq!(verdict(&[append(), watch(), stopped()], &[0]), Err(WATCH_IN_PLACE));
    assert_eq!(verdict(&[watch(), append(), stopped()], &[1]), Ok(()));
    assert_eq!(verdict(&[watch(), append(), done()], &[1, 2]), Err(IN_ORDER));
}

#[test]
fn messages_come_once_and_in_order_after_their_write() {
    let hearing = |messages: &[Id], committed: &[Id]| -> Result<(), &'static str> {
        let publish = || (Publish, Ok(Seen::Integer(1)));
        let mut pipelines = answered(&[(Append, Ok(len(1))), publish(), publish()])?;
        pipelines.setting.hears_all = true;
        for message in messages.iter().map(|id| mark_of(*id)) {
            assert_eq!(pipelines.hear(message.as_bytes()).unwrap(), "pipe0");
            pipelines.read_after_message(message.as_bytes(), text_of(&list(committed)).unwrap());
        }
        pipelines.judge(&[list(&[0])]).map_err(|it| it.0)
    };
    assert_eq!(hearing(&[1, 2], &[0]), Ok(()));
    assert_eq!(hearing(&[2], &[0]), Err(MESSAGE_SENT));
    assert_eq!(hearing(&[1], &[]), Err(MESSAGE_AFTER_WRITE));
    assert_eq!([hearing(&[2, 1], &[0]), hearing(&[1, 1], &[0])], [Err(MESSAGES_IN_ORDER); 2]);
}

#[test]
fn no_transaction_runs_after_a_refused_watch() {
    let watch = |error: &str| (Kind::Watch, Err(error.to_owned()));
    let done = || (MultiPublish, Ok(Seen::List(vec![len(1), Seen::Integer(0)])));
    assert_eq!(verdict(&[watch("CLUSTERDOWN"), done()], &[1]), Err(GUARDED));
    assert_eq!(verdict(&[watch("CLUSTERDOWN"), (MultiPublish, Ok(Seen::Nil))], &[]), Ok(()));
    assert_eq!(verdict(&[watch("UNKNOWN"), done()], &[1]), Ok(()));
}

#[test]
fn each_listener_may_miss_messages_but_hears_them_in_order() {
    let hearing = |heard: &[(u64, Id)]| -> Result<(), &'static str> {
        let publish = || (Publish, Ok(Seen::Integer(1)));
        let mut pipelines = answered(&[publish(), publish()])?;
        for (listener, id) in heard {
            pipelines.hear_at(*listener, mark_of(*id).as_bytes());
        }
        pipelines.judge(&[list(&[])]).map_err(|it| it.0)
    };
    assert_eq!(hearing(&[(7, 1), (8, 0), (8, 1)]), Ok(()));
    assert_eq!(hearing(&[(7, 1), (7, 0)]), Err(MESSAGES_IN_ORDER));
    assert_eq!(hearing(&[(7, 0), (7, 0)]), Err(MESSAGES_IN_ORDER));
}
