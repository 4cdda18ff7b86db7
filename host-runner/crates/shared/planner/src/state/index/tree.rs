//! Construction and incremental maintenance of the host tree.

use super::{BoundingBox, HostFlags, HostPoint, PROJECTION_AXES};
use crate::state::HostIndex;

const LEAF_HOSTS_MAX: usize = 8;

/// Node size at or below which hosts are split by flags. Most instances accept hosts with many different
/// flags, so splitting higher up would force a search into every branch.
const SPLIT_BY_FLAGS_MAX: usize = 32;

/// A node of a [`HostTree`].
#[derive(Debug, Clone)]
pub struct HostTreeNode {
    /// Bounding box of the node's hosts.
    pub reach: BoundingBox,
    /// Indices of the two child nodes; `None` for a leaf.
    pub halves: Option<[usize; 2]>,
    /// The node's hosts, as a range of positions in tree order.
    pub places: std::ops::Range<usize>,
    parent: Option<usize>,
}

/// A bounding-box tree over all hosts of a pool.
#[derive(Debug, Clone)]
pub struct HostTree {
    nodes: Vec<HostTreeNode>,
    /// Hosts in tree order.
    points: Vec<(HostIndex, HostPoint)>,
    /// For each host, its position in `points` and the index of its leaf.
    locations: Vec<(usize, usize)>,
    updates_since_build: usize,
}

impl HostTree {
    /// Builds a tree from one point per host, in host index order.
    pub fn new(points: impl Iterator<Item = HostPoint>) -> Self {
        let points: Vec<_> = (0..).map(HostIndex).zip(points).collect();
        let mut tree = Self {
            nodes: Vec::with_capacity(points.len() / 2 + 1),
            locations: vec![(0, 0); points.len()],
            points,
            updates_since_build: 0,
        };
        tree.build();
        tree
    }

    /// Returns the root, or `None` if there are no hosts.
    pub fn root(&self) -> Option<&HostTreeNode> {
        self.nodes.first()
    }

    /// Returns a node by index, or `None` if the index is out of range.
    pub fn node(&self, node_index: usize) -> Option<&HostTreeNode> {
        self.nodes.get(node_index)
    }

    /// Returns the hosts under a node.
    pub fn hosts(&self, node: &HostTreeNode) -> &[(HostIndex, HostPoint)] {
        self.points.get(node.places.clone()).unwrap_or_default()
    }

    /// Returns the number of hosts in the tree.
    pub fn hosts_count(&self) -> usize {
        self.points.len()
    }

    /// Updates a host's point and refits the boxes above it.
    pub fn change(&mut self, host: HostIndex, point: HostPoint) {
        let Some((position, leaf)) = self.locations.get(host.0 as usize).copied() else {
            return;
        };
        if let Some((_, stored)) = self.points.get_mut(position) {
            if *stored == point {
                return;
            }
            *stored = point;
        }
        self.updates_since_build += 1;
        let mut next = Some(leaf);
        while let Some(position) = next {
            let Some(bounds) = self.compute_bounds(position) else {
                return;
            };
            let Some(node) = self.nodes.get_mut(position) else {
                return;
            };
            if node.reach == bounds {
                return;
            }
            node.reach = bounds;
            next = node.parent;
        }
    }

    /// Rebuilds the tree if enough updates have accumulated to justify the cost.
    pub fn rebuild_if_degraded(&mut self) {
        if self.updates_since_build > self.points.len() / 2 + 64 {
            self.build();
        }
    }

    fn compute_bounds(&self, node_index: usize) -> Option<BoundingBox> {
        let node = self.nodes.get(node_index)?;
        match node.halves {
            Some([left, right]) => Some(self.nodes.get(left)?.reach.joined(&self.nodes.get(right)?.reach)),
            None => bounding_box(self.hosts(node)),
        }
    }

    fn build(&mut self) {
        self.nodes.clear();
        self.updates_since_build = 0;
        self.points
            .sort_by_cached_key(|(host, point)| (HostClass::of(point), *host));
        let all = 0..self.points.len();
        if !all.is_empty() {
            self.build_subtree(all, None);
        }
    }

