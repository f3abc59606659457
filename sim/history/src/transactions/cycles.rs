//! Finds a shortest cycle of a class in the graph of dependencies.
//!
//! Whether there is a cycle follows from the strongly connected components, in linear time. Only the
//! search for a shorter cycle has a budget.

use std::collections::{BTreeMap, VecDeque};

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, EdgeIndex, NodeIndex};
use petgraph::visit::EdgeRef;

use super::Isolation;
use super::dependencies::{Dependencies, Dependency, Relation};

/// Short cycles are cheap to find, so they are searched for first, with these numbers of transactions.
const LENGTH_LIMITS: [usize; 5] = [2, 3, 4, 8, usize::MAX];
/// For each of those limits, the search may follow each edge this often on average, and so many more edges.
const VISITS_PER_EDGE: usize = 4;
const VISITS_MIN: usize = 2_000_000;

/// Each class contains the classes before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CycleClass {
    Writes,
    WritesAndReads,
    /// No anti-dependency directly follows another. Snapshot isolation forbids exactly these cycles
    /// (Cerone and Gotsman, 2016).
    Nonadjacent,
    AnyData,
    DataAndRealtime,
}

/// An edge has the index of its dependency, or `None` from a transaction's start to its commit.
pub(super) type ClassGraph = DiGraph<(), Option<usize>>;

pub(super) fn start_of(node: usize) -> NodeIndex {
    NodeIndex::new(2 * node)
}

pub(super) fn commit_of(transaction: usize) -> NodeIndex {
    NodeIndex::new(2 * transaction + 1)
}

impl CycleClass {
    pub fn forbidden_by(level: Isolation) -> impl DoubleEndedIterator<Item = CycleClass> {
        let classes = [
            (Self::Writes, Isolation::ReadCommitted),
            (Self::WritesAndReads, Isolation::ReadCommitted),
            (Self::Nonadjacent, Isolation::SnapshotIsolation),
            (Self::AnyData, Isolation::Serializable),
            (Self::DataAndRealtime, Isolation::StrictSerializable),
        ];
        (classes.into_iter()).filter_map(move |(class, from)| (from <= level).then_some(class))
    }

    fn has(self, relation: Relation) -> bool {
        self >= match relation {
            Relation::WriteWrite => Self::Writes,
            Relation::WriteRead => Self::WritesAndReads,
            Relation::ReadWrite => Self::Nonadjacent,
            Relation::Realtime => Self::DataAndRealtime,
        }
    }

    /// A graph whose cycles are those of this class. For `Nonadjacent`, a transaction has a start and
    /// a commit: an anti-dependency leads from a start to a commit, and any other dependency from a
    /// commit to a start. All other nodes use only their start.
    pub fn graph(self, dependencies: &Dependencies) -> ClassGraph {
        let is_split = |node| self == Self::Nonadjacent && !dependencies.is_junction(node);
        let end = |node, is_commit: bool| {
            if is_commit && is_split(node) {
                commit_of(node)
            } else {
                start_of(node)
            }
        };
        let mut graph = ClassGraph::default();
        for _ in 0..2 * dependencies.times.len() {
            graph.add_node(());
        }
        for (index, edge) in dependencies.edges.iter().enumerate() {
            if self.has(edge.relation) {
                let is_anti = edge.relation == Relation::ReadWrite;
                graph.add_edge(end(edge.from, !is_anti), end(edge.to, is_anti), Some(index));
            }
        }
        for id in (0..dependencies.transactions).filter(|id| is_split(*id)) {
            graph.add_edge(start_of(id), commit_of(id), None);
        }
        graph
    }
}

/// A cycle of transactions, each of which it passes once.
pub(super) fn shortest(dependencies: &Dependencies, class: CycleClass) -> Option<Vec<Dependency>> {
    let graph = class.graph(dependencies);
    // Unlike petgraph's other algorithm, this one does not recurse, so a long path is safe.
    let mut components = kosaraju_scc(&graph);
    components.retain(|nodes| nodes.len() > 1);
    let mut search = CycleSearch {
        dependencies,
        graph: &graph,
        components: vec![None; graph.node_count()],
        reached: vec![None; graph.node_count()],
        visits: 0,
    };
    for (number, nodes) in components.iter_mut().enumerate() {
        for node in nodes.iter() {
            search.components[node.index()] = Some(number);
        }
        nodes.retain(|node| !dependencies.is_junction(node.index() / 2));
        nodes.sort_unstable();
    }
    let smallest = components.iter().min_by_key(|nodes| nodes.len())?;
    let mut best = (search.ending_in(*smallest.last()?, usize::MAX))
        .expect("each node of a component is on a cycle");
    let mut origins = components.concat();
    origins.sort_unstable();
    for limit in LENGTH_LIMITS {
        let budget = search.visits + VISITS_MIN + VISITS_PER_EDGE * graph.edge_count();
        // The earliest of the shortest cycles is the easiest to trace to its cause.
        let mut length_max = limit.min(best.len());
        for origin in &origins {
            if length_max < 2 || search.visits > budget {
                break;
            }
            if let Some(cycle) = search.ending_in(*origin, length_max) {
                length_max = cycle.len() - 1;
                best = cycle;
            }
        }
        if best.len() <= limit {
            break;
        }
    }
    Some(without_repetition(best))
}

