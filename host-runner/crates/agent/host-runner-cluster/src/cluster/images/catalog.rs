//! What the pool's hosts of one architecture have of each image, and what one host should do about it. Pure.
//!
//! A version gives way only to one that a user has added in its place. Versions that merely differ, as on hosts that
//! had their own images before they shared them, all stay.

use std::collections::{BTreeMap, BTreeSet};

use api::{Architecture, Image, PeerImage, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::images::tiny;

/// Hosts that keep an image which cannot be downloaded again.
const COPIES: usize = 2;
/// A client deletes an image from one host after another. A copy made in between would bring it back.
const DELETION_GRACE_MS: u64 = 60_000;
const REPLACED_MAX: usize = 100;
/// Leaves room for a hyphen and 8 digits in a name of 63 characters.
const ALIAS_STEM_CHARS_MAX: usize = 54;

/// What one host tells the others. Only that host writes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostImages {
    pub architecture: Architecture,
    pub images: Vec<PeerImage>,
    /// Whether it stores copies for the pool.
    pub takes_copies: bool,
    /// The images that a user has deleted from it, and when. It takes no unasked copy of them.
    pub deleted: BTreeMap<String, Timestamp>,
    /// The digests that it has recently failed to copy.
    pub failed: BTreeSet<String>,
}

/// What users have decided about a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NameRecord {
    /// The digest that was added last, or `None` after a deletion.
    pub current: Option<String>,
    /// The digests that were replaced or deleted, oldest first.
    pub replaced: Vec<String>,
    /// The hosts of the pool at the time. Nobody has decided about the images of the others.
    pub hosts: BTreeSet<Uuid>,
}

/// Something that a host does unasked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Chore {
    /// Remove its copy of an image that was deleted from the pool.
    Remove(Image),
    /// List its version under a second name too, because other hosts use the first for another.
    Alias(Image),
    /// Copy a version, as the second copy or in place of a replaced one.
    Copy(Image),
}

#[derive(Debug, Default)]
pub struct ImageCatalog {
    pub hosts: BTreeMap<Uuid, HostImages>,
    pub names: BTreeMap<String, NameRecord>,
    /// The hosts that are up, including this one.
    pub reachable: BTreeSet<Uuid>,
}

/// Returns the name under which a version is listed when its own stands for another.
pub fn alias_of(image: &Image) -> String {
    let Image { name, digest, .. } = image;
    if !api::is_container_image(name) {
        return format!("{name:.ALIAS_STEM_CHARS_MAX$}-{digest:.8}");
    }

    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    format!("{name}{}{digest:.8}", if has_tag { '-' } else { ':' })
}

impl ImageCatalog {
    pub fn copies(&self) -> impl Iterator<Item = (Uuid, &PeerImage)> {
        (self.hosts.iter()).flat_map(|(host, record)| record.images.iter().map(|image| (*host, image)))
    }

