//! Tracks the numeric suffixes of current and past instance names, so that a generated name is never mistaken
//! for that of a deleted instance.

use std::collections::HashMap;

use pool_ops::create::split_numbered_name;

/// The highest suffix seen for each name prefix.
#[derive(Debug, Default)]
pub(super) struct NameCounters(HashMap<String, u32>);

impl NameCounters {
    /// Records a current or past instance name.
    pub(super) fn record(&mut self, name: &str) {
        let Some((prefix, number)) = split_numbered_name(name) else {
            return;
        };
        match self.0.get_mut(prefix) {
            Some(highest) => *highest = number.max(*highest),
            None => {
                self.0.insert(prefix.to_owned(), number);
            }
        }
    }

    /// Returns the highest suffix seen for `prefix`, or 0 if there is none.
    pub(super) fn highest(&self, prefix: &str) -> u32 {
        self.0.get(prefix).copied().unwrap_or(0)
    }
}
