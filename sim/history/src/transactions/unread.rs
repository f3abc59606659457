//! Orders the appends that no read shows, for snapshot isolation.
//!
//! Of two transactions that append to one key, one must commit before the other starts. If no read
//! shows which, either order will do, but both may close a cycle. The other levels need no such search,
//! because any topological order of their graph also orders these appends.
//!
//! The search keeps the starts and commits in a topological order, and adds an edge wherever two such
//! writers overlap in it. If neither edge fits, it takes back the latest guess that is to blame.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use petgraph::acyclic::Acyclic;
use petgraph::data::Build;
use petgraph::graph::{EdgeIndex, NodeIndex};
use petgraph::visit::{DfsPostOrder, EdgeRef, Reversed};

use super::cycles::{ClassGraph, CycleClass, commit_of, start_of};
use super::dependencies::{Dependencies, Dependency, Relation};
use super::history::{ElementId, TransactionHistory, TransactionId};
use super::versions::Versions;

/// The search may follow each edge this often on average, and so many more edges.
const VISITS_PER_EDGE: usize = 20;
const VISITS_MIN: usize = 20_000_000;

pub(super) struct TooManyOrders;

/// The writers of two appends to one key have each started before the other committed.
pub(super) struct WriteConflict {
    pub appends: [ElementId; 2],
    /// From the first writer to the second, and back.
    pub dependencies: Vec<Dependency>,
}

/// An order of two appends that the search has chosen.
struct Choice {
    dependency: Dependency,
    edge: EdgeIndex,
    /// The indexes of the guesses on which the choice rests. A guess rests on itself.
    guesses: BTreeSet<usize>,
}

struct OrderSearch<'a> {
    history: &'a TransactionHistory,
    dependencies: &'a Dependencies,
    /// The indexes of the choices follow those of the dependencies.
    graph: Acyclic<ClassGraph>,
    /// For each node of the class's graph, its node in `graph`.
    nodes: Vec<NodeIndex>,
    choices: Vec<Choice>,
    visits: usize,
}

/// The dependencies must have no cycle that snapshot isolation forbids.
pub(super) fn find_conflict(
    history: &TransactionHistory,
    versions: &Versions,
    dependencies: &Dependencies,
) -> Result<Option<WriteConflict>, TooManyOrders> {
    let unread = versions.keys.iter().map(|key| key.unread.clone());
    let mut groups = Vec::from_iter(unread.filter(|appends| appends.len() > 1));
    if groups.is_empty() {
        return Ok(None);
    }
    let mut search = OrderSearch::new(history, dependencies);
    let budget = VISITS_MIN + VISITS_PER_EDGE * search.graph.edge_count();
    loop {
        let mut is_ordered = true;
        for appends in &mut groups {
            appends.sort_by_key(|append| search.graph.get_position(search.start(*append)));
            search.visits += appends.len();
            for pair in appends.windows(2) {
                if search.precedes(pair[0], pair[1]) {
                    continue;
                }
                is_ordered = false;
                if search.visits > budget {
                    return Err(TooManyOrders);
                }
                if let Some(conflict) = search.separate(pair[0], pair[1]) {
                    return Ok(Some(conflict));
                }
            }
        }
        if is_ordered {
            return Ok(None);
        }
    }
}

impl<'a> OrderSearch<'a> {
    /// Begins with the commits in the order of the history and each start as late as possible, so
    /// that few transactions overlap.
    fn new(history: &'a TransactionHistory, dependencies: &'a Dependencies) -> Self {
        let known = CycleClass::Nonadjacent.graph(dependencies);
        let mut graph = Acyclic::<ClassGraph>::new();
        let mut nodes = vec![NodeIndex::end(); known.node_count()];
        let mut predecessors = DfsPostOrder::empty(Reversed(&known));
        for id in 0..dependencies.transactions {
            predecessors.move_to(commit_of(id));
            while let Some(node) = predecessors.next(Reversed(&known)) {
                nodes[node.index()] = graph.add_node(());
            }
        }
        for edge in known.raw_edges() {
            let [from, to] = [edge.source(), edge.target()].map(|node| nodes[node.index()]);
            (graph.try_add_edge(from, to, edge.weight)).expect("the dependencies have no cycle");
        }
        OrderSearch {
            history,
            dependencies,
            graph,
            nodes,
            choices: Vec::new(),
            visits: 0,
        }
    }

