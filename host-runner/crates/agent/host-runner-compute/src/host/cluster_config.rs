//! This host's copy of the cluster configuration (`pool.json` in the state directory).
//!
//! A host that has not joined a pool forms a single-host pool.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use api::membership::JoiningHost;
use api::{
    ApiError, ClusterConfig, ErrorCode, POOL_MEMBERS_MAX, PoolAutomation, PoolMember, PoolMembership,
    TOKENS_MAX, Timestamp,
};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::HostError;
use super::error::read_text;
use crate::state::tombstones::Tombstones;
use crate::sys::fs::FileError;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE_NAME: &str = "pool.json";
/// The IPv4 routing table. Destinations and masks are hexadecimal, in native byte order.
const ROUTE_TABLE_PATH: &str = "/proc/net/route";
/// Second octets of 10.0.0.0/8 that are widely used by home networks, Docker Swarm, Kubernetes and k3s.
const COMMONLY_USED_OCTETS: [u8; 10] = [0, 1, 2, 10, 42, 43, 88, 96, 100, 244];

/// The configuration file and a cache of its contents, which several components read every second.
#[derive(Debug)]
pub(super) struct ClusterConfigFile {
    state_dir: PathBuf,
    cache: Mutex<Option<(FileStamp, ClusterConfig)>>,
}

/// Detects changes to a file: inode, length, and change time in seconds and nanoseconds.
type FileStamp = (u64, u64, i64, i64);

impl ClusterConfigFile {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            cache: Mutex::default(),
        }
    }

    /// Returns the configuration, creating it if there is none. The cache is validated on every call, because
    /// an administrator may remove or replace the file.
    pub(super) fn load(&self, host_id: Uuid, hostname: &str) -> Result<ClusterConfig, HostError> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let metadata = fs::metadata(config_path(&self.state_dir)).ok();
        let stamp = metadata.map(|metadata| {
            (
                metadata.ino(),
                metadata.len(),
                metadata.ctime(),
                metadata.ctime_nsec(),
            )
        });
        if let Some((_, config)) = cache
            .as_ref()
            .filter(|(cached_stamp, _)| Some(*cached_stamp) == stamp)
        {
            return Ok(config.clone());
        }
        let config = load_or_create(&self.state_dir, host_id, hostname)?;
        *cache = stamp.map(|stamp| (stamp, config.clone()));
        Ok(config)
    }

    /// Persists the configuration and invalidates the cache.
    pub(super) fn save(&self, config: &ClusterConfig) -> Result<(), HostError> {
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        *cache = None;
        write_config(&self.state_dir, config)
    }
}

fn load_or_create(state_dir: &Path, host_id: Uuid, hostname: &str) -> Result<ClusterConfig, HostError> {
    if let Some(config) = state_file(state_dir).load().map_err(host_error)? {
        return Ok(config);
    }
    let config = single_host_pool(host_id, hostname);
    write_config(state_dir, &config)?;
    Ok(config)
}

/// Summarizes the host's membership of the pool, or returns `None` if it is not a member.
pub(super) fn membership(config: &ClusterConfig, host_id: Uuid) -> Option<PoolMembership> {
    let own_entry = config.member(host_id)?;
    Some(PoolMembership {
        id: config.id,
        name: config.name.clone(),
        revision: revision(config)?,
        number: own_entry.number,
        site: own_entry.site.clone(),
        doors: config.enabled_gateways().cloned().collect(),
        upkeep: config.upkeep.as_ref().map(|automation| PoolAutomation {
            field_versions: None,
            ..*automation
        }),
        asleep: config
            .active_members()
            .filter(|member| member.asleep.is_some())
            .map(|member| member.machine)
            .collect(),
        witness_container: config.joined_witness(),
    })
}

/// Returns a short content hash, so that two hosts can tell whether they have the same data.
pub fn revision(value: &impl Serialize) -> Option<String> {
    let digest = Sha256::digest(serde_json::to_vec(value).ok()?);
    Some(hex(digest.get(..8)?))
}

/// Encodes bytes as lowercase hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    digits.concat()
}

/// Merges a received configuration into the current one. The configuration of a different pool replaces it,
/// but only if this host is the sole member of its current pool.
pub(super) fn merge_received(
    current: &ClusterConfig,
    received: &ClusterConfig,
    host_id: Uuid,
) -> Result<ClusterConfig, ApiError> {
    received
        .check()
        .map_err(|problem| ApiError::new(ErrorCode::OutOfRange, problem).with("field", "pool"))?;
    if received.id == current.id {
        return Ok(current.merged(received));
    }
    if received.member(host_id).is_none() {
        let message = "this host is not a member of that pool";
        return Err(ApiError::new(ErrorCode::OutOfRange, message).with("field", "pool.members"));
    }
    if !current.is_alone(host_id) {
        let others = current
            .active_members()
            .filter(|member| member.machine != host_id);
        let names: Vec<&str> = others.map(|member| member.name.as_str()).collect();
        let message = format!(
            "this host is already in pool {} with {}; remove it from that pool first",
            current.name,
            names.join(", ")
        );
        return Err(ApiError::new(ErrorCode::ConflictingSpec, message).with("pool", current.name.as_str()));
    }
    Ok(received.clone())
}

