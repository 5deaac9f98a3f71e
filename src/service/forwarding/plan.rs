//! A pipeline may have commands for several Raft groups, and they must take effect in order. The
//! planner decides how many of the next *steps* (commands, scripts or EXECs) travel together, and
//! whether as a *call* (one request to one group) or as a transaction across groups.
//!
//! Two logs have no common order, so calls need one commit for each change of group. A transaction
//! takes two commits however often the group changes, but it can conflict: the keys that it has
//! read, its *read set*, may change. Plain commands for one group therefore go as a call, which has
//! no read set.
//!
//! The plan rests on hints about owners, and safety does not depend on it. A group sends back the
//! steps that it cannot execute, and the rest of the pipeline gets a new plan.
//!
//! # Why two commits
//!
//! Let a client write `a` in one group and then `b` in another. No reader may see `b` without `a`,
//! and the entry of `a` may be lost with its leader. So `b` can become visible only by an entry
//! that is proposed after `a` is durable. That makes two commits in a row, as long as each group
//! serves reads from its own log. A reply after one commit would need a protocol in which no single
//! log decides, and whose recovery needs every group.
//!
//! The planner uses a transaction only from three changes of group on, because a transaction has
//! further costs. Executing takes a round trip, a conflict repeats all steps, and the next pipeline
//! on the same keys waits for `finish`.
//!
//! # Messages
//!
//! Only the client's node can keep a connection's messages in order, and it applies only its own
//! group's log. If a notification could overtake a PUBLISH, a call therefore ends at that message,
//! which counts as two changes of group. A transaction goes on past the message. The client's group
//! then decides the transaction, even if it owns none of the keys, and the node sends the messages
//! at `commit`, before the other groups write.
//!
//! A script that runs in another group returns its messages with its reply, and the client's node
//! sends them. They are lost if the result is unknown.

pub mod jobs;

use nodesync_base::types::GroupId;

/// From this many changes of group on, a transaction is cheaper than calls.
const SWITCHES_MIN: usize = 3;

/// The most steps that are *staged* together: executed before the log gets them. A conflict on any
/// of their keys repeats all of them.
const STEPS_MAX: usize = 1_000;

/// The most staged steps if one is a script, because they all occupy the interpreter then.
const STEPS_WITH_SCRIPTS_MAX: usize = 256;

/// The most scripts among staged steps. In a transaction each may need round trips of its own.
pub const SCRIPTS_MAX: usize = 64;

/// The most bytes of staged steps, with the texts of their scripts.
pub const BYTES_MAX: usize = 1 << 20;

/// A command, a script, an EXEC or a Pub/Sub message, as far as the plan depends on it.
#[derive(Clone, Copy, Debug)]
pub struct PlanStep {
    /// Where the step can be executed.
    pub destination: Destination,
    /// True if the step runs a script.
    pub is_script: bool,
    /// The number of earlier steps with an unsent message.
    pub messages_before: usize,
}

/// Where a step can be executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// In the group that owns all its keys.
    Group(GroupId),
    /// Only in a transaction: its keys are in several groups, or locked.
    Transaction,
    /// Wherever the steps around it go: the step only publishes messages.
    Anywhere,
    /// In calls that no other step shares, as for FLUSHALL.
    Alone,
}

/// Whether a step may travel with an earlier Pub/Sub message.
///
/// Only the client's node can send a connection's messages in order. It does so when the call with
/// the earlier steps has ended, or when its own group applies their transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MessageRule {
    /// Always: no keyspace notification can overtake the message.
    #[default]
    Free,
    /// Only in a transaction, which takes the message into the log of the client's group.
    Logged,
    /// Never, because the log of the client's group cannot take the message now.
    Barrier,
}

impl MessageRule {
    /// The rule for a node with or without keyspace notifications, whose log can take messages or
    /// not.
    pub fn new(notifies_keyspace: bool, can_log: bool) -> MessageRule {
        if !notifies_keyspace {
            MessageRule::Free
        } else if can_log {
            MessageRule::Logged
        } else {
            MessageRule::Barrier
        }
    }
}

/// How the first steps travel, and their number, which is at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// As one call to the group that owns their keys.
    Call(usize),
    /// As one transaction across groups.
    Transaction(usize),
}

impl Plan {
    /// The number of steps that travel.
    pub fn steps(self) -> usize {
        let (Plan::Call(len) | Plan::Transaction(len)) = self;
        len
    }
}

