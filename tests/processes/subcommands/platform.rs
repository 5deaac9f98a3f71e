//! What both halves of `src/base/platform` promise, as far as the tests of the tools do not show
//! it. `.ci/macos` runs this with the fallbacks.

use std::io::{ErrorKind, Read};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use nodesync::platform::sockets::send_without_waiting;
use nodesync::platform::{machine, own_process};

use crate::common::{SOON, eventually};

#[test]
fn a_send_to_a_full_socket_does_not_wait_and_loses_no_byte() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (mut far, _) = listener.accept().unwrap();
    // A send that waits ends with the same error, but only after this time.
    near.set_write_timeout(Some(SOON)).unwrap();
    let (begun, mut sent) = (Instant::now(), 0);
    let error = loop {
        match send_without_waiting(&near, &[7; 1000]) {
            Ok(len) => sent += len,
            Err(error) => break error,
        }
    };
    assert!(error.kind() == ErrorKind::WouldBlock && begun.elapsed() < SOON, "{error}");
    drop(near);
    let received = far.read_to_end(&mut Vec::new()).unwrap();
    assert!(sent > 0 && received == sent, "{received} of {sent}");
}

#[test]
fn memory_and_processor_time_are_reported_in_bytes_and_seconds() {
    let (resident, all) = (own_process::resident_bytes(), machine::memory_bytes().unwrap());
    assert!(1 << 20 < resident && resident < all, "{resident} of {all}");
    let seconds = eventually("time is counted", SOON, || {
        let (user, system) = own_process::processor_seconds();
        Some(user + system).filter(|seconds| *seconds > 0.0)
    });
    assert!(seconds < 1e5, "{seconds}");
    assert!(!machine::kernel_release().is_empty());
}
