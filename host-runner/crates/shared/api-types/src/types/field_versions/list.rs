//! Finds the items that an edit of a whole list has added, changed, moved or removed.

use serde_json::Value;
use uuid::Uuid;

use super::field::Field;

/// Where an item stands. Items are ordered by these digits, and there is always room between two of them.
pub(super) type Position = Vec<u32>;

/// The distance at which items are appended.
const POSITION_STEP: u32 = 1 << 16;

/// The new state of one item.
pub(super) struct ItemChange {
    /// The item's index in the old list, unless it is new.
    pub replaces: Option<usize>,
    /// `null` if the item is removed.
    pub value: Value,
    pub position: Position,
}

/// Returns the fewest changes that turn `old` into `new`, so that a simultaneous change of another item is left alone.
pub(super) fn changes(
    field: &Field,
    old: &[(&Value, &Position)],
    new: &[Value],
    host: Uuid,
) -> Vec<ItemChange> {
    let origins = find_origins(old, new);
    let kept_origins = longest_ascending(&origins);
    let kept_position = |index: usize| kept_origins[index].map(|origin| old[origin].1);

    let mut changes = Vec::new();
    let mut previous = Position::new();
    for (index, value) in new.iter().enumerate() {
        let position = kept_position(index).cloned().unwrap_or_else(|| {
            let next = (index..new.len()).find_map(kept_position);
            [between(&previous, next), tie_breaker(field, value, host)].concat()
        });

        let is_unchanged = kept_origins[index].is_some_and(|origin| old[origin].0 == value);
        if !is_unchanged {
            changes.push(ItemChange {
                replaces: origins[index],
                value: value.clone(),
                position: position.clone(),
            });
        }
        previous = position;
    }

    let removed = (0..old.len()).filter(|index| !origins.contains(&Some(*index)));
    changes.extend(removed.map(|index| ItemChange {
        replaces: Some(index),
        value: Value::Null,
        position: Position::new(),
    }));
    changes
}

/// Returns, for each new item, its index in the old list.
fn find_origins(old: &[(&Value, &Position)], new: &[Value]) -> Vec<Option<usize>> {
    let mut is_taken = vec![false; old.len()];
    let mut origins = Vec::new();
    for value in new {
        let origin = (0..old.len()).find(|index| !is_taken[*index] && old[*index].0 == value);
        if let Some(index) = origin {
            is_taken[index] = true;
        }
        origins.push(origin);
    }

    // Items have no ID. One that has taken the place of a missing one counts as a change of that.
    if old.len() == new.len() {
        for (index, origin) in origins.iter_mut().enumerate() {
            if origin.is_none() && !is_taken[index] {
                *origin = Some(index);
            }
        }
    }
    origins
}

/// Returns `origins` with only as many as can stay in their order. The others have moved.
fn longest_ascending(origins: &[Option<usize>]) -> Vec<Option<usize>> {
    // For each index, the length of the longest ascending run that ends there, and the index before it in that run.
    let mut runs: Vec<(usize, Option<usize>)> = Vec::new();
    for (index, origin) in origins.iter().enumerate() {
        let lower = (0..index).filter(|other| origins[*other].is_some() && origins[*other] < *origin);
        let before = lower.max_by_key(|other| runs[*other].0);
        let length = before.map_or(0, |before| runs[before].0) + usize::from(origin.is_some());
        runs.push((length, before));
    }

    let mut kept = vec![None; origins.len()];
    let last = (0..origins.len()).max_by_key(|index| runs[*index].0);
    for index in std::iter::successors(last, |index| runs[*index].1) {
        kept[index] = origins[index];
    }
    kept
}

/// Returns digits that are after `previous` and before `next`, whatever is appended to them.
fn between(previous: &Position, mut next: Option<&Position>) -> Position {
    let mut position = Position::new();
    loop {
        let low = previous.get(position.len()).copied().unwrap_or(0);
        let high = next.and_then(|next| next.get(position.len()).copied());
        let room = high.unwrap_or(u32::MAX).saturating_sub(low);

        position.push(low + (room / 2).min(POSITION_STEP));
        match room {
            0 => {}
            // The position is before `next` from here on.
            1 => next = None,
            _ => return position,
        }
    }
}

/// Returns the last digits of a position. They put the stricter of two items that were added at the same place first,
/// where it takes effect, and leave room between them.
fn tie_breaker(field: &Field, value: &Value, host: Uuid) -> Position {
    let strictness = u32::try_from((field.strictness)(value)).unwrap_or(0);
    let [.., a, b, c, d] = host.into_bytes();

    // Nothing fits before a position that ends in zero.
    vec![
        POSITION_STEP.saturating_sub(strictness),
        u32::from_be_bytes([a, b, c, d]).max(1),
    ]
}
