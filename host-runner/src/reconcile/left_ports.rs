//! The ports that deleted instances have left. The next instance of the same name has them where they are free: it takes the other's place, as after a reset,
//! and people have them in their bookmarks.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::PublishedPort;

/// Of how many instances they are remembered: more than a machine has addresses for.
const INSTANCES_MAX: usize = 256;

/// They, by their instances' names, the last deleted first.
#[derive(Debug, Default)]
pub struct LeftPorts(Mutex<VecDeque<(String, Vec<PublishedPort>)>>);

impl LeftPorts {
    fn all(&self) -> MutexGuard<'_, VecDeque<(String, Vec<PublishedPort>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes those of an instance that goes.
    pub fn leave(&self, name: &str, ports: &[PublishedPort]) {
        let mut all = self.all();
        all.push_front((name.to_owned(), ports.to_vec()));
        all.truncate(INSTANCES_MAX);
    }

    /// Those that the last instance of a name has left.
    pub fn of(&self, name: &str) -> Vec<PublishedPort> {
        let all = self.all();
        let last = all.iter().find(|(known, _)| known == name);
        last.map(|(_, ports)| ports.clone()).unwrap_or_default()
    }
}
