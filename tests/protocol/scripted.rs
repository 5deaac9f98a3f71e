//! The scripts of the fake node: the real scheduler and interpreter, whose requests are answered at
//! once.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use nodesync::clock::Now;
use nodesync::protocol::{Job, JobEnd, NodeRequest, Reply};
use nodesync::replica::ReadId;
use nodesync::script_runs::{ScriptNode, ScriptShell, Scripts};
use nodesync::service::{Answer, Request, RequestHandle, Ticket};
use nodesync::store::Store;
use nodesync::types::{Rejected, UnixTime, Version};

use super::driven::NOW;

struct Node(Arc<Store>);

impl ScriptNode for Node {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.0)
    }

    fn now(&self) -> Now {
        Now(0)
    }

    fn clock(&self) -> UnixTime {
        NOW
    }

    fn time_limit(&self) -> Duration {
        Duration::MAX
    }

    fn answer(&self, request: &NodeRequest) -> Option<Reply> {
        matches!(request, NodeRequest::Publish(_)).then_some(Reply::Integer(0))
    }
}

#[derive(Default)]
struct Asked(Vec<(Ticket, Request)>);

impl ScriptShell for Asked {
    fn ask(&mut self, request: Request, ticket: Ticket, _: Now) -> RequestHandle {
        self.0.push((ticket, request));
        RequestHandle::Read(ReadId(ticket))
    }

    fn cancel(&mut self, _: RequestHandle) -> Option<Answer> {
        None
    }

    fn admit_merges(&self, _: Version, _: usize) -> Result<(), Rejected> {
        Ok(())
    }
}

thread_local! {
    static KEPT: RefCell<Option<Scripts<()>>> = const { RefCell::new(None) };
}

fn new_scripts() -> Scripts<()> {
    Scripts::new(Duration::from_secs(1))
}

/// Lets all jobs of `act` share one interpreter, as in a node. Otherwise each job gets a new one,
/// so that no case depends on an earlier one.
#[allow(dead_code, reason = "only the tests of growth look at the cache of compiled scripts")]
pub fn keeping_interpreter<T>(act: impl FnOnce() -> T) -> T {
    KEPT.set(Some(new_scripts()));
    let result = act();
    KEPT.set(None);
    result
}

/// Runs a job to its end. `answer` serves its requests.
pub fn run(job: Box<Job>, store: Arc<Store>, answer: impl Fn(Request) -> Answer) -> JobEnd {
    KEPT.with_borrow_mut(|kept| match kept {
        Some(scripts) => run_in(scripts, job, &store, &answer),
        None => run_in(&mut new_scripts(), job, &store, &answer),
    })
}

fn run_in(
    scripts: &mut Scripts<()>,
    job: Box<Job>,
    store: &Arc<Store>,
    answer: &dyn Fn(Request) -> Answer,
) -> JobEnd {
    let node: Rc<dyn ScriptNode> = Rc::new(Node(Arc::clone(store)));
    scripts.submit(Now(0), (), job);
    loop {
        let mut asked = Asked::default();
        scripts.work(&node, &mut asked);
        for (ticket, request) in asked.0 {
            scripts.answered(Now(0), store, ticket, answer(request));
        }
        if let Some(((), end)) = scripts.take_ended().next() {
            return end;
        }
    }
}
