//! Deadlines. The checker knows no time: a value that has a deadline may vanish at any later
//! moment. It vanishes once and for all, because every value is written once.

use std::collections::HashMap;

use crate::linearizability::{Action, Operation, Seen};

/// For each value of the key that may vanish by itself, a lost operation that removes it.
pub fn vanishings(operations: &[Operation]) -> Vec<Operation> {
    let (mut expiries, mut persisted) = (Vec::new(), HashMap::new());
    for (operation, action, seen) in actions(operations) {
        match (action, seen) {
            // There was no value that could get a deadline.
            (Action::Expire(_), Some(Seen::Integer(0))) => {}
            (Action::Expire(_), _) => expiries.push(operation),
            (Action::Persist, Some(Seen::Value(value))) => {
                let latest = persisted.entry(value).or_insert(0);
                *latest = operation.invoked.max(*latest);
            }
            _ => {}
        }
    }
    let vanishing = |(operation, action, _): (&Operation, &Action, _)| {
        let (value, lease) = match action {
            Action::Lease { value, .. } => (value, Some(operation.invoked)),
            Action::Set { value, .. } | Action::Exchange { new: value, .. } => (value, None),
            _ => return None,
        };
        // A value that has lost its deadline stays, unless it gets another one afterwards.
        let persisted = persisted.get(value);
        let lease = lease.filter(|_| persisted.is_none());
        let counts = |expiry: &&&Operation| {
            persisted.is_none_or(|at| expiry.returned.is_none_or(|returned| returned > *at))
        };
        let expiry = expiries.iter().filter(counts).map(|expiry| expiry.invoked).min();
        let expiry = expiry.map(|invoked| invoked.max(operation.invoked));
        let invoked = lease.into_iter().chain(expiry).min()?;
        let actions = vec![(Action::Vanish(value.clone()), None)];
        Some(Operation { invoked, returned: None, actions })
    };
    actions(operations).filter_map(vanishing).collect()
}

fn actions(operations: &[Operation]) -> impl Iterator<Item = (&Operation, &Action, &Option<Seen>)> {
    operations.iter().flat_map(|operation| {
        operation.actions.iter().map(move |(action, seen)| (operation, action, seen))
    })
}
