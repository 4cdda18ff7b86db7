//! Tracks which clusters of a device have been read.

use std::collections::BTreeMap;

/// A set of cluster numbers, stored as ranges. A backup is mostly sequential, so this stays small, whereas a
/// bitmap would let a tiny archive claim gigabytes of memory.
#[derive(Debug, Default)]
pub struct ClusterSet {
    /// The exclusive end of each range, by its start. Ranges do not touch.
    ranges: BTreeMap<u64, u64>,
}

impl ClusterSet {
    /// Adds a cluster, and returns whether it is new.
    pub fn insert(&mut self, cluster: u32) -> bool {
        let cluster = u64::from(cluster);
        let start = match self.ranges.range(..=cluster).next_back() {
            Some((_, end)) if cluster < *end => return false,
            Some((start, end)) if cluster == *end => *start,
            _ => cluster,
        };
        let end = self.ranges.remove(&(cluster + 1)).unwrap_or(cluster + 1);
        self.ranges.insert(start, end);
        true
    }

    pub fn range_count(&self) -> usize {
        self.ranges.len()
    }

    /// Returns whether the set has exactly the first `count` clusters.
    pub fn is_complete(&self, count: u64) -> bool {
        self.ranges.get(&0) == Some(&count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_merge_in_any_order_and_count_once() {
        let mut set = ClusterSet::default();
        assert!([3, 0, 1].into_iter().all(|cluster| set.insert(cluster)));
        assert!(!set.is_complete(4));
        assert!(set.insert(2));
        assert!(set.is_complete(4));
        assert!((0..4).all(|cluster| !set.insert(cluster)));
        assert_eq!(set.range_count(), 1);
    }
}
