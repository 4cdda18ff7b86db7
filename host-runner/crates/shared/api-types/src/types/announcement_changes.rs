//! An announcement as its difference from an earlier one. Its lists grow with the pool, and a change does not.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{AddressReservation, PeerAnnouncement, RemoteInstance};

/// Turns one announcement of a host into a later one. Response of `GET /v1/neighbours/changes/{known}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncementChanges {
    /// The later announcement without the lists below.
    rest: PeerAnnouncement,
    instances: Vec<ListPart<RemoteInstance>>,
    addresses: Vec<ListPart<AddressReservation>>,
    isolated_networks: Vec<ListPart<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ListPart<T> {
    /// The entries at these positions of the earlier list.
    Kept(Range<usize>),
    Added(T),
}

impl AnnouncementChanges {
    /// Describes `later` for a peer that has `earlier`.
    pub fn between(earlier: &PeerAnnouncement, mut later: PeerAnnouncement) -> Self {
        let addresses = later.addresses.take().unwrap_or_default();

        Self {
            instances: to_parts(&earlier.instances, std::mem::take(&mut later.instances)),
            addresses: to_parts(earlier.addresses.as_deref().unwrap_or_default(), addresses),
            isolated_networks: to_parts(
                &earlier.isolated_networks,
                std::mem::take(&mut later.isolated_networks),
            ),
            rest: later,
        }
    }

    /// Returns the later announcement, or `None` if the changes do not fit `earlier`.
    pub fn apply(self, earlier: &PeerAnnouncement) -> Option<PeerAnnouncement> {
        let addresses = earlier.addresses.as_deref().unwrap_or_default();

        Some(PeerAnnouncement {
            instances: from_parts(&earlier.instances, self.instances)?,
            addresses: Some(from_parts(addresses, self.addresses)?),
            isolated_networks: from_parts(&earlier.isolated_networks, self.isolated_networks)?,
            ..self.rest
        })
    }
}

fn to_parts<T: Ord>(earlier: &[T], later: Vec<T>) -> Vec<ListPart<T>> {
    let mut positions: BTreeMap<&T, usize> = earlier.iter().zip(0..).collect();

    let mut parts = Vec::new();
    for entry in later {
        match (positions.remove::<T>(&entry), parts.last_mut()) {
            (Some(position), Some(ListPart::Kept(kept))) if kept.end == position => kept.end += 1,
            (Some(position), _) => parts.push(ListPart::Kept(position..position + 1)),
            (None, _) => parts.push(ListPart::Added(entry)),
        }
    }
    parts
}

fn from_parts<T: Clone>(earlier: &[T], parts: Vec<ListPart<T>>) -> Option<Vec<T>> {
    // Each entry is kept at most once, so a short response cannot ask for much memory.
    let mut unused = earlier.len();

    let mut later = Vec::new();
    for part in parts {
        match part {
            ListPart::Kept(positions) => {
                let kept = earlier.get(positions)?;
                unused = unused.checked_sub(kept.len())?;
                later.extend_from_slice(kept);
            }
            ListPart::Added(entry) => later.push(entry),
        }
    }
    Some(later)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_list_is_rebuilt_exactly_from_every_other() {
        let of_number = |number: u32| number.to_string().into_bytes();
        let lists: Vec<Vec<u8>> = (0..130).map(of_number).chain([Vec::new()]).collect();

        for earlier in &lists {
            for later in &lists {
                assert_eq!(
                    from_parts(earlier, to_parts(earlier, later.clone())).as_ref(),
                    Some(later)
                );
            }
        }
    }

    #[test]
    fn one_change_takes_three_parts_however_long_the_list_is() {
        let earlier: Vec<u32> = (0..1000).collect();
        let mut later = earlier.clone();
        later[400] = 7000;

        assert_eq!(
            to_parts(&earlier, later),
            [
                ListPart::Kept(0..400),
                ListPart::Added(7000),
                ListPart::Kept(401..1000)
            ]
        );
    }

    #[test]
    fn parts_that_do_not_fit_the_earlier_list_are_refused() {
        assert_eq!(from_parts(&[1, 2], vec![ListPart::Kept(1..3)]), None);
        assert_eq!(
            from_parts(&[1, 2], vec![ListPart::Kept(0..2), ListPart::Kept(0..2)]),
            None
        );
    }
}