    fn writer(&self, append: ElementId) -> TransactionId {
        (self.history.elements[append].writer).expect("an unread element has a writer")
    }

    fn start(&self, append: ElementId) -> NodeIndex {
        self.nodes[start_of(self.writer(append)).index()]
    }

    fn commit(&self, append: ElementId) -> NodeIndex {
        self.nodes[commit_of(self.writer(append)).index()]
    }

    fn precedes(&self, first: ElementId, second: ElementId) -> bool {
        self.graph.get_position(self.commit(first)) < self.graph.get_position(self.start(second))
    }

    /// Orders two appends, or takes back a guess. It returns a conflict if no guess is to blame.
    fn separate(&mut self, first: ElementId, second: ElementId) -> Option<WriteConflict> {
        let forward = self.path(self.start(first), self.commit(second));
        let backward = self.path(self.start(second), self.commit(first));
        match (forward, backward) {
            (None, None) => self.choose(first, second, BTreeSet::from([self.choices.len()])),
            (Some(path), None) => self.choose(first, second, self.guesses_on(&path)),
            (None, Some(path)) => self.choose(second, first, self.guesses_on(&path)),
            (Some(forward), Some(backward)) => {
                let cycle = [forward, backward].concat();
                let mut guesses = self.guesses_on(&cycle);
                let Some(latest) = guesses.pop_last() else {
                    let edges = cycle.iter().map(|index| match self.choice(*index) {
                        Some(choice) => choice.dependency,
                        None => self.dependencies.edges[*index],
                    });
                    return Some(WriteConflict {
                        appends: [first, second],
                        dependencies: self.dependencies.without_junctions(edges),
                    });
                };
                let Dependency { earlier, later, .. } = self.choices[latest].dependency;
                // Only the removal of the last edge leaves the indexes of the other edges alone.
                for choice in self.choices.drain(latest..).rev() {
                    self.graph.remove_edge(choice.edge);
                }
                let (earlier, later) = earlier.zip(later).expect("a choice has two appends");
                self.choose(later, earlier, guesses);
            }
        }
        None
    }

    fn choose(&mut self, earlier: ElementId, later: ElementId, guesses: BTreeSet<usize>) {
        let index = self.dependencies.edges.len() + self.choices.len();
        let (from, to) = (self.commit(earlier), self.start(later));
        let edge = self.graph.try_add_edge(from, to, Some(index));
        self.visits += guesses.len();
        self.choices.push(Choice {
            dependency: Dependency {
                from: self.writer(earlier),
                to: self.writer(later),
                relation: Relation::WriteWrite,
                earlier: Some(earlier),
                later: Some(later),
            },
            edge: edge.expect("no path leads back"),
            guesses,
        });
    }

    fn choice(&self, index: usize) -> Option<&Choice> {
        Some(&self.choices[index.checked_sub(self.dependencies.edges.len())?])
    }

    fn guesses_on(&self, path: &[usize]) -> BTreeSet<usize> {
        let choices = path.iter().filter_map(|index| self.choice(*index));
        choices
            .flat_map(|choice| &choice.guesses)
            .copied()
            .collect()
    }

    /// The indexes of the dependencies and choices on a shortest path.
    fn path(&mut self, from: NodeIndex, to: NodeIndex) -> Option<Vec<usize>> {
        let last_position = self.graph.get_position(to);
        let mut arrivals = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while !arrivals.contains_key(&to) {
            for edge in self.graph.inner().edges(queue.pop_front()?) {
                self.visits += 1;
                if self.graph.get_position(edge.target()) <= last_position {
                    arrivals.entry(edge.target()).or_insert_with(|| {
                        queue.push_back(edge.target());
                        edge
                    });
                }
            }
        }
        let edges = std::iter::successors(arrivals.get(&to), |edge| arrivals.get(&edge.source()));
        let mut path = Vec::from_iter(edges.filter_map(|edge| *edge.weight()));
        path.reverse();
        Some(path)
    }
}
