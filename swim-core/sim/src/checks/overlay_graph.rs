//! The overlay graph of a cluster, built from the member tables, and its connectivity.

use std::collections::HashMap;

use super::view::ClusterView;

/// A directed graph with a vertex for each running member, and an edge from each member to every
/// running member that it lists as live.
#[derive(Debug)]
pub struct OverlayGraph {
    successors: Vec<Vec<usize>>,
    predecessors: Vec<Vec<usize>>,
}

impl OverlayGraph {
    /// Builds the graph from the current member tables.
    pub(crate) fn new(cluster: &ClusterView<'_>) -> Self {
        let nodes: Vec<_> = cluster.live_nodes().filter_map(|node| cluster.node(node)).collect();
        let vertices: HashMap<_, _> = nodes.iter().map(|node| node.id()).zip(0..).collect();
        let mut overlay = Self::without_edges(nodes.len());
        for (from, node) in nodes.iter().enumerate() {
            for member in node.members() {
                if !member.status.is_live() || member.id == node.id() {
                    continue;
                }
                if let Some(&to) = vertices.get(&member.id) {
                    overlay.add_edge(from, to);
                }
            }
        }
        overlay
    }

    /// Returns the number of running members.
    fn len(&self) -> usize {
        self.successors.len()
    }

    /// Returns in how many tables the least listed member is.
    pub fn min_in_degree(&self) -> usize {
        self.predecessors.iter().map(Vec::len).min().unwrap_or(0)
    }

    /// Returns the size of the largest strongly connected component, using Kosaraju's algorithm.
    pub fn largest_strong_component_size(&self) -> usize {
        let mut visited = vec![false; self.len()];
        let mut order = Vec::new();
        for start in 0..self.len() {
            order.extend(dfs_post_order(start, &self.successors, &mut visited));
        }
        visited.fill(false);
        let mut largest = 0;
        for &start in order.iter().rev() {
            largest = largest.max(dfs_post_order(start, &self.predecessors, &mut visited).len());
        }
        largest
    }

    pub(crate) fn without_edges(len: usize) -> Self {
        let lists = vec![Vec::new(); len];
        Self { successors: lists.clone(), predecessors: lists }
    }

    pub(crate) fn add_edge(&mut self, from: usize, to: usize) {
        self.successors[from].push(to);
        self.predecessors[to].push(from);
    }
}

/// Runs a depth-first search from `start` along `edges`, and returns the newly
/// visited vertices in post-order. The search is iterative because a path can span the whole
/// cluster.
fn dfs_post_order(start: usize, edges: &[Vec<usize>], visited: &mut [bool]) -> Vec<usize> {
    enum DfsStep {
        Enter(usize),
        Finish(usize),
    }
    let mut order = Vec::new();
    let mut stack = vec![DfsStep::Enter(start)];
    while let Some(step) = stack.pop() {
        match step {
            DfsStep::Enter(vertex) if visited[vertex] => {}
            DfsStep::Enter(vertex) => {
                visited[vertex] = true;
                stack.push(DfsStep::Finish(vertex));
                stack.extend(edges[vertex].iter().copied().map(DfsStep::Enter));
            }
            DfsStep::Finish(vertex) => order.push(vertex),
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_one_way_bridge_connects_two_cycles_only_weakly() {
        let mut overlay = OverlayGraph::without_edges(7);
        for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 3), (3, 4), (4, 2), (5, 0)] {
            overlay.add_edge(from, to);
        }
        assert_eq!(overlay.largest_strong_component_size(), 3);
        assert_eq!(overlay.min_in_degree(), 0);
        overlay.add_edge(4, 5);
        assert_eq!(overlay.largest_strong_component_size(), 6);
    }
}
