//! A run of a transaction across groups that has scripts. Their commands on keys go to its
//! [`Branches`](crate::service::speculation::Branches), and all else to the round's own
//! transaction.

use std::rc::Rc;

use super::Round;
use crate::protocol::{JobEnd, ReadConsistency};
use crate::script::Engine;
use crate::service::scripts::host::{Interrupted, ScriptNode, Speculating};
use crate::service::speculation::{Speculation, Work, WorkEnd, run_commands};

impl Round {
    /// Runs a transaction once.
    pub(in crate::service::scripts) fn speculate(
        node: &Rc<dyn ScriptNode>,
        engine: &mut Engine,
        speculation: Speculation,
    ) -> Speculation {
        let Speculation { mut works, mut branches, scripts_max, is_fresh, .. } = speculation;
        branches.begin_run();
        let mut round = Round::new(node, ReadConsistency::Strong, Vec::new());
        let speculating = Speculating { branches, scripts_max, messages: Vec::new() };
        round.with(|it| it.speculating = Some(Box::new(speculating)));

        let (mut ends, mut is_stale) = (Vec::new(), false);
        for work in &mut works {
            let job = match work {
                Work::Job(job) => job,
                Work::Commands(commands) => {
                    ends.extend(round.with(|it| Some(run_commands(it.branches()?, commands))));
                    continue;
                }
            };
            // Each run must draw the same random numbers, or it would make other calls.
            let caller = job.caller.clone();
            let end = round.run(engine, job, (is_fresh, true), node.now());
            job.caller = caller;
            match end {
                Ok(mut end) => {
                    if let JobEnd::Done { shown, .. } = &mut end {
                        *shown = round.take_shown();
                    }
                    ends.push(WorkEnd::Job(end));
                }
                Err(interrupted) => is_stale |= matches!(interrupted, Interrupted::Stale),
            }
        }

        let Speculating { mut branches, messages, .. } =
            *round.with(|it| it.speculating.take()).expect("it was put in above");
        round
            .with(|it| branches.add_keyless(it.transaction.written(), it.transaction.allows_oom()));
        if ends.len() == works.len() && !branches.has_guessed() {
            messages.iter().for_each(|(level, message)| node.log(*level, message));
        }
        let took = node.now().since(round.begun);
        Speculation { works, branches, scripts_max, is_fresh, is_stale, ends, took }
    }
}
