//! An ordered map: a B+ tree whose versions share nodes.

use std::{mem, slice};

use nodesync_base::values::{PathCopy, Relocatable, relocatable};
use triomphe::Arc;

/// About the bytes of a full node. A change of a shared version copies one node on each level.
const NODE_BYTES: usize = 1024;

/// A node's capacity grows by this many entries. Doubling would leave a third of the memory unused.
const GROWTH: usize = 4;

/// An ordered map whose versions share nodes.
#[derive(Clone)]
pub struct SharedMap<K, V> {
    root: Arc<Node<K, V>>,
    len: usize,
}

#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

/// A node, with a key that separates it from the nodes before it. Searches ignore the key of a
/// branch's first child.
type Child<K, V> = (K, Arc<Node<K, V>>);

relocatable!(impl[K: Relocatable, V: Relocatable] struct SharedMap<K, V> { root });

impl<K: Relocatable, V: Relocatable> Relocatable for Node<K, V> {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Self> {
        match self {
            Node::Leaf(entries) => entries.relocated(walk).map(Node::Leaf),
            Node::Branch(children) => children.relocated(walk).map(Node::Branch),
        }
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> SharedMap<K, V> {
        SharedMap { root: Arc::new(Node::Leaf(Vec::new())), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if it has no entry.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// About the bytes of its nodes, without what keys and values point to. Spare capacity, the
    /// heads of nodes and the branches add a third to the entries.
    pub fn memory(&self) -> usize {
        self.len * size_of::<(K, V)>() * 4 / 3
    }

    /// The value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children[child_for(children, key)].1,
                Node::Leaf(entries) => return search(entries, key).ok().map(|at| &entries[at].1),
            }
        }
    }

    /// The stored key that equals this one, and its value.
    pub fn get_key_value(&self, key: &K) -> Option<&(K, V)> {
        self.ceiling(key).filter(|entry| entry.0 == *key)
    }

    /// The value of a key, to change it.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Branch(children) => {
                    let at = child_for(children, key);
                    node = &mut children[at].1;
                }
                Node::Leaf(entries) => {
                    return search(entries, key).ok().map(|at| &mut entries[at].1);
                }
            }
        }
    }

    /// Sets the value of a key, and returns the one that it had.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let root = Arc::make_mut(&mut self.root);
        let old = root.insert(key, value);
        if let Some(right) = root.split_if_full() {
            let left = (right.0.clone(), self.root.clone());
            self.root = Arc::new(Node::Branch(vec![left, right]));
        }
        self.len += usize::from(old.is_none());
        old
    }

    /// The value of `key`, if that is the last key.
    pub fn last_mut(&mut self, key: &K) -> Option<&mut V> {
        self.last_leaf().last_mut().filter(|last| last.0 == *key).map(|last| &mut last.1)
    }

    /// Appends an entry, mostly without a search. False if its key is not above all others.
    #[must_use]
    pub fn push(&mut self, key: K, value: V) -> bool {
        let (len, entries) = (self.len, self.last_leaf());
        if entries.last().is_some_and(|last| last.0 >= key) {
            return false;
        }
        let free_entries = len_max(entries).saturating_sub(entries.len());
        // A small map gets no capacity in advance.
        if free_entries == 0 || len == entries.len() {
            self.insert(key, value);
        } else {
            entries.reserve_exact(free_entries);
            entries.push((key, value));
            self.len += 1;
        }
        true
    }

    fn last_leaf(&mut self) -> &mut Vec<(K, V)> {
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Branch(children) => {
                    node = &mut children.last_mut().expect("a branch has children").1;
                }
                Node::Leaf(entries) => return entries,
            }
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let old = Arc::make_mut(&mut self.root).remove(key)?;
        if let Node::Branch(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = only.clone();
        }
        self.len -= 1;
        Some(old)
    }

    /// The first entry whose key is at least `key`.
    pub fn ceiling(&self, key: &K) -> Option<&(K, V)> {
        let (mut node, mut after) = (&*self.root, None);
        loop {
            match node {
                Node::Branch(children) => {
                    let at = child_for(children, key);
                    after = children.get(at + 1).or(after);
                    node = &children[at].1;
                }
                Node::Leaf(entries) => {
                    let (Ok(at) | Err(at)) = search(entries, key);
                    // All keys of the next node are greater, so a search there ends at its first.
                    match entries.get(at) {
                        None => node = &after.take()?.1,
                        found => return found,
                    }
                }
            }
        }
    }

    /// All entries in order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        let mut iter = Iter { branches: Vec::new(), leaf: [].iter() };
        iter.enter(&self.root);
        iter
    }

    /// The entries in order, from the first whose key is at least `key`.
    pub fn iter_from(&self, key: &K) -> Iter<'_, K, V> {
        let (mut branches, mut node) = (Vec::new(), &*self.root);
        loop {
            match node {
                Node::Branch(children) => {
                    let at = child_for(children, key);
                    branches.push(children[at + 1..].iter());
                    node = &children[at].1;
                }
                Node::Leaf(entries) => {
                    let (Ok(at) | Err(at)) = search(entries, key);
                    return Iter { branches, leaf: entries[at..].iter() };
                }
            }
        }
    }

    /// A rough number of the keys below `key`, for the choice of a plan. It depends on the order in
    /// which the keys came.
    pub fn estimate_rank(&self, key: &K) -> usize {
        let (mut node, mut below, mut size) = (&*self.root, 0, self.len);
        loop {
            match node {
                Node::Branch(children) => {
                    let at = child_for(children, key);
                    size /= children.len();
                    below += at * size;
                    node = &children[at].1;
                }
                Node::Leaf(entries) => {
                    let (Ok(at) | Err(at)) = search(entries, key);
                    return below + at * size / entries.len().max(1);
                }
            }
        }
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// The caller splits the node if it has become too long.
    fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self {
            Node::Leaf(entries) => match search(entries, &key) {
                Ok(at) => Some(mem::replace(&mut entries[at].1, value)),
                Err(at) => {
                    insert_at(entries, at, (key, value));
                    None
                }
            },
            Node::Branch(children) => {
                let at = child_for(children, &key);
                let child = Arc::make_mut(&mut children[at].1);
                let old = child.insert(key, value);
                if let Some(right) = child.split_if_full() {
                    insert_at(children, at + 1, right);
                }
                old
            }
        }
    }

    /// The caller joins the node with a neighbour if it has become too short.
    fn remove(&mut self, key: &K) -> Option<V> {
        match self {
            Node::Leaf(entries) => {
                let (_, old) = entries.remove(search(entries, key).ok()?);
                if entries.capacity() > entries.len() + GROWTH {
                    entries.shrink_to_fit();
                }
                Some(old)
            }
            Node::Branch(children) => {
                let at = child_for(children, key);
                let old = Arc::make_mut(&mut children[at].1).remove(key);
                if children[at].1.is_sparse() {
                    // Every branch has two children or more, so there is a neighbour.
                    let left_at = at.saturating_sub(1);
                    let (_, right) = children.remove(left_at + 1);
                    let left = Arc::make_mut(&mut children[left_at].1);
                    left.append(Arc::unwrap_or_clone(right));
                    if let Some(right) = left.split_if_full() {
                        children.insert(left_at + 1, right);
                    }
                }
                old
            }
        }
    }

    fn is_sparse(&self) -> bool {
        match self {
            Node::Leaf(entries) => entries.len() < len_max(entries) / 4,
            Node::Branch(children) => children.len() < len_max(children) / 4,
        }
    }

    /// Moves the upper half of a node that is too long into a new one.
    fn split_if_full(&mut self) -> Option<Child<K, V>> {
        let (key, node) = match self {
            Node::Leaf(entries) => split(entries).map(|it| (it[0].0.clone(), Node::Leaf(it))),
            Node::Branch(children) => split(children).map(|it| (it[0].0.clone(), Node::Branch(it))),
        }?;
        Some((key, Arc::new(node)))
    }

    fn append(&mut self, right: Node<K, V>) {
        match (self, right) {
            (Node::Leaf(entries), Node::Leaf(more)) => {
                entries.reserve_exact(more.len());
                entries.extend(more);
            }
            // The first key of `more` is still the separator that its split gave it.
            (Node::Branch(children), Node::Branch(more)) => children.extend(more),
            _ => unreachable!("all leaves are on one level"),
        }
    }
}

