//! A range of a tree's entries that shares their pages.

use std::ops::Range;

use super::cold::{Cold, Layout};
use super::{Child, Node, Order, Tree};
use crate::values::paging::Tracked;

impl Tree {
    /// The entries with these numbers, of which there is at least one. It copies at most two pages.
    pub fn slice(&self, range: Range<usize>) -> Tree {
        let (count, width) = (range.len(), self.width);
        let root = slice(&self.root, self.count, range, self.layout());
        let huge_len = if self.huge_len == 0 { 0 } else { root.huge_len() };
        let order = Order::Place;
        let cold_bytes =
            if self.cold_bytes == 0 { 0 } else { root.cold_bytes(Layout { width, order }) };
        Tree { root, count, cold_bytes, huge_len, width, order }
    }
}

/// A part of a node that has `count` entries.
fn slice(node: &Tracked<Node>, count: usize, range: Range<usize>, layout: Layout) -> Tracked<Node> {
    let width = layout.width;
    match &**node {
        Node::Cold(cold) if range.len() < count || cold.loaded().is_some() => {
            slice(cold.load(layout), count, range, layout)
        }
        // The slice has another order, so the original must not get the content that it loads.
        Node::Cold(cold) => Cold::node(cold.page.clone()),
        Node::Branch(children) if range.len() < count || node.cold_bytes(layout) > 0 => {
            let (mut parts, mut before) = (Vec::new(), 0);
            for child in children {
                let within = |number: usize| number.saturating_sub(before).min(child.count());
                let part = within(range.start)..within(range.end);
                if !part.is_empty() {
                    let (count, node) =
                        (part.len(), slice(&child.node, child.count(), part, layout));
                    parts.push(Child::new(node, count, 0));
                }
                before += child.count();
            }
            Tracked::new(Node::Branch(parts))
        }
        Node::Leaf(page) if range.len() < count => {
            let (mut part, place) = (page.clone(), |number| page.as_ref().place(number, width));
            part.split_off(range.end, place(range.end));
            Tracked::new(Node::Leaf(part.split_off(range.start, place(range.start))))
        }
        _ => Tracked::clone(node),
    }
}

#[cfg(test)]
mod tests {
    use crate::rng::Rng;
    use crate::values::{Collection, Entry, Kind};

    #[test]
    fn a_slice_has_the_entries_of_its_range() {
        let mut rng = Rng::new(1);
        let element = |number: usize| number.to_string().repeat([1, 1, 9, 40, 3_000][number % 5]);
        let elements: Vec<String> = (0..1_000).map(element).collect();
        let entries = &mut elements.iter().map(|it| Entry::one(it.as_bytes()));
        let list = Collection::listed(Kind::List, entries);
        for _ in 0..300 {
            let [a, b] = [(); 2].map(|()| rng.below(1_000) as usize);
            let range = a.min(b)..a.max(b) + 1;
            let entries = &mut list.as_ref().from(range.start).take(range.len());
            let (copy, slice) =
                (Collection::listed(Kind::List, entries), list.as_ref().slice(range.clone()));
            assert!(slice.as_ref() == copy.as_ref(), "{range:?}");
            assert_eq!(slice.as_ref().get(range.len() - 1), list.as_ref().get(range.end - 1));
        }
    }
}
