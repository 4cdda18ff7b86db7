//! Prepares the host's wired interfaces: installs `ethtool` for them, and turns off the offloads that make some hang.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::sys::ethtool::{self, WiredInterface};
use crate::sys::periodic::Periodic;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Without a network, each attempt to install takes minutes to fail.
const RETRY_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The driver of Intel's onboard interfaces, such as the I219. Under load, their transmit unit hangs while it segments
/// packets. The driver changes these offloads without resetting the link.
const HANGING_DRIVER: &str = "e1000e";

/// Prepares each interface once, also one that appears later, until `cancel` fires.
pub async fn set_up_interfaces(keeps_offloads: bool, cancel: CancellationToken) {
    let mut passes = Periodic::fixed_delay(CHECK_INTERVAL, &cancel);
    let mut prepared = BTreeSet::new();
    let mut last_failure: Option<Instant> = None;

    while passes.next_pass().await {
        if last_failure.is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            continue;
        }

        for interface in ethtool::wired_interfaces() {
            if prepared.contains(&interface.index) {
                continue;
            }
            match cancel
                .run_until_cancelled(prepare(&interface, keeps_offloads))
                .await
            {
                None => return,
                Some(Ok(())) => {
                    prepared.insert(interface.index);
                }
                Some(Err(reason)) => {
                    tracing::warn!(
                        interface = interface.name,
                        reason,
                        "cannot set up a network interface"
                    );
                    last_failure = Some(Instant::now());
                }
            }
        }
    }
}

async fn prepare(interface: &WiredInterface, keeps_offloads: bool) -> Result<(), String> {
    let workaround = workaround_for(interface, keeps_offloads);

    // Wake-on-LAN needs the program too.
    if workaround.is_some() || interface.is_wake_source {
        ethtool::ensure_installed().await?;
    }

    if let Some(arguments) = workaround {
        ethtool::run(arguments).await?;
        tracing::info!(interface = interface.name, "turned off segmentation offload");
    }
    Ok(())
}

/// Returns the arguments of `ethtool` that keep an interface from hanging.
fn workaround_for(interface: &WiredInterface, keeps_offloads: bool) -> Option<Vec<String>> {
    let arguments = ["-K", interface.name.as_str(), "tso", "off", "gso", "off"];
    (interface.driver == HANGING_DRIVER && !keeps_offloads).then(|| arguments.map(str::to_owned).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_e1000e_loses_its_offloads_and_only_by_default() {
        let command = |driver: &str, keeps_offloads| {
            let interface = WiredInterface {
                name: "eno1".to_owned(),
                driver: driver.to_owned(),
                ..WiredInterface::default()
            };
            workaround_for(&interface, keeps_offloads).map(|arguments| arguments.join(" "))
        };

        assert_eq!(command("e1000e", false).unwrap(), "-K eno1 tso off gso off");
        assert_eq!(command("e1000e", true), None);
        assert_eq!(command("igb", false), None);
    }
}
