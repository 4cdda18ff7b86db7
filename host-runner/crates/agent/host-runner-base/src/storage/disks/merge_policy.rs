//! Chooses the layers that compaction merges next. Pure.
//!
//! A merge reads and writes its layers, and the next backup reads and stores the result again. Merging each backup's layer
//! into the one before would do that to the same data many times, so small layers wait until a batch has gathered.

use std::ops::Range;

/// The number of similar layers that are merged at once.
const BATCH_LENGTH: usize = 8;
/// A chain gets longer than this if its batches fail for lack of space or time. A pair may still succeed.
const BATCHED_CHAIN_MAX: usize = 19;
/// Merging this little costs less than reading through one more layer.
const NEGLIGIBLE_BYTES: u64 = 4 << 20;

/// A layer of a chain.
#[derive(Debug, Clone, Copy)]
pub struct Layer {
    pub used_bytes: u64,
    /// Whether it may be merged into the layer above it.
    pub can_merge_up: bool,
}

/// How readily layers are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// More layers are likely to follow.
    Batch,
    /// The disk is not in use.
    Tidy,
    /// The chain is about to reach its maximum length.
    Shorten,
}

/// Returns the positions of the layers to merge, in a chain that starts with the top layer.
pub fn choose(chain: &[Layer], urgency: Urgency) -> Option<Range<usize>> {
    let largest = |layers: &[Layer]| layers.iter().map(|layer| layer.used_bytes).max().unwrap_or(0);
    let total = |layers: &[Layer]| layers.iter().map(|layer| layer.used_bytes).sum::<u64>();
    let is_due = |layers: &[Layer]| match layers {
        [upper, lower] => {
            let may_free_much = upper.used_bytes.min(lower.used_bytes) >= largest(chain) / 10;
            let is_wanted = urgency == Urgency::Tidy || may_free_much || total(layers) <= NEGLIGIBLE_BYTES;
            // Rewriting a large layer to absorb a small one only pays off once the chain is long.
            urgency == Urgency::Shorten || (is_wanted && lower.used_bytes / 4 <= upper.used_bytes)
        }
        batch => {
            chain.len() <= BATCHED_CHAIN_MAX
                && batch.iter().all(|layer| layer.used_bytes >= largest(batch) / 4)
        }
    };
    [BATCH_LENGTH, 2].into_iter().find_map(|length| {
        let runs = chain.windows(length).enumerate();
        let mut due = runs
            .filter(|(_, layers)| layers.iter().skip(1).all(|layer| layer.can_merge_up) && is_due(layers));
        let chosen = match length {
            // The oldest, so that no small layer is left between two merged batches.
            BATCH_LENGTH => due.next_back(),
            _ => due.min_by_key(|(_, layers)| total(layers)),
        };
        chosen.map(|(start, _)| start..start + length)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_chain_falls_back_from_a_batch_to_the_smallest_pair() {
        let mut chain = [Layer {
            used_bytes: 9 << 30,
            can_merge_up: true,
        }; BATCHED_CHAIN_MAX + 1];
        chain[2].used_bytes = 5 << 30;
        assert_eq!(choose(&chain[1..], Urgency::Shorten), Some(11..19));
        assert_eq!(choose(&chain, Urgency::Shorten), Some(1..3));
    }

    #[test]
    fn year_of_backups_rewrites_each_change_a_few_times_at_any_disk_size() {
        for data in [1_u64 << 30, 1 << 40] {
            let layer = |used_bytes: u64| Layer {
                used_bytes: used_bytes.min(data),
                can_merge_up: true,
            };
            let (mut chain, mut rewritten) = (vec![layer(data)], 0);
            for run in 1..=365 {
                chain.insert(0, layer(data / 100));
                while let Some(range) = choose(&chain, Urgency::Batch) {
                    let merged = layer(chain[range.clone()].iter().map(|layer| layer.used_bytes).sum());
                    rewritten += merged.used_bytes;
                    chain.splice(range, [merged]);
                }
                assert!(chain.len() < 2 * BATCH_LENGTH);
                assert!(
                    rewritten <= run * (data / 100) * if run <= 60 { 1 } else { 4 },
                    "run {run}"
                );
            }
        }
    }
}
