//! The overlay of a cluster: the directed graph of which running member lists which.

use std::collections::HashMap;

use swim_sim::Cluster;

/// A graph with a vertex for each running member, and an edge to each one that it lists as live.
pub(crate) struct Overlay {
    successors: Vec<Vec<usize>>,
    predecessors: Vec<Vec<usize>>,
    stale_edges: usize,
}

impl Overlay {
    pub fn of(cluster: &Cluster) -> Self {
        let nodes: Vec<_> = cluster.live_nodes().filter_map(|node| cluster.node(node)).collect();
        let vertices: HashMap<_, _> = nodes.iter().map(|node| node.id()).zip(0..).collect();
        let mut overlay = Self::without_edges(nodes.len());
        for (from, node) in nodes.iter().enumerate() {
            for member in node.members() {
                if !member.status.is_live() || member.id == node.id() {
                    continue;
                }
                match vertices.get(&member.id) {
                    Some(&to) => overlay.add_edge(from, to),
                    None => overlay.stale_edges += 1,
                }
            }
        }
        overlay
    }

    /// The number of running members.
    pub fn len(&self) -> usize {
        self.successors.len()
    }

    pub fn edges(&self) -> usize {
        self.successors.iter().map(Vec::len).sum()
    }

    /// The edges that lead to the `count` members with the highest in-degree.
    pub fn edges_to_most_listed(&self, count: usize) -> usize {
        let mut in_degrees: Vec<_> = self.predecessors.iter().map(Vec::len).collect();
        in_degrees.sort_unstable();
        in_degrees.iter().rev().take(count).sum()
    }

    /// Rows that list a failed member as live. They are not part of the graph.
    pub fn stale_edges(&self) -> usize {
        self.stale_edges
    }

    /// The number of members that no other member lists.
    pub fn unlisted(&self) -> usize {
        self.predecessors.iter().filter(|list| list.is_empty()).count()
    }

    /// The number of members without an edge in either direction.
    pub fn isolated(&self) -> usize {
        let lists = self.successors.iter().zip(&self.predecessors);
        lists.filter(|(outgoing, incoming)| outgoing.is_empty() && incoming.is_empty()).count()
    }

    /// The size of the largest component if the direction of edges is ignored.
    pub fn largest_weak_component(&self) -> usize {
        let both = [&self.successors[..], &self.predecessors[..]];
        let mut visited = vec![false; self.len()];
        let mut largest = 0;
        for start in 0..self.len() {
            largest = largest.max(post_order(start, &both, &mut visited).len());
        }
        largest
    }

    /// The size of the largest strongly connected component, by Kosaraju's algorithm.
    pub fn largest_strong_component(&self) -> usize {
        let mut visited = vec![false; self.len()];
        let mut order = Vec::new();
        for start in 0..self.len() {
            order.extend(post_order(start, &[&self.successors], &mut visited));
        }
        visited.fill(false);
        let mut largest = 0;
        for &start in order.iter().rev() {
            largest = largest.max(post_order(start, &[&self.predecessors], &mut visited).len());
        }
        largest
    }

    fn without_edges(len: usize) -> Self {
        let lists = vec![Vec::new(); len];
        Self { successors: lists.clone(), predecessors: lists, stale_edges: 0 }
    }

    fn add_edge(&mut self, from: usize, to: usize) {
        self.successors[from].push(to);
        self.predecessors[to].push(from);
    }
}

/// A depth-first search from `start` along the edges of all `graphs`. Returns the newly visited
/// vertices in post-order. It is not recursive, because a path can be as long as the cluster.
fn post_order(start: usize, graphs: &[&[Vec<usize>]], visited: &mut [bool]) -> Vec<usize> {
    enum Step {
        Enter(usize),
        Finish(usize),
    }
    let mut order = Vec::new();
    let mut stack = vec![Step::Enter(start)];
    while let Some(step) = stack.pop() {
        match step {
            Step::Enter(vertex) if visited[vertex] => {}
            Step::Enter(vertex) => {
                visited[vertex] = true;
                stack.push(Step::Finish(vertex));
                let neighbours = graphs.iter().flat_map(|graph| &graph[vertex]);
                stack.extend(neighbours.copied().map(Step::Enter));
            }
            Step::Finish(vertex) => order.push(vertex),
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_one_way_bridge_connects_two_cycles_only_weakly() {
        let mut overlay = Overlay::without_edges(7);
        for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 3), (3, 4), (4, 2), (5, 0)] {
            overlay.add_edge(from, to);
        }
        assert_eq!(overlay.largest_strong_component(), 3);
        assert_eq!(overlay.largest_weak_component(), 6);
        assert_eq!(overlay.unlisted(), 2);
        assert_eq!(overlay.isolated(), 1);
        assert_eq!(overlay.edges_to_most_listed(2), 4);
        overlay.add_edge(4, 5);
        assert_eq!(overlay.largest_strong_component(), 6);
    }
}