    /// Returns the copies of an image. A host's images are sorted by name.
    pub fn copies_of<'a>(&'a self, name: &str) -> impl Iterator<Item = (Uuid, &'a PeerImage)> {
        self.hosts.iter().filter_map(move |(host, record)| {
            let position = record
                .images
                .binary_search_by(|copy| copy.image.name.as_str().cmp(name));
            Some((*host, record.images.get(position.ok()?)?))
        })
    }

    /// Returns the copies of an image that have been neither replaced nor deleted.
    pub fn live_copies<'a>(&'a self, name: &str) -> impl Iterator<Item = (Uuid, &'a Image)> {
        self.copies_of(name)
            .map(|(host, copy)| (host, &copy.image))
            .filter(move |(_, image)| !self.is_replaced(name, &image.digest))
    }

    /// Returns the version that each host with a copy would give a new instance.
    pub fn versions_in_use<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Image> {
        self.copies_of(name)
            .filter(move |(host, copy)| self.reachable.contains(host) || !self.is_deleted(&copy.image))
            .map(move |(host, copy)| {
                &self
                    .offer(host, name, Some(&copy.image.digest))
                    .unwrap_or(copy)
                    .image
            })
    }

    /// Returns whether another host has a user's image of this name, other than the version `digest`.
    pub fn has_rival(&self, host: Uuid, name: &str, digest: &str) -> bool {
        self.live_copies(name).any(|(other, image)| {
            other != host && image.digest != digest && !tiny::is_build(name, image.has_kernel, &image.summary)
        })
    }

    pub fn holders(&self, image: &Image) -> impl Iterator<Item = Uuid> {
        let copies = self.copies_of(&image.name);
        copies
            .filter(|(_, copy)| copy.image.digest == image.digest)
            .map(|(host, _)| host)
    }

    pub fn has_name(&self, name: &str) -> bool {
        self.copies_of(name).next().is_some()
    }

    pub fn is_replaced(&self, name: &str, digest: &str) -> bool {
        let Some(record) = self.names.get(name) else {
            return false;
        };

        // A host that has joined since may have brought the same file, or the record itself.
        let mut holders = self
            .copies_of(name)
            .filter(|(_, copy)| copy.image.digest == digest);
        record.replaced.iter().any(|replaced| replaced == digest)
            && holders.all(|(host, _)| record.hosts.contains(&host))
    }

    fn is_deleted(&self, image: &Image) -> bool {
        self.is_replaced(&image.name, &image.digest) && self.added_digest(&image.name).is_none()
    }

    fn added_digest(&self, name: &str) -> Option<&str> {
        self.names.get(name)?.current.as_deref()
    }

    /// Returns the version that a name stands for: the one that a user added last, or else the newest. A replaced one
    /// serves only if its successor has been lost.
    pub fn current(&self, name: &str) -> Option<&PeerImage> {
        // A copy is younger than its original, and must not make its version the newest.
        let mut originals = BTreeMap::<&str, &PeerImage>::new();
        for (_, copy) in self
            .copies_of(name)
            .filter(|(_, copy)| !self.is_deleted(&copy.image))
        {
            let original = originals.entry(&copy.image.digest).or_insert(copy);
            if copy.image.created_at < original.image.created_at {
                *original = copy;
            }
        }

        originals.into_values().max_by_key(|PeerImage { image, .. }| {
            let is_added = self.added_digest(name) == Some(&image.digest);
            (is_added, !self.is_replaced(name, &image.digest), image.created_at)
        })
    }

    /// Like [`current`](Self::current), but only if a host that is up has it.
    pub fn available(&self, name: &str) -> Option<&PeerImage> {
        let current = self.current(name)?;
        self.holders(&current.image)
            .any(|host| self.reachable.contains(&host))
            .then_some(current)
    }

    /// Returns the version that `host` should copy before it uses an image, of which it has the version `local`.
    pub fn offer(&self, host: Uuid, name: &str, local: Option<&str>) -> Option<&PeerImage> {
        let current = self.current(name)?;
        let is_better = local.is_none_or(|local| {
            self.is_replaced(name, local) && self.added_digest(name) == Some(&current.image.digest)
        });

        let has_source =
            (self.holders(&current.image)).any(|other| other != host && self.reachable.contains(&other));
        (is_better && has_source).then_some(current)
    }

    pub fn names(&self) -> BTreeSet<&str> {
        self.copies().map(|(_, copy)| copy.image.name.as_str()).collect()
    }

    /// Returns the record that makes a name stand for `digest`, or for nothing, in place of all known versions.
    pub fn decide(&self, name: &str, digest: Option<&str>) -> NameRecord {
        let NameRecord {
            current,
            mut replaced,
            ..
        } = self.names.get(name).cloned().unwrap_or_default();

        let held = self.copies_of(name).map(|(_, copy)| copy.image.digest.clone());
        for known in current.into_iter().chain(held) {
            replaced.retain(|earlier| *earlier != known);
            replaced.push(known);
        }
        replaced.retain(|known| Some(known.as_str()) != digest);
        replaced.drain(..replaced.len().saturating_sub(REPLACED_MAX));

        NameRecord {
            current: digest.map(str::to_owned),
            replaced,
            hosts: self.hosts.keys().copied().collect(),
        }
    }

    /// Returns the records without the versions that `host` has brought into the pool since they were written. Or
    /// else these would count as replaced again once it has left.
    pub fn pardons(&self, host: Uuid) -> Vec<(&str, NameRecord)> {
        let own = self
            .hosts
            .get(&host)
            .into_iter()
            .flat_map(|record| &record.images);
        let pardon = |PeerImage { image, .. }: &PeerImage| {
            let (name, record) = self.names.get_key_value(&image.name)?;
            if record.hosts.contains(&host) || !record.replaced.contains(&image.digest) {
                return None;
            }

            let mut record = record.clone();
            record.replaced.retain(|digest| *digest != image.digest);
            Some((name.as_str(), record))
        };
        own.filter_map(pardon).collect()
    }

    /// Returns what `host` should do. The copies on `lost` hosts do not count.
    pub fn chores(
        &self,
        host: Uuid,
        lost: &BTreeSet<Uuid>,
        now: Timestamp,
        is_reproducible: impl Fn(&Image) -> bool,
    ) -> Vec<Chore> {
        let Some(own) = self.hosts.get(&host) else {
            return Vec::new();
        };

        let mut chores = Vec::new();
        for PeerImage { image, .. } in &own.images {
            if self.is_deleted(image) {
                chores.push(Chore::Remove(image.clone()));
            } else if let Some(successor) = self.offer(host, &image.name, Some(&image.digest)) {
                chores.push(Chore::Copy(successor.image.clone()));
            } else if self.needs_alias(image) && !is_reproducible(image) {
                chores.push(Chore::Alias(image.clone()));
            }
        }

        for name in self.names() {
            if let Some(PeerImage { image, .. }) = self.offer(host, name, None)
                && self.choose_keeper(image, lost, now) == Some(host)
                && !is_reproducible(image)
            {
                chores.push(Chore::Copy(image.clone()));
            }
        }

        chores.retain(|chore| !matches!(chore, Chore::Copy(image) if own.failed.contains(&image.digest)));
        chores
    }

    fn needs_alias(&self, image: &Image) -> bool {
        let is_outvoted = self
            .current(&image.name)
            .is_some_and(|current| current.image.digest != image.digest);
        if !(is_outvoted || self.is_crowded_out(image)) || self.is_replaced(&image.name, &image.digest) {
            return false;
        }

        // An alias that a user has deleted stays deleted.
        let alias = alias_of(image);
        let was_deleted = self.hosts.values().any(|host| host.deleted.contains_key(&alias));
        !self.has_name(&alias) && !self.names.contains_key(&alias) && !was_deleted
    }

    /// Returns whether a version lacks its second copy because all other hosts use the name for their own.
    fn is_crowded_out(&self, image: &Image) -> bool {
        let versions: BTreeMap<Uuid, &str> = self
            .copies_of(&image.name)
            .map(|(host, copy)| (host, copy.image.digest.as_str()))
            .filter(|(_, digest)| !self.is_replaced(&image.name, digest))
            .collect();

        let mut keepers = self.hosts.iter().filter(|(_, record)| record.takes_copies);
        self.holders(image).count() < COPIES
            && versions.values().any(|digest| *digest != image.digest)
            && keepers.all(|(host, _)| versions.contains_key(host))
    }

    /// Returns the images that only `host` has, although another host could keep a copy.
    pub fn single_copies(&self, host: Uuid, lost: &BTreeSet<Uuid>) -> impl Iterator<Item = &Image> {
        let is_other = move |other: &Uuid| *other != host && !lost.contains(other);
        let is_single = move |image: &&Image| {
            let aliases = self
                .copies_of(&alias_of(image))
                .map(|(other, _)| other)
                .collect::<Vec<_>>();
            let has_copy = self.holders(image).chain(aliases).any(|other| is_other(&other));

            let mut others = self.hosts.iter().filter(|(other, _)| is_other(other));
            let has_keeper =
                others.any(|(_, record)| record.takes_copies && !record.deleted.contains_key(&image.name));
            has_keeper && !has_copy && !self.is_replaced(&image.name, &image.digest)
        };

        let own = self
            .hosts
            .get(&host)
            .into_iter()
            .flat_map(|record| &record.images);
        own.map(|copy| &copy.image).filter(is_single)
    }

    /// Returns the host that makes the next copy of a version, if it has too few. All hosts arrive at the same one.
    fn choose_keeper(&self, image: &Image, lost: &BTreeSet<Uuid>, now: Timestamp) -> Option<Uuid> {
        let mut deletions = self
            .hosts
            .values()
            .filter_map(|host| host.deleted.get(&image.name));
        let is_being_deleted = deletions.any(|at| now.unix_ms().abs_diff(at.unix_ms()) < DELETION_GRACE_MS);

        // A host with a replaced version is about to copy this one anyway.
        let counts = |(host, copy): &(Uuid, &PeerImage)| {
            let is_updating = self.is_replaced(&image.name, &copy.image.digest)
                && self.reachable.contains(host)
                && self
                    .hosts
                    .get(host)
                    .is_some_and(|record| !record.failed.contains(&image.digest));
            is_updating || (copy.image.digest == image.digest && !lost.contains(host))
        };
        if is_being_deleted || self.copies_of(&image.name).filter(counts).count() >= COPIES {
            return None;
        }

        let taken: BTreeSet<Uuid> = self.copies_of(&image.name).map(|(host, _)| host).collect();
        let candidates = self.hosts.iter().filter(|(host, record)| {
            let declines = record.deleted.contains_key(&image.name) || record.failed.contains(&image.digest);
            record.takes_copies && !declines && self.reachable.contains(host) && !taken.contains(host)
        });

        // Rendezvous hashing spreads the copies over the hosts.
        let rank = |host: &Uuid| {
            Sha256::new_with_prefix(host)
                .chain_update(&image.digest)
                .finalize()
        };
        candidates.map(|(host, _)| *host).max_by_key(rank)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn host(number: u128) -> Uuid {
        Uuid::from_u128(number)
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix_ms(seconds * 1000).unwrap()
    }

    fn image(name: &str, digest: &str, created_s: i64) -> Image {
        let image = json!({
            "name": name, "title": name, "summary": "", "digest": digest, "size_mib": 8, "memory_min_mib": 64,
            "disk_min_mib": 8, "has_kernel": false, "state": "ready", "problem": null, "created_at": at(created_s),
        });
        serde_json::from_value(image).unwrap()
    }

    /// Four hosts, of which the first ones have these versions of `golden`, each newer than the one before.
    fn pool(digests: &[&str]) -> ImageCatalog {
        let mut catalog = ImageCatalog::default();
        for number in 0..4 {
            let record = HostImages {
                takes_copies: true,
                ..HostImages::default()
            };
            catalog.hosts.insert(host(number), record);
            catalog.reachable.insert(host(number));
        }

        for (number, digest) in (0_u8..).zip(digests) {
            store(
                &mut catalog,
                host(number.into()),
                image("golden", digest, number.into()),
            );
        }
        catalog
    }

    fn store(catalog: &mut ImageCatalog, host: Uuid, image: Image) {
        let images = &mut catalog.hosts.get_mut(&host).unwrap().images;
        images.retain(|copy| copy.image.name != image.name);
        images.push(PeerImage {
            image,
            copy_mib: api::Mib(1),
        });
        images.sort_by(|left, right| left.image.name.cmp(&right.image.name));
    }

    /// Lets the hosts that are up do their chores until none is left, and returns each version's number of copies.
    fn settle(catalog: &mut ImageCatalog, lost: &[u128]) -> Vec<(String, usize)> {
        let lost = lost.iter().copied().map(host).collect();
        for _ in 0..10 {
            let chores: Vec<_> = (catalog.reachable.iter())
                .flat_map(|host| {
                    catalog
                        .chores(*host, &lost, at(1000), |_| false)
                        .into_iter()
                        .map(|chore| (*host, chore))
                })
                .collect();

            if chores.is_empty() {
                let mut counts = BTreeMap::new();
                for (_, PeerImage { image, .. }) in catalog.copies() {
                    *counts
                        .entry(format!("{} {}", image.name, image.digest))
                        .or_default() += 1;
                }
                return counts.into_iter().collect();
            }

            for (host, chore) in chores {
                match chore {
                    Chore::Copy(copy) => store(catalog, host, image(&copy.name, &copy.digest, 999)),
                    Chore::Alias(own) => store(catalog, host, image(&alias_of(&own), "alias", 999)),
                    Chore::Remove(_) => catalog.hosts.get_mut(&host).unwrap().images.clear(),
                }
            }
        }
        panic!("the hosts never finish");
    }

    fn counts(expected: &[(&str, usize)]) -> Vec<(String, usize)> {
        expected
            .iter()
            .map(|(name, count)| ((*name).to_owned(), *count))
            .collect()
    }

    fn record(catalog: &mut ImageCatalog, digest: Option<&str>) {
        let record = catalog.decide("golden", digest);
        catalog.names.insert("golden".to_owned(), record);
    }

    #[test]
    fn only_an_image_that_cannot_be_downloaded_gets_a_second_copy() {
        let mut catalog = pool(&["a"]);
        let chores_if_reproducible =
            (0..4).flat_map(|number| catalog.chores(host(number), &BTreeSet::new(), at(0), |_| true));
        assert_eq!(chores_if_reproducible.count(), 0);

        assert_eq!(settle(&mut catalog, &[]), counts(&[("golden a", 2)]));
    }

    #[test]
    fn copy_on_a_lost_host_is_made_again_but_not_that_on_a_rebooting_one() {
        let mut catalog = pool(&["a", "a"]);
        catalog.reachable.remove(&host(0));

        assert_eq!(settle(&mut catalog, &[]), counts(&[("golden a", 2)]));
        assert_eq!(settle(&mut catalog, &[0]), counts(&[("golden a", 3)]));
    }

    #[test]
    fn different_images_of_one_name_both_survive() {
        let mut catalog = pool(&["a", "b"]);

        let expected = counts(&[("golden a", 1), ("golden b", 2), ("golden-a alias", 2)]);
        assert_eq!(settle(&mut catalog, &[]), expected);
        assert_eq!(catalog.offer(host(0), "golden", Some("a")), None);
    }

    #[test]
    fn added_version_replaces_the_known_ones_even_if_its_clock_is_behind() {
        let mut catalog = pool(&["a", "a"]);
        record(&mut catalog, Some("b"));
        store(&mut catalog, host(2), image("golden", "b", -5));

        assert_eq!(settle(&mut catalog, &[]), counts(&[("golden b", 3)]));
    }

    #[test]
    fn replaced_version_stays_in_use_if_its_successor_is_lost() {
        let mut catalog = pool(&["a", "a"]);
        record(&mut catalog, Some("b"));

        assert_eq!(settle(&mut catalog, &[]), counts(&[("golden a", 2)]));
        assert_eq!(catalog.offer(host(3), "golden", None).unwrap().image.digest, "a");
    }

    #[test]
    fn deletion_reaches_a_host_that_was_down_and_spares_a_version_that_was_unknown() {
        let mut catalog = pool(&["a", "a"]);
        catalog.reachable.remove(&host(1));
        record(&mut catalog, None);
        assert_eq!(settle(&mut catalog, &[]), counts(&[("golden a", 1)]));

        catalog.reachable.insert(host(1));
        store(&mut catalog, host(3), image("golden", "c", 0));
        assert_eq!(settle(&mut catalog, &[]), counts(&[("golden c", 2)]));
    }

    #[test]
    fn image_that_is_being_deleted_host_by_host_is_not_copied() {
        let mut catalog = pool(&["a"]);
        let mut delete_at = |seconds| {
            let deleted = &mut catalog.hosts.get_mut(&host(1)).unwrap().deleted;
            deleted.insert("golden".to_owned(), at(seconds));
            settle(&mut catalog, &[])
        };

        assert_eq!(delete_at(990), counts(&[("golden a", 1)]));
        assert_eq!(delete_at(900), counts(&[("golden a", 2)]));
        assert_eq!(catalog.hosts[&host(1)].images, []);
    }

    #[test]
    fn replaced_version_is_in_use_only_while_its_successor_is_out_of_reach() {
        let mut catalog = pool(&["a"]);
        assert!(catalog.has_rival(host(1), "golden", "b"));
        record(&mut catalog, Some("b"));
        store(&mut catalog, host(1), image("golden", "b", 5));
        assert!(!catalog.has_rival(host(1), "golden", "b"));

        let in_use = |catalog: &ImageCatalog| -> String {
            let versions = catalog.versions_in_use("golden");
            versions.map(|image| image.digest.as_str()).collect()
        };
        assert_eq!(in_use(&catalog), "bb");
        catalog.reachable.remove(&host(1));
        assert_eq!(in_use(&catalog), "ab");
    }

    #[test]
    fn alias_is_a_valid_name() {
        let digest = "0123456789".repeat(6);
        for name in [
            "golden",
            &"x".repeat(63),
            "localhost/shop:1",
            "localhost:5000/shop",
        ] {
            let alias = alias_of(&image(name, &digest, 0));
            crate::images::check_name(&alias).unwrap();
            assert!(
                alias.ends_with("01234567") && alias.starts_with(name.get(..6).unwrap()),
                "{alias}"
            );
        }
    }

    #[test]
    fn decision_spares_the_same_file_on_a_host_that_joins_later() {
        for successor in [None, Some("b")] {
            let mut catalog = pool(&["a"]);
            let newcomer = catalog.hosts.remove(&host(3)).unwrap();
            let decision = catalog.decide("golden", successor);
            catalog.names.insert("golden".to_owned(), decision);
            assert!(catalog.is_replaced("golden", "a"));

            catalog.hosts.insert(host(3), newcomer);
            store(&mut catalog, host(3), image("golden", "a", 9));
            assert!(!catalog.is_replaced("golden", "a"));
            assert_eq!(catalog.chores(host(3), &BTreeSet::new(), at(0), |_| false), []);

            let [(_, record)] = <[_; 1]>::try_from(catalog.pardons(host(3))).unwrap();
            catalog.names.insert("golden".to_owned(), record);
            catalog.hosts.remove(&host(3));
            assert!(!catalog.is_replaced("golden", "a"));
        }
    }

    #[test]
    fn version_gets_an_alias_if_no_host_is_free_to_take_its_name() {
        let catalog = pool(&["a", "a", "a", "b"]);

        let chores = catalog.chores(host(3), &BTreeSet::new(), at(0), |_| false);
        assert_eq!(chores, [Chore::Alias(image("golden", "b", 3))]);
    }

    #[test]
    fn copy_is_single_until_another_host_has_one_or_all_have_deleted_theirs() {
        let count = |catalog: &ImageCatalog, lost: &[Uuid]| {
            let lost = lost.iter().copied().collect();
            catalog.single_copies(host(0), &lost).count()
        };
        assert_eq!(count(&pool(&["a"]), &[]), 1);
        assert_eq!(count(&pool(&["a", "a"]), &[]), 0);
        assert_eq!(count(&pool(&["a", "a"]), &[host(1)]), 1);

        let mut catalog = pool(&["a"]);
        for record in catalog.hosts.values_mut() {
            record.deleted.insert("golden".to_owned(), at(0));
        }
        assert_eq!(count(&catalog, &[]), 0);
    }
}