/// Applies the recorded deletions to a changed configuration, and makes room in its full lists.
pub(super) fn settle(
    mut changed: ClusterConfig,
    before: &ClusterConfig,
    tombstones: &Tombstones,
) -> Result<ClusterConfig, HostError> {
    tombstones.settle(&mut changed.tokens, &before.tokens, TOKENS_MAX, |token| token.id)?;
    let host_id = |member: &PoolMember| member.machine;
    tombstones.settle(&mut changed.members, &before.members, POOL_MEMBERS_MAX, host_id)?;
    Ok(changed)
}

fn write_config(state_dir: &Path, config: &ClusterConfig) -> Result<(), HostError> {
    state_file(state_dir).save(config).map_err(host_error)
}

fn state_file(state_dir: &Path) -> StateFile<ClusterConfig> {
    let remedy = "check the file's permissions and the disk that holds it";
    StateFile::declare(
        config_path(state_dir),
        1,
        OnCorruption::Fail { remedy },
        BackupClass::Saved(api::PoolBackupPart::Pool),
    )
    .governing_access()
}

fn host_error(error: FileError) -> HostError {
    if error.err.kind() == io::ErrorKind::InvalidData {
        let expected = "the cluster configuration; remove the file to make this host a single-host pool";
        return HostError::Malformed {
            path: error.path,
            expected,
        };
    }
    error.into()
}

fn config_path(state_dir: &Path) -> PathBuf {
    state_dir.join(FILE_NAME)
}

/// Creates a single-host pool with address ranges that avoid the host's existing routes.
pub(super) fn single_host_pool(host_id: Uuid, hostname: &str) -> ClusterConfig {
    let routes = read_text(Path::new(ROUTE_TABLE_PATH)).unwrap_or_default();
    let empty = ClusterConfig {
        id: Uuid::now_v7(),
        generation: 1,
        name: hostname.to_owned(),
        ipv4: format!("10.{}.0.0/16", free_second_octet(&routes, rand::random())),
        ipv6: format!(
            "fd{:02x}:{:x}:{:x}::/48",
            rand::random::<u8>(),
            rand::random::<u16>(),
            rand::random::<u16>()
        ),
        members: Vec::new(),
        store: None,
        doors: Vec::new(),
        upkeep: None,
        tokens: Vec::new(),
    };
    let joining = JoiningHost {
        machine: host_id,
        name: hostname.to_owned(),
        address: None,
    };
    empty.with_host(&joining, Timestamp(jiff::Timestamp::now()))
}

/// Returns the first `N` from `first` onwards for which 10.N.0.0/16 is neither routed nor commonly used.
/// Falls back to `first`.
fn free_second_octet(routes: &str, first: u8) -> u8 {
    let parse_hex = |text: &str| u32::from_str_radix(text, 16).ok().map(u32::from_be);
    let subnets: Vec<(u32, u32)> = routes
        .lines()
        .filter_map(|line| {
            let mut fields = line.split_ascii_whitespace();
            let (destination, mask) = (parse_hex(fields.nth(1)?)?, parse_hex(fields.nth(5)?)?);
            // Ignore the default route.
            (mask != 0).then_some((destination, mask))
        })
        .collect();
    let is_routed = |second: u8| {
        let network = u32::from_be_bytes([10, second, 0, 0]);
        subnets.iter().any(|(destination, mask)| {
            let common = mask & 0xffff_0000;
            network & common == destination & common
        })
    };
    let candidates = (0..=u8::MAX).map(|step| first.wrapping_add(step));
    let mut free = candidates.filter(|second| !COMMONLY_USED_OCTETS.contains(second) && !is_routed(*second));
    free.next().unwrap_or(first)
}

#[cfg(test)]
mod tests {
    use api::PoolToken;

    use super::*;

    const ROUTE_TABLE: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
        eth0\t00000000\t0102000A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
        tun0\t00004D0A\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n\
        tun0\t00054E0A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n";

    #[test]
    fn cache_is_invalidated_when_file_changes() {
        let (dir, host_id) = (tempfile::tempdir().unwrap(), Uuid::now_v7());
        let file = ClusterConfigFile::new(dir.path());
        let load = || file.load(host_id, "atlas").unwrap();
        let first = load();
        assert_eq!(load(), first);
        let written = single_host_pool(host_id, "atlas");
        file.save(&written).unwrap();
        assert_eq!(load(), written);
        write_config(dir.path(), &first).unwrap();
        assert_eq!(load(), first, "an external change to the file must be noticed");
        fs::remove_file(config_path(dir.path())).unwrap();
        assert_ne!(load().id, first.id);
    }

