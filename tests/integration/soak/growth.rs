//! Samples what a pool uses, and finds what keeps growing.

use std::fs;
use std::path::Path;
use std::time::Instant;

use crate::agent_host::AgentHost;

/// Each figure's name, and by how much its sum over the hosts may rise without counting as growth.
const FIGURES: [(&str, u64); 8] = [
    ("memory_kib", 16 * 1024),
    ("descriptors", 9),
    ("threads", 9),
    ("files", 15),
    ("layers", 6),
    ("nftables_lines", 6),
    ("etcd_kib", 1024),
    ("request_us", 30_000),
];

pub type Sample = [u64; FIGURES.len()];

pub async fn take_sample(hosts: &[AgentHost]) -> Sample {
    let mut total = Sample::default();
    for host in hosts {
        let process = Path::new("/proc").join(host.agent.pid().to_string());
        let status = fs::read_to_string(process.join("status")).expect("agent is running");
        let field = |name: &str| {
            let value = status
                .lines()
                .find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
            value
                .and_then(|value| value.parse().ok())
                .expect("status has the field")
        };
        let state_dir = host.agent.state_dir().to_string_lossy();
        // `find` fails if a file disappears meanwhile. restic's cache takes years to create its fixed set of folders.
        let list =
            r#"find "$0" /run/host-runner -mindepth 1 ! '(' -type d -path '*/backups-cache/*/??' ')'; true"#;
        let files = host.exec("sh", &["-c", list, &state_dir]);
        let etcd = fs::metadata(host.agent.state_dir().join("store/1/data/member/snap/db"));
        let mut latencies = Vec::new();
        for _ in 0..9 {
            let started_at = Instant::now();
            host.client.snapshot(&host.context).await.expect("agent responds");
            latencies.push(u64::try_from(started_at.elapsed().as_micros()).expect("latency fits"));
        }
        let sample: Sample = [
            field("RssAnon:"),
            fs::read_dir(process.join("fd"))
                .expect("descriptors are listed")
                .count() as u64,
            field("Threads:"),
            files.lines().count() as u64,
            files.lines().filter(|file| file.contains(".qcow2")).count() as u64,
            host.exec("nft", &["list", "ruleset"]).lines().count() as u64,
            etcd.expect("etcd has a database").len() / 1024,
            latencies.into_iter().min().unwrap_or_default(),
        ];
        assert!(
            sample[..4].iter().chain(&sample[5..]).all(|value| *value > 0),
            "{}",
            describe(&sample)
        );
        for (total, value) in total.iter_mut().zip(sample) {
            *total += value;
        }
    }
    total
}

pub fn describe(sample: &Sample) -> String {
    let figures = FIGURES
        .iter()
        .zip(sample)
        .map(|((name, _), value)| format!("{name} {value}"));
    figures.collect::<Vec<_>>().join(", ")
}

/// Returns the figures whose median in the last sixth of the samples exceeds that in the fourth sixth. The first
/// half is ignored, because histories fill up to their limits in it.
pub fn find_growth(samples: &[Sample]) -> Vec<String> {
    let median = |sixth: usize, figure: usize| {
        let window = &samples[samples.len() * (sixth - 1) / 6..samples.len() * sixth / 6];
        let mut values: Vec<u64> = window.iter().map(|sample| sample[figure]).collect();
        values.sort_unstable();
        values[values.len() / 2]
    };
    let grown = FIGURES.iter().enumerate().filter_map(|(figure, (name, slack))| {
        let (earlier, later) = (median(4, figure), median(6, figure));
        (later > earlier + slack).then(|| format!("{name} grew from {earlier} to {later}"))
    });
    grown.collect()
}

#[test]
fn leak_is_growth_but_a_plateau_or_a_spike_is_not() {
    let year = |descriptors: fn(u64) -> u64| {
        let weeks = (0..52).map(|week| [1, descriptors(week), 1, 1, 1, 1, 1, 1]);
        find_growth(&weeks.collect::<Vec<_>>())
    };
    assert_eq!(year(|week| 100 + week), ["descriptors grew from 130 to 147"]);
    assert_eq!(year(|week| 10 * week.min(26)), [""; 0]);
    assert_eq!(year(|week| if week % 4 == 3 { 900 } else { 100 }), [""; 0]);
}
