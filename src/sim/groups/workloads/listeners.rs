//! Clients that hear the whole cluster. A reader of `CHANGES … CLUSTER` asks another node each
//! time, and the first node of the first group has a subscriber to keyspace notifications.

use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::Database;
use nodesync_groups::GroupInput;
use nodesync_service::{Answer, ChangesQuery, ForwardedRequest, ListenRequest, ReplyTo};

use crate::groups::running::RunningGroups;
use crate::stage::Stage;
use crate::state::GroupInbox;

/// The reader of the cluster's changes. The oracle judges its replies, and keeps its position.
pub struct Listeners {
    rng: Rng,
    /// The inbox of its call. The asked node has the only other reference, until it ends or dies.
    call: Option<Arc<GroupInbox>>,
}

impl Listeners {
    /// No call is under way.
    pub fn new(seed: u64) -> Listeners {
        Listeners { rng: Rng::new(!seed), call: None }
    }

    /// The reader takes no reply and sends no call until the result is dropped.
    pub fn pause(&mut self) -> Arc<GroupInbox> {
        Arc::clone(self.call.get_or_insert_default())
    }

    /// The listeners have their turn.
    pub fn take_turn(&mut self, groups: &mut RunningGroups) {
        // A restore takes a group's keys back in time, and begins its log anew.
        if !groups.oracle.feed.is_on()
            || groups.worlds.restores() > 0
            || !groups.oracle.committed.all_have_entered()
        {
            return;
        }
        groups.oracle.feed.hear_notifications(&mut groups.worlds);
        match self.call.take_if(|inbox| Arc::strong_count(inbox) == 1) {
            Some(inbox) => {
                if let Some(GroupInput::Answer(_, Answer::Reply(reply))) = inbox.0.lock().pop() {
                    groups.oracle.feed.take_changes(
                        &mut groups.worlds,
                        &groups.oracle.committed,
                        &reply,
                    );
                }
            }
            // The pauses let the reader fall behind a move.
            None if self.call.is_none() && self.rng.chance(1, 4) => {
                self.ask_for_changes(groups);
            }
            None => {}
        }
    }

    fn ask_for_changes(&mut self, groups: &mut RunningGroups) {
        let rng = &mut self.rng;
        let place = rng.below(groups.worlds.len() as u64) as usize;
        let node = rng.below(groups.worlds[place].nodes().len() as u64) as usize;
        self.ask_for_changes_at(groups, place, node);
    }

    /// The reader sends its next call to this node.
    pub fn ask_for_changes_at(&mut self, groups: &mut RunningGroups, place: usize, node: usize) {
        let rng = &mut self.rng;
        let inbox = Arc::<GroupInbox>::default();
        let count = [2, 20, 1_000][rng.below(3) as usize];
        let block = Duration::from_millis(100 * rng.below(2));
        let query =
            ChangesQuery { database: Database::ZERO, pattern: None, in_commands: false, count };
        let reply_to =
            ReplyTo { inbox: Arc::clone(&inbox) as _, ticket: 0, deadline: Now(u64::MAX) };
        let since = groups.oracle.feed.position().clone();
        self.call = Some(inbox);
        groups.act(place, |world| {
            let request =
                ListenRequest::Changes { since, query, until: world.view().local(node) + block };
            let request = ForwardedRequest::Listen(Box::new(request));
            world.nodes()[node].tell_groups(GroupInput::Forwarded(request, reply_to));
        });
    }
}