/// Plans the longest prefix of `steps` that can travel together.
///
/// A transaction, and a call with a script, *stage* their steps before the log gets them.
/// `staged_bytes` gives the size of the step at a position, or `None` if that cannot be staged with
/// others. It may be slow: plain commands for one group never need it.
pub fn plan(
    steps: impl ExactSizeIterator<Item = PlanStep> + Clone,
    staged_bytes: impl Fn(usize) -> Option<usize>,
    rule: MessageRule,
) -> Plan {
    debug_assert!(steps.len() > 0, "an empty pipeline needs no plan");
    let plan = choose(steps.clone(), staged_bytes, rule);
    debug_assert!((1..=steps.len()).contains(&plan.steps()), "a plan must make progress");
    debug_assert!(
        plan.steps() == 1 || may_travel_together(plan, steps.take(plan.steps()), rule),
        "{plan:?} breaks the order of its pipeline"
    );
    plan
}

/// The invariant of a plan: true if these steps keep their order when they travel by it.
fn may_travel_together(
    plan: Plan,
    mut steps: impl Iterator<Item = PlanStep>,
    rule: MessageRule,
) -> bool {
    let is_call = matches!(plan, Plan::Call(_));
    let may_pass_messages = rule == MessageRule::Free || rule == MessageRule::Logged && !is_call;
    let mut called = None;
    steps.all(|step| {
        let fits = match step.destination {
            // Two logs have no common order.
            Destination::Group(group) => !is_call || *called.get_or_insert(group) == group,
            Destination::Transaction => !is_call,
            Destination::Anywhere => true,
            Destination::Alone => false,
        };
        fits && (step.messages_before == 0 || may_pass_messages)
    })
}

fn choose(
    steps: impl ExactSizeIterator<Item = PlanStep> + Clone,
    staged_bytes: impl Fn(usize) -> Option<usize>,
    rule: MessageRule,
) -> Plan {
    let call = CallPrefix::of(steps.clone(), rule);
    // The first test only saves the work of staging. The second test decides.
    if call.len < steps.len() && prefers_transaction(steps.clone().take(STEPS_MAX), rule) {
        let len = staged_len(steps.clone(), &staged_bytes, rule).max(1);
        if prefers_transaction(steps.clone().take(len), rule) {
            return Plan::Transaction(len);
        }
    }
    let len = match call.first_script {
        // If the script cannot be staged with the plain commands before it, those go first.
        Some(script) => staged_len(steps.take(call.len), &staged_bytes, rule).max(script),
        None => call.len,
    };
    Plan::Call(len.max(1))
}

/// The longest prefix of the steps that one group can execute.
#[derive(Default)]
struct CallPrefix {
    len: usize,
    first_script: Option<usize>,
}

impl CallPrefix {
    fn of(steps: impl Iterator<Item = PlanStep>, rule: MessageRule) -> CallPrefix {
        let mut prefix = CallPrefix::default();
        let mut called = None;
        for step in steps {
            let is_in_group = match step.destination {
                Destination::Group(group) => *called.get_or_insert(group) == group,
                Destination::Anywhere => true,
                Destination::Transaction | Destination::Alone => false,
            };
            let may_overtake = step.messages_before > 0 && rule != MessageRule::Free;
            if !is_in_group || may_overtake {
                break;
            }
            if step.is_script {
                prefix.first_script.get_or_insert(prefix.len);
            }
            prefix.len += 1;
        }
        prefix
    }
}

/// True if these steps must begin with a transaction, or are cheaper as one.
fn prefers_transaction(steps: impl Iterator<Item = PlanStep>, rule: MessageRule) -> bool {
    let mut previous = None;
    let mut switches = 0;
    let mut has_script = false;
    for step in steps.filter(|step| step.destination != Destination::Anywhere) {
        has_script |= step.is_script;
        let needs_transaction = step.destination == Destination::Transaction;
        // Steps around a script have a read set anyway, so a call before the transaction would
        // only add a commit.
        if needs_transaction && (previous.is_none() || has_script) {
            return true;
        }
        if needs_transaction || previous.is_some_and(|previous| previous != step.destination) {
            switches += 1;
        }
        previous = Some(step.destination);
        // A message that ends a call counts as two changes: to the client's group and back.
        let detours = if rule == MessageRule::Free { 0 } else { 2 * step.messages_before };
        if switches + detours >= SWITCHES_MIN {
            return true;
        }
    }
    false
}

/// The number of the first steps that can be staged together.
fn staged_len(
    steps: impl Iterator<Item = PlanStep>,
    staged_bytes: &impl Fn(usize) -> Option<usize>,
    rule: MessageRule,
) -> usize {
    let mut load = StagedLoad::default();
    let joins = |(at, step): &(usize, PlanStep)| {
        let may_overtake = step.messages_before > 0 && rule == MessageRule::Barrier;
        !may_overtake
            && step.destination != Destination::Alone
            && staged_bytes(*at).is_some_and(|bytes| load.add(step, bytes))
    };
    steps.enumerate().take_while(joins).count()
}

