//! The overlay graph of a cluster, built from the member tables, and its connectivity.

use std::collections::HashMap;

use swim_sim::Cluster;

/// A directed graph with a vertex for each running member, and an edge from each member to every
/// running member that it lists as live.
pub(crate) struct OverlayGraph {
    successors: Vec<Vec<usize>>,
    predecessors: Vec<Vec<usize>>,
    stale_row_count: usize,
}

impl OverlayGraph {
    pub fn from_cluster(cluster: &Cluster) -> Self {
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
                    None => overlay.stale_row_count += 1,
                }
            }
        }
        overlay
    }

    /// Returns the number of running members.
    pub fn len(&self) -> usize {
        self.successors.len()
    }

    pub fn edge_count(&self) -> usize {
        self.successors.iter().map(Vec::len).sum()
    }

    /// Returns the number of edges that point to the `count` members with the highest in-degree.
    pub fn top_in_degree_sum(&self, count: usize) -> usize {
        let mut in_degrees: Vec<_> = self.predecessors.iter().map(Vec::len).collect();
        in_degrees.sort_unstable();
        in_degrees.iter().rev().take(count).sum()
    }

    /// Returns the number of table rows that list a failed member as live. These rows are not edges
    /// of the overlay graph.
    pub fn stale_row_count(&self) -> usize {
        self.stale_row_count
    }

    /// Returns the number of members that no other member lists.
    pub fn zero_in_degree_count(&self) -> usize {
        self.predecessors.iter().filter(|list| list.is_empty()).count()
    }

    /// Returns the number of members that have neither incoming nor outgoing edges.
    pub fn isolated_count(&self) -> usize {
        let lists = self.successors.iter().zip(&self.predecessors);
        lists.filter(|(outgoing, incoming)| outgoing.is_empty() && incoming.is_empty()).count()
    }

    /// Returns the size of the largest weakly connected component, which ignores edge direction.
    pub fn largest_weak_component_size(&self) -> usize {
        let both = [&self.successors[..], &self.predecessors[..]];
        let mut visited = vec![false; self.len()];
        let mut largest = 0;
        for start in 0..self.len() {
            largest = largest.max(dfs_post_order(start, &both, &mut visited).len());
        }
        largest
    }

    /// Returns the size of the largest strongly connected component, using Kosaraju's algorithm.
    pub fn largest_strong_component_size(&self) -> usize {
        let mut visited = vec![false; self.len()];
        let mut order = Vec::new();
        for start in 0..self.len() {
            order.extend(dfs_post_order(start, &[&self.successors], &mut visited));
        }
        visited.fill(false);
        let mut largest = 0;
        for &start in order.iter().rev() {
            largest = largest.max(dfs_post_order(start, &[&self.predecessors], &mut visited).len());
        }
        largest
    }

    fn without_edges(len: usize) -> Self {
        let lists = vec![Vec::new(); len];
        Self { successors: lists.clone(), predecessors: lists, stale_row_count: 0 }
    }

    fn add_edge(&mut self, from: usize, to: usize) {
        self.successors[from].push(to);
        self.predecessors[to].push(from);
    }
}

/// Runs a depth-first search from `start` along the edges of all `graphs`, and returns the newly
/// visited vertices in post-order. The search is iterative because a path can span the whole
/// cluster.
fn dfs_post_order(start: usize, graphs: &[&[Vec<usize>]], visited: &mut [bool]) -> Vec<usize> {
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
                let neighbors = graphs.iter().flat_map(|graph| &graph[vertex]);
                stack.extend(neighbors.copied().map(DfsStep::Enter));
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
        assert_eq!(overlay.largest_weak_component_size(), 6);
        assert_eq!(overlay.zero_in_degree_count(), 2);
        assert_eq!(overlay.isolated_count(), 1);
        assert_eq!(overlay.top_in_degree_sum(2), 4);
        overlay.add_edge(4, 5);
        assert_eq!(overlay.largest_strong_component_size(), 6);
    }
}