struct CycleSearch<'a> {
    dependencies: &'a Dependencies,
    graph: &'a ClassGraph,
    /// For each node that is on a cycle, the number of its component.
    components: Vec<Option<usize>>,
    /// For each node that the current search has reached, the last edge of a shortest path to it.
    reached: Vec<Option<EdgeIndex>>,
    visits: usize,
}

impl CycleSearch<'_> {
    /// A shortest cycle in which `origin` is the transaction that began last. Most dependencies point
    /// forward in time, so most of these searches end at once.
    fn ending_in(&mut self, origin: NodeIndex, length_max: usize) -> Option<Vec<Dependency>> {
        let time = |node: NodeIndex| self.dependencies.times[node.index() / 2];
        let mut touched = Vec::new();
        let mut queue = VecDeque::from([(0, origin, None)]);
        while let Some((length, node, arrival)) = queue.pop_front() {
            if self.reached[node.index()].is_some() {
                continue;
            }
            self.reached[node.index()] = arrival;
            touched.push(node);
            if self.reached[origin.index()].is_some() {
                break;
            }
            for edge in self.graph.edges(node) {
                self.visits += 1;
                let next = edge.target();
                if self.components[next.index()] != self.components[origin.index()]
                    || time(next) > time(origin)
                {
                    continue;
                }
                // A dependency counts where it leaves its transaction.
                if edge.weight().is_none() || self.dependencies.is_junction(node.index() / 2) {
                    queue.push_front((length, next, Some(edge.id())));
                } else if length < length_max {
                    queue.push_back((length + 1, next, Some(edge.id())));
                }
            }
        }
        let cycle = self.reached[origin.index()].map(|_| self.path_back(origin));
        for node in touched {
            self.reached[node.index()] = None;
        }
        cycle
    }

    fn path_back(&self, origin: NodeIndex) -> Vec<Dependency> {
        let mut path = Vec::new();
        let mut node = origin;
        loop {
            let edge = self.reached[node.index()].expect("the search came this way");
            path.extend(self.graph[edge].map(|index| self.dependencies.edges[index]));
            node = self.graph.raw_edges()[edge.index()].source();
            if node == origin {
                return self.dependencies.without_junctions(path.into_iter().rev());
            }
        }
    }
}

/// A cycle of starts and commits may pass a transaction twice. It then consists of two cycles, at
/// least one of which has no adjacent anti-dependencies either.
fn without_repetition(walk: Vec<Dependency>) -> Vec<Dependency> {
    let mut path: Vec<Dependency> = Vec::new();
    let mut departures = BTreeMap::new();
    for edge in walk {
        departures.insert(edge.from, path.len());
        path.push(edge);
        let Some(&index) = departures.get(&edge.to) else {
            continue;
        };
        let inner = path.split_off(index);
        let is_anti = |edge: &Dependency| edge.relation == Relation::ReadWrite;
        if path.is_empty() || !(is_anti(&inner[0]) && is_anti(&edge)) {
            return inner;
        }
        for edge in inner {
            departures.remove(&edge.from);
        }
    }
    unreachable!("the walk ends where it began")
}

#[cfg(test)]
mod tests {
    use super::Relation::{ReadWrite, WriteRead};
    use super::*;

    /// Each step of the walk is a transaction, and the relation in which it is left.
    fn simplified(walk: &[(usize, Relation)]) -> Vec<usize> {
        let edges = walk.iter().zip(walk.iter().cycle().skip(1));
        let edges = edges.map(|(&(from, relation), &(to, _))| Dependency {
            from,
            to,
            relation,
            earlier: None,
            later: None,
        });
        let cycle = without_repetition(edges.collect());
        cycle.iter().map(|edge| edge.from).collect()
    }

    #[test]
    fn of_two_joined_cycles_one_without_adjacent_anti_dependencies_stays() {
        let walk = |outer, inner| [(0, outer), (1, inner), (2, ReadWrite), (1, WriteRead)];
        assert_eq!(simplified(&walk(ReadWrite, WriteRead)), [1, 2]);
        assert_eq!(simplified(&walk(WriteRead, ReadWrite)), [0, 1]);
    }
}