    /// Builds the subtree for a range of points. Median splits bound the depth; a split between classes may
    /// be uneven, but separates at least one class.
    fn build_subtree(&mut self, range: std::ops::Range<usize>, parent: Option<usize>) -> Option<usize> {
        let points = self.points.get_mut(range.clone())?;
        let bounds = bounding_box(points)?;
        let node_index = self.nodes.len();
        let split = (points.len() > LEAF_HOSTS_MAX).then(|| partition(points, &bounds));
        self.nodes.push(HostTreeNode {
            reach: bounds,
            halves: None,
            places: range.clone(),
            parent,
        });
        match split {
            Some(split) => {
                let middle = range.start + split;
                let left = self.build_subtree(range.start..middle, Some(node_index))?;
                let right = self.build_subtree(middle..range.end, Some(node_index))?;
                self.nodes.get_mut(node_index)?.halves = Some([left, right]);
            }
            None => {
                for position in range {
                    let (host, _) = self.points.get(position)?;
                    *self.locations.get_mut(host.0 as usize)? = (position, node_index);
                }
            }
        }
        Some(node_index)
    }
}

/// The primary grouping key: hosts are grouped by class first and by load second.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HostClass {
    /// Ready or suspended.
    state: HostFlags,
    /// CPU, memory and disk capacity, in buckets about 4 % wide. Among hosts of the same size, load alone
    /// determines the ranking.
    size: [i32; 3],
}

impl HostClass {
    fn of(point: &HostPoint) -> Self {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the logarithm of a finite number is small"
        )]
        let bucket = |per_unit: f64| (libm::log2(per_unit) * 16.0).floor() as i32;
        Self {
            state: point.marks.of_state(),
            size: point.per_unit.map(bucket),
        }
    }
}

fn bounding_box(points: &[(HostIndex, HostPoint)]) -> Option<BoundingBox> {
    let mut boxes = points
        .iter()
        .map(|(host, point)| BoundingBox::around(*host, point));
    let first = boxes.next()?;
    Some(boxes.fold(first, |union, other| union.joined(&other)))
}

/// Reorders the points and returns the split position: the boundary between dissimilar hosts that is nearest
/// the middle or, if there is none, the median along the widest load axis.
fn partition(points: &mut [(HostIndex, HostPoint)], bounds: &BoundingBox) -> usize {
    let middle = points.len() / 2;
    // The points are still sorted by class, because only ranges within one class are reordered.
    if let Some(position) = nearest_boundary(points, |a, b| HostClass::of(a) == HostClass::of(b)) {
        return position;
    }
    if points.len() <= SPLIT_BY_FLAGS_MAX {
        points.sort_unstable_by_key(|(host, point)| (point.marks, *host));
        if let Some(position) = nearest_boundary(points, |a, b| a.marks == b.marks) {
            return position;
        }
    }
    let [cpu_weight, memory_weight, disk_weight] = PROJECTION_AXES[0];
    let axes: [fn(&HostPoint) -> f64; 4] = [
        |point| point.load[0],
        |point| point.load[1],
        |point| point.load[2],
        |point| point.weighed[0],
    ];
    let width =
        |(axis, weight): &(fn(&HostPoint) -> f64, f64)| (axis(&bounds.high) - axis(&bounds.low)) * weight;
    let widest = axes
        .into_iter()
        .zip([cpu_weight, memory_weight, disk_weight, 1.0])
        .max_by(|a, b| width(a).total_cmp(&width(b)));
    if let Some((axis, _)) = widest {
        points.select_nth_unstable_by(middle, |(a, left), (b, right)| {
            axis(left).total_cmp(&axis(right)).then(a.cmp(b))
        });
    }
    middle
}

/// Returns the position nearest the middle at which adjacent points differ, or `None` if all are equivalent.
fn nearest_boundary(
    points: &[(HostIndex, HostPoint)],
    same: fn(&HostPoint, &HostPoint) -> bool,
) -> Option<usize> {
    if let (Some((_, first)), Some((_, last))) = (points.first(), points.last())
        && same(first, last)
    {
        return None;
    }
    let middle = points.len() / 2;
    let is_boundary = |position: &usize| {
        let pair = points.get(position.wrapping_sub(1)).zip(points.get(*position));
        pair.is_some_and(|((_, before), (_, after))| !same(before, after))
    };
    let after = (middle..points.len()).find(is_boundary);
    let before = (1..middle).rev().find(is_boundary);
    match (before, after) {
        (Some(before), Some(after)) if middle - before < after - middle => Some(before),
        (before, after) => after.or(before),
    }
}