    #[test]
    fn subnet_choice_avoids_routed_ranges() {
        assert_eq!(free_second_octet(ROUTE_TABLE, 76), 76);
        assert_eq!(
            free_second_octet(ROUTE_TABLE, 77),
            79,
            "10.77.0.0/16 and 10.78.5.0/24 are taken"
        );
        assert_eq!(free_second_octet(ROUTE_TABLE, 0), 3);
        let all = "tun0\t0000000A\t00000000\t0001\t0\t0\t0\t000000FF\t0\t0\t0\n";
        assert_eq!(
            free_second_octet(all, 7),
            7,
            "falls back if every range is routed"
        );
    }

    #[test]
    fn only_a_single_host_pool_can_be_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (host_id, other) = (Uuid::now_v7(), Uuid::now_v7());
        let own = load_or_create(dir.path(), host_id, "atlas").unwrap();
        assert_eq!(own.check(), Ok(()));
        assert_eq!(load_or_create(dir.path(), host_id, "atlas").unwrap(), own);
        assert_eq!(membership(&own, host_id).unwrap().number, 1);

        let joining = |host_id| JoiningHost {
            machine: host_id,
            name: "borea".to_owned(),
            address: None,
        };
        let theirs = single_host_pool(other, "borea");
        assert!(
            merge_received(&own, &theirs, host_id).is_err(),
            "the host is not a member"
        );
        let theirs = theirs.with_host(&joining(host_id), Timestamp(jiff::Timestamp::now()));
        let adopted = merge_received(&own, &theirs, host_id).unwrap();
        assert_eq!(adopted, theirs);
        let former_pool = own.with_host(&joining(host_id), Timestamp(jiff::Timestamp::now()));
        assert_eq!(
            merge_received(&adopted, &former_pool, host_id).unwrap_err().code,
            ErrorCode::ConflictingSpec
        );
    }

    #[test]
    fn corrupt_config_is_reported_and_preserved() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(config_path(dir.path()), "{").unwrap();
        assert!(matches!(
            load_or_create(dir.path(), Uuid::now_v7(), "atlas"),
            Err(HostError::Malformed { .. })
        ));
        assert_eq!(fs::read_to_string(config_path(dir.path())).unwrap(), "{");
    }

    #[test]
    fn full_lists_make_room_and_a_stale_copy_revives_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let (tombstones, host_id) = (Tombstones::open(dir.path()), Uuid::max());
        let own = single_host_pool(host_id, "atlas");
        let with_entries = |ids: std::ops::Range<u128>, is_deleted: bool| {
            let mut config = own.clone();
            for id in ids.map(Uuid::from_u128) {
                config.members.push(PoolMember {
                    machine: id,
                    left: is_deleted,
                    number: 2,
                    ..own.members[0].clone()
                });
                config.tokens.push(PoolToken {
                    id: Uuid::from_u128(id.as_u128() << 32),
                    generation: 1 + u32::from(is_deleted),
                    name: "ci".to_owned(),
                    digest: String::new(),
                    rights: Vec::new(),
                    groups: Vec::new(),
                    created_at: Timestamp::default(),
                    ends_at: None,
                    revoked: is_deleted,
                });
            }
            config
        };
        let merge = |current: &ClusterConfig, received| {
            settle(
                merge_received(current, &received, host_id).unwrap(),
                current,
                &tombstones,
            )
            .unwrap()
        };
        let full = merge(&own, with_entries(1..1_500, true));
        assert_eq!(
            (full.members.len(), full.tokens.len()),
            (POOL_MEMBERS_MAX, TOKENS_MAX)
        );
        assert!(full.members.iter().all(|member| member.machine.as_u128() != 1));

        let stale = with_entries(1..2, false);
        let merged = merge(&full, stale.clone());
        // The deletions are listed again, so the stale host learns of them even with an older agent.
        for config in [stale.merged(&merged), merged] {
            assert!(config.is_alone(host_id) && config.tokens.iter().all(|token| token.revoked));
        }
        let joined = merge(&full, with_entries(2_000..2_001, false));
        assert_eq!(
            (joined.members.len(), joined.active_members().count()),
            (POOL_MEMBERS_MAX, 2)
        );
    }

    #[test]
    fn disabled_gateways_count_towards_the_gateways_of_a_pools_life() {
        let host_id = Uuid::max();
        let own = single_host_pool(host_id, "atlas");
        let is_accepted = |count: u128, port_count: usize| {
            let port = |port| api::IngressPort {
                port,
                leads_to: Uuid::nil(),
                guest: 80,
            };
            let gateway = |number| api::IngressGateway {
                machine: Uuid::from_u128(number),
                generation: 2,
                closed: true,
                number: 2,
                name: "gate".to_owned(),
                key: "k".repeat(44),
                port: 7766,
                hosts: Vec::new(),
                ports: (1..=u16::MAX).take(port_count).map(port).collect(),
                field_versions: None,
            };
            let doors = (0..count).map(gateway).collect();
            merge_received(&own, &ClusterConfig { doors, ..own.clone() }, host_id).is_ok()
        };
        assert!(is_accepted(128, api::INGRESS_PORTS_MAX));
        assert!(!is_accepted(129, 0) && !is_accepted(1, api::INGRESS_PORTS_MAX + 1));
    }
}
