//! Predicts the commonest reasons why the guest's Compose rejects a file, or ignores part of it.
//!
//! The keys are those of Debian 13's Compose 2.26.1, which is built with a newer loader than it acts on.

use super::files::Mount;
use crate::problem::{ComposeProblemKind as Kind, Problems};
use crate::variables::UNKNOWN;
use crate::yaml::Node;

const TOP_KEYS: &str = "configs include name networks secrets services version volumes";
const SERVICE_KEYS: &str = "annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name \
    cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset credential_spec depends_on deploy \
    develop device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint env_file environment expose extends \
    external_links extra_hosts gpus group_add healthcheck hostname image init ipc isolation label_file labels links logging \
    mac_address mem_limit mem_reservation mem_swappiness memswap_limit network_mode networks oom_kill_disable oom_score_adj pid \
    pids_limit platform ports privileged profiles pull_policy read_only restart runtime scale secrets security_opt shm_size \
    stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits user userns_mode uts volumes volumes_from \
    working_dir";
const HEALTH_CHECK_KEYS: &str = "disable interval retries start_interval start_period test timeout";
const IGNORED_SERVICE_KEYS: [&str; 2] = ["post_start", "pre_stop"];
const PULL_POLICIES: [&str; 6] = ["", "always", "build", "if_not_present", "missing", "never"];

pub(super) fn check(root: &Node, problems: &mut Problems) {
    check_keys(root, TOP_KEYS, problems);

    for (_, service) in root.members("services") {
        check_keys(service, SERVICE_KEYS, problems);
        if let Some(health_check) = service.get("healthcheck") {
            check_keys(health_check, HEALTH_CHECK_KEYS, problems);
        }

        let policy = service.get("pull_policy");
        if let Some(policy) = policy.filter(|policy| !PULL_POLICIES.contains(&policy.text.as_str())) {
            problems.report(policy, Kind::UnknownKey, &format!("pull_policy: {}", policy.text));
        }

        check_references(root, service, problems);
    }
}

fn check_keys(mapping: &Node, known: &str, problems: &mut Problems) {
    for (key, node) in mapping.children() {
        if IGNORED_SERVICE_KEYS.contains(&key.as_str()) {
            problems.report(node, Kind::IgnoredKey, key);
        } else if !key.starts_with("x-") && known.split_whitespace().all(|known| known != key) {
            problems.report(node, Kind::UnknownKey, key);
        }
    }
}

fn check_references(root: &Node, service: &Node, problems: &mut Problems) {
    let mut check = |section: &str, name: &str, at: &Node| {
        if root.find(&[section, name]).is_none() && !name.contains(UNKNOWN) {
            problems.report(at, Kind::Undeclared, name);
        }
    };

    for (name, dependency) in service.members("depends_on") {
        if dependency.text_of("required") != "false" {
            check("services", name, dependency);
        }
    }
    for (name, network) in service.members("networks").filter(|(name, _)| *name != "default") {
        check("networks", name, network);
    }
    for entry in service.list("volumes") {
        if let (Mount::Volume(name), _) = Mount::parse(entry) {
            check("volumes", name, entry);
        }
    }
    for section in ["configs", "secrets"] {
        for entry in service.list(section) {
            check(section, &entry.get("source").unwrap_or(entry).text, entry);
        }
    }
}
