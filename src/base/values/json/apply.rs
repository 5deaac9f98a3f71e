//! Makes the changes of a plan. Each flat value is written once, however many changes it has.

use std::borrow::Cow;
use std::iter;

use triomphe::Arc;

use super::change::{Change, ChangeTable, Located};
use super::flat::{Flat, JsonType, OpenContainer, put_string_header};
use super::limits::DENSE_LEN;
use super::node::{Container, FLAT_LEN_MAX, Node};
use super::plan::Changes;
use crate::values::steps;

/// The changes of one value and of the values inside it, in the order of their locations.
#[derive(Clone, Copy)]
pub struct ValueChanges<'c> {
    list: &'c [Located],
    table: &'c ChangeTable<'c>,
    /// The number of containers around the value.
    depth: usize,
}

impl<'c> ValueChanges<'c> {
    /// All changes of a document.
    pub fn of_root(changes: &'c Changes<'_>) -> ValueChanges<'c> {
        ValueChanges { list: changes.as_slice(), table: changes.table(), depth: 0 }
    }

    /// The changes of the value itself.
    fn own(self) -> impl Iterator<Item = Cow<'c, Change<'c>>> {
        let own = self.list.iter().take_while(move |it| it.is_at(self.depth));
        own.map(move |it| self.table.change(*it))
    }

    /// The changes inside a container, child by child, each with the position of its child.
    fn by_child(self) -> impl DoubleEndedIterator<Item = (usize, ValueChanges<'c>)> {
        let position = move |it: &Located| self.table.location(*it)[self.depth] as usize;
        let inner = &self.list[self.own().count()..];
        let children = inner.chunk_by(move |one, other| position(one) == position(other));
        let depth = self.depth + 1;
        children.map(move |list| (position(&list[0]), ValueChanges { list, depth, ..self }))
    }

    /// True if they take the value out of its container.
    fn remove_value(self) -> bool {
        matches!(self.own().next().as_deref(), Some(Change::Remove))
    }
}

/// Changes a value. Adds to `rebuilt_len` the old bytes that have gone into new trees.
pub fn apply(node: &mut Node, changes: ValueChanges<'_>, rebuilt_len: &mut usize) {
    let dense_len = changes.list.len() * DENSE_LEN;
    match (&mut *node, changes.own().next().as_deref()) {
        (_, Some(Change::Replace(value))) => *node = Node::of(value.as_flat()),
        (Node::Flat(bytes), _) => *node = rewritten(bytes, changes, rebuilt_len),
        (Node::Container(container), _) if container.encoded_len() <= dense_len => {
            *node = rewritten(&node.as_ref().to_flat(), changes, rebuilt_len);
        }
        (Node::String(string), Some(Change::Append(text))) => {
            Arc::make_mut(string).append(text.body());
        }
        (Node::String(_), _) => unreachable!("a plan fits the types of its matches"),
        (Node::Container(container), _) => {
            let container = Arc::make_mut(container);
            // From the last child, so that a removal moves no child that is still to be changed.
            for (position, of_child) in changes.by_child().rev() {
                if of_child.remove_value() {
                    container.remove(position..position + 1);
                } else {
                    container.change(position, &mut |child| apply(child, of_child, rebuilt_len));
                }
            }
            changes.own().for_each(|change| change_container(container, &change));
            if container.encoded_len() <= FLAT_LEN_MAX {
                *node = Node::of(Flat::trusted(&node.as_ref().to_flat()));
            }
        }
    }
}

/// The value that an encoding has after these changes.
fn rewritten(encoded: &[u8], changes: ValueChanges<'_>, rebuilt_len: &mut usize) -> Node {
    let mut out = Vec::with_capacity(encoded.len() + 64);
    put_changed(&mut out, Flat::trusted(encoded), changes);
    steps::count_bytes(out.len());
    *rebuilt_len += if out.len() > FLAT_LEN_MAX { encoded.len() } else { 0 };
    Node::of(Flat::trusted(&out))
}

/// No command both removes elements and inserts or trims, so the positions still hold.
fn change_container(container: &mut Container, change: &Change<'_>) {
    match change {
        Change::Add(name, value) => {
            container.insert(container.count(), &mut iter::once((&**name, value.as_flat())));
        }
        Change::Insert(position, elements) => container.insert(*position, &mut elements.children()),
        Change::Keep(kept) => {
            container.remove(kept.end..container.count());
            container.remove(0..kept.start);
        }
        Change::Replace(_) | Change::Remove | Change::Append(_) => {
            unreachable!("a plan fits the types of its matches")
        }
    }
}

/// Appends the encoding of a flat value after its changes.
fn put_changed(out: &mut Vec<u8>, value: Flat<'_>, changes: ValueChanges<'_>) {
    let (mut kept, mut inserted) = (0..value.count(), None);
    match changes.own().next().as_deref() {
        Some(Change::Replace(new)) => return out.extend_from_slice(&new.0),
        Some(Change::Append(text)) => {
            put_string_header(out, value.body().len() + text.body().len());
            out.extend_from_slice(value.body());
            return out.extend_from_slice(text.body());
        }
        Some(Change::Keep(positions)) => kept = positions.clone(),
        Some(Change::Insert(position, elements)) => inserted = Some((*position, *elements)),
        Some(Change::Add(..) | Change::Remove) | None => {}
    }
    let mut container = OpenContainer::new(out, value.json_type() == JsonType::Object);
    let (mut children, mut inner) = (value.children(), changes.by_child().peekable());
    for position in 0.. {
        if let Some((_, elements)) = inserted.filter(|(before, _)| *before == position) {
            container.count += elements.count();
            out.extend_from_slice(elements.body());
        }
        let Some((name, child)) = children.next() else { break };
        let of_child = inner.next_if(|(at, _)| *at == position).map(|(_, of_child)| of_child);
        if kept.contains(&position) && !of_child.is_some_and(ValueChanges::remove_value) {
            container.next_child(out, name);
            match of_child {
                Some(of_child) => put_changed(out, child, of_child),
                None => out.extend_from_slice(child.bytes()),
            }
        }
    }
    for change in changes.own() {
        if let Change::Add(name, value) = &*change {
            container.next_child(out, name);
            out.extend_from_slice(&value.0);
        }
    }
    container.close(out);
}
