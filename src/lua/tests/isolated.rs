//! An engine behind a channel behaves like one that calls its host directly.

use std::cell::RefCell;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use super::{MEMORY_BYTES_MAX, Mock};
use crate::{Call, Channel, Engine, Host, Invocation, Resp, STACK_BYTES_MIN, sha};

const SCRIPTS: [&str; 13] = [
    "return {KEYS, ARGV, math.random(1e9), tostring(os.clock()), redis.call('a', '', 'b')}",
    "return redis.call('reply')",
    "redis.setresp(3) return redis.call('reply')",
    "return {{ok = '\\255'}, {err = '\\254'}, {verbatim_string = {format = 'mkd', string = 'a'}}}",
    "return redis.call('fail')",
    "return {redis.pcall('fail')}",
    "pcall(redis.call, 'stop') return 1",
    "return {redis.acl_check_cmd('get'), redis.acl_check_cmd('set'), 1}",
    "redis.log(2, 'hello') return redis.acl_check_cmd('fail')",
    "while true do end",
    "return ('x'):rep(1e7)",
    "return redis.call(('x'):rep(3e5))",
    "#!lua name=a\nredis.register_function('f', function(keys, args) return {keys, args} end)",
];

fn channel(socket: &UnixStream) -> Channel {
    Channel::new(Box::new(socket.try_clone().unwrap()), Box::new(socket.try_clone().unwrap()))
}

fn host() -> Mock {
    let reply = Resp::Array(vec![
        Resp::Status(b"OK".to_vec()),
        Resp::BigNumber(b"12".to_vec()),
        Resp::Verbatim { format: *b"txt", text: b"text".to_vec() },
        Resp::Map(vec![(Resp::Integer(-1), Resp::Set(vec![Resp::Bulk(vec![255])]))]),
        Resp::Double(0.5),
        Resp::Boolean(true),
        Resp::Null,
    ]);
    Mock { reply: Some(reply), questions_max: Some(1_000), ..Mock::default() }
}

#[test]
fn an_isolated_run_has_the_same_result_and_the_engine_ends_with_its_channel() {
    let (own, other) = UnixStream::pair().unwrap();
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES_MIN);
    let server = thread.spawn(move || channel(&other).serve()).unwrap();
    let (mut remote, mut engine) = (channel(&own), Engine::new(0));
    remote.await_engine().unwrap();
    for script in SCRIPTS {
        let (text, function) = (script.as_bytes(), script.starts_with("#!").then_some("f"));
        let call = &Call { sha: &sha(text), text, keys: &[b"key"], args: &[b"", b"arg"], seed: 7 };
        let invocation = Invocation { call, function, memory_bytes_max: MEMORY_BYTES_MAX };
        let (direct, mut distant) = (Rc::new(RefCell::new(host())), host());
        let expected = invocation.run(&mut engine, &(Rc::clone(&direct) as Rc<RefCell<dyn Host>>));
        assert_eq!(remote.run(&invocation, &mut distant).unwrap(), expected, "{script}");
        assert_eq!(distant.log, direct.borrow().log);
    }
    own.shutdown(Shutdown::Both).unwrap();
    assert!(server.join().unwrap().is_err());
}