fn len_max<T>(_: &[T]) -> usize {
    (NODE_BYTES / size_of::<T>()).max(16)
}

fn split<T>(entries: &mut Vec<T>) -> Option<Vec<T>> {
    (entries.len() > len_max(entries)).then(|| {
        let upper = entries.split_off(entries.len() / 2);
        entries.shrink_to_fit();
        upper
    })
}

fn insert_at<T>(entries: &mut Vec<T>, at: usize, entry: T) {
    if entries.len() == entries.capacity() {
        entries.reserve_exact(GROWTH);
    }
    entries.insert(at, entry);
}

fn search<K: Ord, V>(entries: &[(K, V)], key: &K) -> Result<usize, usize> {
    let at = count_below(entries, |own| own < key);
    if entries.get(at).is_some_and(|entry| entry.0 == *key) { Ok(at) } else { Err(at) }
}

fn child_for<K: Ord, T>(children: &[(K, T)], key: &K) -> usize {
    count_below(&children[1..], |own| own <= key)
}

/// The number of entries at the start whose keys are below some bound. A binary search would wait
/// for one cache miss after another. Here the reads of a pass do not depend on each other, so the
/// processor makes them at once.
#[inline]
fn count_below<K, T>(entries: &[(K, T)], is_below: impl Fn(&K) -> bool) -> usize {
    let stride = len_max(entries).isqrt();
    let groups = entries.chunks_exact(stride).filter(|group| is_below(&group[stride - 1].0));
    let start = groups.count() * stride;
    start + entries[start..].iter().take(stride - 1).filter(|entry| is_below(&entry.0)).count()
}

/// Entries of a map in the order of their keys.
pub struct Iter<'a, K, V> {
    /// The children that are left on each level above the leaf.
    branches: Vec<slice::Iter<'a, Child<K, V>>>,
    leaf: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Iter<'a, K, V> {
    fn enter(&mut self, node: &'a Node<K, V>) {
        match node {
            Node::Branch(children) => self.branches.push(children.iter()),
            Node::Leaf(entries) => self.leaf = entries.iter(),
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = &'a (K, V);

    #[inline]
    fn next(&mut self) -> Option<&'a (K, V)> {
        loop {
            if let Some(entry) = self.leaf.next() {
                return Some(entry);
            }
            match self.branches.last_mut()?.next() {
                Some((_, child)) => self.enter(child),
                None => _ = self.branches.pop(),
            }
        }
    }
}
