//! Makes the changes of a plan. Each flat value is written once, however many changes it has.

use std::iter;

use triomphe::Arc;

use super::flat::{Flat, JsonType, OpenContainer, put_string_header};
use super::node::{Container, FLAT_LEN_MAX, Node};
use super::plan::{Change, Located};
use crate::values::steps;

/// A container with a change for each this many bytes is built anew. A change in a page of short
/// elements takes as long as building dozens of them.
const DENSE_LEN: usize = 32;

/// Changes a value that is inside `depth` containers. The changes are its own and those inside it.
///
/// Adds to `rebuilt_len` the old bytes that have gone into new trees.
pub fn apply(node: &mut Node, changes: &[Located<'_>], depth: usize, rebuilt_len: &mut usize) {
    let (own, inner) = split_own(changes, depth);
    match (&mut *node, own.first().map(|it| &it.change)) {
        (_, Some(Change::Replace(value))) => *node = Node::of(value.as_flat()),
        (Node::Flat(bytes), _) => *node = rewritten(bytes, changes, depth, rebuilt_len),
        (Node::Container(container), _) if container.encoded_len() <= changes.len() * DENSE_LEN => {
            *node = rewritten(&node.as_ref().to_flat(), changes, depth, rebuilt_len);
        }
        (Node::String(string), Some(Change::Append(text))) => {
            Arc::make_mut(string).append(text.body());
        }
        (Node::String(_), _) => unreachable!("a plan fits the types of its matches"),
        (Node::Container(container), _) => {
            let container = Arc::make_mut(container);
            // From the last child, so that a removal moves no child that is still to be changed.
            for of_child in by_child(inner, depth).rev() {
                let position = of_child[0].location[depth] as usize;
                if removes(of_child, depth + 1) {
                    container.remove(position..position + 1);
                } else {
                    container.change(position, &mut |child| {
                        apply(child, of_child, depth + 1, rebuilt_len)
                    });
                }
            }
            own.iter().for_each(|it| change_container(container, &it.change));
            if container.encoded_len() <= FLAT_LEN_MAX {
                *node = Node::of(Flat::trusted(&node.as_ref().to_flat()));
            }
        }
    }
}

/// The value that an encoding has after these changes.
fn rewritten(
    encoded: &[u8],
    changes: &[Located<'_>],
    depth: usize,
    rebuilt_len: &mut usize,
) -> Node {
    let mut out = Vec::with_capacity(encoded.len() + 64);
    put_changed(&mut out, Flat::trusted(encoded), changes, depth);
    steps::count_bytes(out.len());
    *rebuilt_len += if out.len() > FLAT_LEN_MAX { encoded.len() } else { 0 };
    Node::of(Flat::trusted(&out))
}

/// The changes of the value itself, and those inside it.
fn split_own<'c, 'v>(
    changes: &'c [Located<'v>],
    depth: usize,
) -> (&'c [Located<'v>], &'c [Located<'v>]) {
    changes.split_at(changes.iter().take_while(|it| it.location.len() == depth).count())
}

/// The changes inside a container, child by child.
fn by_child<'c, 'v>(
    inner: &'c [Located<'v>],
    depth: usize,
) -> impl DoubleEndedIterator<Item = &'c [Located<'v>]> {
    inner.chunk_by(move |one, other| one.location[depth] == other.location[depth])
}

/// True if these changes remove their value, which is inside `depth` containers.
fn removes(changes: &[Located<'_>], depth: usize) -> bool {
    matches!(changes[0].change, Change::Remove) && changes[0].location.len() == depth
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
fn put_changed(out: &mut Vec<u8>, value: Flat<'_>, changes: &[Located<'_>], depth: usize) {
    let (own, inner) = split_own(changes, depth);
    let (mut kept, mut inserted) = (0..value.count(), None);
    match own.first().map(|it| &it.change) {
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
    let (mut children, mut inner) = (value.children(), by_child(inner, depth).peekable());
    for position in 0.. {
        if let Some((_, elements)) = inserted.filter(|(before, _)| *before == position) {
            container.count += elements.count();
            out.extend_from_slice(elements.body());
        }
        let Some((name, child)) = children.next() else { break };
        let of_child = inner.next_if(|it| it[0].location[depth] as usize == position);
        if kept.contains(&position) && !of_child.is_some_and(|it| removes(it, depth + 1)) {
            container.next_child(out, name);
            match of_child {
                Some(of_child) => put_changed(out, child, of_child, depth + 1),
                None => out.extend_from_slice(child.bytes()),
            }
        }
    }
    for located in own {
        if let Change::Add(name, value) = &located.change {
            container.next_child(out, name);
            out.extend_from_slice(&value.0);
        }
    }
    container.close(out);
}
