//! The nodes of a stream, oldest first, grouped into runs. Nodes are appended and looked up by ID, and a
//! removal only moves nodes in the same run. There is no per-node tree overhead.

use super::id::StreamId;
use super::node::Node;
use crate::data::store::cow::{CowCell, CowView, Retained};
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::footprint::estimate;
use std::collections::VecDeque;

const RUN_NODES: usize = 64;

/// A node's position: the run and the index within it.
type Place = (usize, usize);

#[derive(Clone, Default)]
pub(crate) struct Nodes {
    /// None of them is empty.
    runs: VecDeque<CowCell<Vec<Node>>>,
    len: usize,
}

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The ID of the node after the one with this ID.
    pub(in crate::data::store) fn next_id(&self, id: StreamId) -> Option<StreamId> {
        self.between(id, StreamId::MAX).map(Node::id).find(|&next| next > id)
    }

    pub(super) fn sampled_bytes(&self, samples: usize) -> usize {
        let run = |run: &CowCell<Vec<Node>>| run.capacity() * size_of::<Node>() + size_of::<Vec<Node>>();
        estimate(self.runs.len(), samples, self.runs.iter().map(run))
            + estimate(self.len, samples, self.iter().map(Node::heap_bytes))
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Node> {
        self.runs.iter().flat_map(|run| run.iter())
    }

    pub(in crate::data::store) fn share(
        &mut self,
        retained: &Retained,
    ) -> impl Iterator<Item = CowView<Vec<Node>>> {
        let heap_bytes = |run: &Vec<Node>| run.iter().map(|node| size_of::<Node>() + node.heap_bytes()).sum();
        self.runs.iter_mut().map(move |run| run.share(retained, heap_bytes))
    }

    pub(crate) fn first(&self) -> Option<&Node> {
        self.runs.front()?.first()
    }

    pub(crate) fn first_mut(&mut self) -> Option<&mut Node> {
        self.runs.front_mut()?.first_mut()
    }

    pub(crate) fn last(&self) -> Option<&Node> {
        self.runs.back()?.last()
    }

    pub(crate) fn last_mut(&mut self) -> Option<&mut Node> {
        self.runs.back_mut()?.last_mut()
    }

    /// Appends a node, whose ID must be the largest.
    pub(crate) fn push(&mut self, node: Node) {
        self.len += 1;
        if let Some(run) = self.runs.back_mut().filter(|run| run.len() < RUN_NODES) {
            if run.len() == run.capacity() {
                let more = run.len().min(RUN_NODES - run.len());
                run.reserve_exact(more);
            }
            run.push(node);
            return;
        }
        if self.runs.is_empty() {
            // Most streams are short.
            self.runs.reserve_exact(1);
        }
        self.runs.push_back(vec![node].into());
    }

    pub(crate) fn remove_first(&mut self) {
        self.remove((0, 0));
    }

    /// Returns the node that would contain this ID and its position, or `None` if the ID precedes all nodes.
    pub(crate) fn find_mut(&mut self, id: StreamId) -> Option<(Place, &mut Node)> {
        let place = self.place(id)?;
        Some((place, &mut self.runs[place.0][place.1]))
    }

    pub(crate) fn remove(&mut self, (run, at): Place) {
        let Some(nodes) = self.runs.get_mut(run).filter(|nodes| at < nodes.len()) else { return };
        nodes.remove(at);
        self.len -= 1;
        if nodes.is_empty() {
            self.runs.remove(run);
        }
    }

    /// The last node whose id is not above this one.
    fn place(&self, id: StreamId) -> Option<Place> {
        let run = self.runs.partition_point(|run| run[0].id() <= id).checked_sub(1)?;
        Some((run, self.runs[run].partition_point(|node| node.id() <= id) - 1))
    }

    /// The nodes that may contain IDs from `start` to `end`.
    pub(crate) fn between(&self, start: StreamId, end: StreamId) -> impl DoubleEndedIterator<Item = &Node> {
        let from = self.place(start).unwrap_or((0, 0));
        let to = if start <= end { self.place(end) } else { None };
        let runs = to.map_or(0..0, |to| from.0..to.0 + 1);
        let to = to.unwrap_or((0, 0));
        self.runs.range(runs.clone()).zip(runs).flat_map(move |(run, number)| {
            let begin = if number == from.0 { from.1 } else { 0 };
            let end = if number == to.0 { to.1 + 1 } else { run.len() };
            run[begin..end].iter()
        })
    }
}

/// Equality ignores how the nodes are grouped into runs.
impl PartialEq for Nodes {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl Defrag for Nodes {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.runs.defrag(cycle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use std::collections::BTreeSet;

    #[test]
    fn matches_btree_set_model() {
        let mut rng = Rng::with_seed(5);
        let (mut nodes, mut model, mut newest) = (Nodes::default(), BTreeSet::new(), 0);
        for step in 0..20_000 {
            let id = StreamId::new(rng.u64(..=newest + 3), 0);
            match rng.u32(..10) {
                // Alternate between growing and shrinking phases.
                0..7 if step / 2000 % 2 == 0 => {
                    newest += rng.u64(1..4);
                    nodes.push(Node::new(StreamId::new(newest, 0), &[b"f", b"v"]));
                    model.insert(StreamId::new(newest, 0));
                }
                7 => {
                    nodes.remove_first();
                    model.pop_first();
                }
                _ => {
                    let found = nodes.find_mut(id).map(|(place, node)| (place, node.id()));
                    let known = model.range(..=id).next_back().copied();
                    assert_eq!(found.map(|(_, id)| id), known);
                    if let (Some((place, id)), true) = (found, rng.bool()) {
                        nodes.remove(place);
                        model.remove(&id);
                    }
                }
            }
            assert_eq!(nodes.len(), model.len());
            assert_eq!(nodes.first().map(Node::id), model.first().copied());
            assert_eq!(nodes.last().map(Node::id), model.last().copied());
            if step % 50 == 0 {
                let end = StreamId::new(rng.u64(..=newest + 3), 0);
                let from = model.range(..=id).next_back().copied().unwrap_or(id);
                let expected: Vec<StreamId> =
                    if id <= end { model.range(from..=end).copied().collect() } else { Vec::new() };
                assert!(nodes.between(id, end).map(Node::id).eq(expected.iter().copied()));
                assert!(nodes.between(id, end).rev().map(Node::id).eq(expected.iter().rev().copied()));
            }
        }
    }
}