/// The size of the steps that are staged together.
#[derive(Default)]
struct StagedLoad {
    steps: usize,
    scripts: usize,
    bytes: usize,
}

impl StagedLoad {
    /// Adds a further step. False if that exceeds a bound.
    fn add(&mut self, step: &PlanStep, bytes: usize) -> bool {
        self.steps += 1;
        self.scripts += usize::from(step.is_script);
        self.bytes += bytes;
        let steps_max = if self.scripts > 0 { STEPS_WITH_SCRIPTS_MAX } else { STEPS_MAX };
        self.steps <= steps_max && self.scripts <= SCRIPTS_MAX && self.bytes <= BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::MessageRule::{Barrier, Free, Logged};
    use super::Plan::{Call, Transaction};
    use super::*;

    /// One step for each letter; a capital is a script. `a` and `b` are in two groups, and `x` in
    /// both. `m` is a message and `f` a flush. `u` and `h` are like `a`, but `u` cannot be staged
    /// and `h` has half of the most bytes.
    fn steps(letters: &str) -> impl ExactSizeIterator<Item = PlanStep> + Clone {
        letters.bytes().enumerate().map(|(at, letter)| PlanStep {
            destination: match letter.to_ascii_lowercase() {
                b'b' => Destination::Group(GroupId(2)),
                b'x' => Destination::Transaction,
                b'm' => Destination::Anywhere,
                b'f' => Destination::Alone,
                _ => Destination::Group(GroupId(1)),
            },
            is_script: letter.is_ascii_uppercase(),
            messages_before: letters[..at].matches('m').count(),
        })
    }

    fn check(rule: MessageRule, cases: &[(&str, Plan)]) {
        for &(letters, expected) in cases {
            let bytes = |at: usize| match letters.as_bytes()[at].to_ascii_lowercase() {
                b'u' => None,
                b'h' => Some(BYTES_MAX / 2),
                _ => Some(1),
            };
            assert_eq!(plan(steps(letters), bytes, rule), expected, "{letters}");
        }
    }

    #[test]
    fn plain_commands_for_one_group_are_one_call_and_never_staged() {
        let len = STEPS_MAX + 1;
        assert_eq!(plan(steps(&"a".repeat(len)), |_| unreachable!(), Free), Call(len));
    }

    #[test]
    fn three_changes_of_the_group_make_a_transaction() {
        check(Free, &[("aabba", Call(2)), ("aabbab", Transaction(6))]);
        check(Free, &[("aAbBa", Call(2)), ("aAbBab", Transaction(6))]);
        // Only the changes within the transaction count.
        check(Free, &[("abuab", Call(1)), ("ababfa", Transaction(4)), ("fabab", Call(1))]);
    }

    #[test]
    fn a_step_in_several_groups_takes_earlier_steps_along_only_beside_a_script() {
        check(Free, &[("x", Transaction(1)), ("xaau", Transaction(3)), ("aax", Call(2))]);
        check(Free, &[("aaX", Transaction(3)), ("aAx", Transaction(3))]);
    }

    #[test]
    fn each_short_pipeline_gets_a_plan_that_keeps_its_order() {
        const LETTERS: &[u8] = b"abxmfuABX";
        for number in 0..LETTERS.len().pow(5) {
            let letter = |at| LETTERS[number / LETTERS.len().pow(at) % LETTERS.len()] as char;
            let letters: String = (0..5).map(letter).collect();
            let bytes = |at: usize| (letters.as_bytes()[at] != b'u').then_some(1);
            for rule in [Free, Logged, Barrier] {
                let plan = plan(steps(&letters), bytes, rule);
                let planned = steps(&letters).take(plan.steps());
                assert!(plan.steps() == 1 || may_travel_together(plan, planned, rule), "{letters}");
            }
        }
    }

    #[test]
    fn staged_steps_are_bounded() {
        check(Free, &[("U", Call(1)), ("Aau", Call(2)), ("auaA", Call(3)), ("HHH", Call(2))]);
        check(Free, &[(&"A".repeat(100), Call(SCRIPTS_MAX))]);
        check(Free, &[(&"Aaaaa".repeat(100), Call(STEPS_WITH_SCRIPTS_MAX))]);
        check(Free, &[(&"ab".repeat(STEPS_MAX), Transaction(STEPS_MAX))]);
    }

    #[test]
    fn no_notification_can_overtake_a_message() {
        for letters in ["amama", "AmAmA"] {
            check(Free, &[(letters, Call(5))]);
            check(Logged, &[(letters, Transaction(5)), (&letters[..4], Call(2))]);
            check(Barrier, &[(letters, Call(2))]);
        }
        check(Barrier, &[("xama", Transaction(3))]);
    }
}
