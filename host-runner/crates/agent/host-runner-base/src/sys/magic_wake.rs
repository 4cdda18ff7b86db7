//! Finds and enables the interfaces at which a Wake-on-LAN magic packet wakes this host.
//!
//! Only the driver knows whether an interface listens for one, so the agent claims nothing that `ethtool` has not shown.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::ethtool::{self, WiredInterface};

/// Letters of wake modes. Source: ethtool(8).
const MAGIC_PACKET: char = 'g';
const DISABLED: char = 'd';
const NEEDS_PASSWORD: char = 's';

static REFUSALS: Refusals = Refusals(Mutex::new(BTreeSet::new()));

/// Returns the MAC addresses at which a magic packet wakes the host, once [`enable_wake_on_lan`] has run.
pub async fn wake_on_lan_macs() -> Vec<String> {
    find_usable(&ethtool::wired_interfaces(), &REFUSALS, ethtool::run).await
}

/// Enables Wake-on-LAN, which many interfaces lose at every boot. Returns whether at least one has confirmed it.
pub async fn enable_wake_on_lan() -> bool {
    enable_all(&ethtool::wired_interfaces(), &REFUSALS, ethtool::run).await
}

/// The interfaces that offer the magic packet, but on which the last attempt to enable it failed.
#[derive(Debug, Default)]
struct Refusals(Mutex<BTreeSet<String>>);

impl Refusals {
    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The wake modes of an interface, as letters.
#[derive(Debug)]
struct WakeModes {
    supported: String,
    active: String,
}

impl WakeModes {
    /// A driver without Wake-on-LAN prints neither line, and so does `ethtool` without root's privileges.
    fn parse(settings: &str) -> Self {
        let letters = |label: &str| {
            let line = settings.lines().find_map(|line| line.trim().strip_prefix(label));
            line.unwrap_or_default().trim().to_owned()
        };
        Self {
            supported: letters("Supports Wake-on:"),
            active: letters("Wake-on:"),
        }
    }

    fn is_enabled(&self) -> bool {
        self.active.contains(MAGIC_PACKET) && !self.active.contains(NEEDS_PASSWORD)
    }

    /// Returns the modes to set. Those that the administrator has chosen stay.
    fn with_magic_packet(&self) -> String {
        let mut modes = self.active.replace([DISABLED, NEEDS_PASSWORD, MAGIC_PACKET], "");
        modes.push(MAGIC_PACKET);
        modes
    }
}

/// Returns the wake modes of an interface that a magic packet can reach and that supports it.
async fn read_modes<F>(interface: &WiredInterface, ethtool: impl Fn(Vec<String>) -> F) -> Option<WakeModes>
where
    F: Future<Output = Result<String, String>>,
{
    if interface.is_down || !interface.is_wake_source {
        return None;
    }
    let settings = ethtool(vec![interface.name.clone()]).await.ok()?;
    Some(WakeModes::parse(&settings)).filter(|modes| modes.supported.contains(MAGIC_PACKET))
}

async fn find_usable<F>(
    interfaces: &[WiredInterface],
    refusals: &Refusals,
    ethtool: impl Fn(Vec<String>) -> F + Copy,
) -> Vec<String>
where
    F: Future<Output = Result<String, String>>,
{
    let mut macs = Vec::new();
    for interface in interfaces {
        let modes = read_modes(interface, ethtool).await;
        if modes.is_some_and(|modes| modes.is_enabled() || !refusals.names().contains(&interface.name)) {
            macs.push(interface.mac.clone());
        }
    }
    macs
}

async fn enable_all<F>(
    interfaces: &[WiredInterface],
    refusals: &Refusals,
    ethtool: impl Fn(Vec<String>) -> F + Copy,
) -> bool
where
    F: Future<Output = Result<String, String>>,
{
    let mut is_any_enabled = false;
    for interface in interfaces {
        let Some(modes) = read_modes(interface, ethtool).await else {
            continue;
        };
        let name = &interface.name;

        // Setting the mode also makes the device a wake source again, so it is done even if the mode is active.
        let arguments = vec![
            "-s".to_owned(),
            name.clone(),
            "wol".to_owned(),
            modes.with_magic_packet(),
        ];
        let outcome = ethtool(arguments).await;

        let confirmed = read_modes(interface, ethtool).await;
        if confirmed.as_ref().is_some_and(WakeModes::is_enabled) {
            refusals.names().remove(name);
            is_any_enabled = true;
        } else {
            let reason = outcome
                .err()
                .unwrap_or_else(|| "the driver ignores the setting".to_owned());
            tracing::warn!(interface = name, reason, "cannot enable Wake-on-LAN");
            refusals.names().insert(name.clone());
        }
    }
    is_any_enabled
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use super::*;

    fn interface() -> WiredInterface {
        WiredInterface {
            name: "eno1".to_owned(),
            mac: "52:54:00:12:34:56".to_owned(),
            is_wake_source: true,
            ..WiredInterface::default()
        }
    }

    /// Returns whether Wake-on-LAN is claimed, then confirmed, then still claimed; and the modes that were set.
    async fn try_driver(
        interface: WiredInterface,
        supported: &str,
        active: &str,
        obeys: bool,
    ) -> ([bool; 3], String) {
        let set = RefCell::new(String::new());
        let ethtool = |arguments: Vec<String>| {
            if let [_, _, _, modes] = arguments.as_slice() {
                set.replace(modes.clone());
            }
            let set = set.borrow();
            let active = if obeys && !set.is_empty() {
                set.as_str()
            } else {
                active
            };
            ready(Ok(format!(
                "Settings for eno1:\n\tSupports Wake-on: {supported}\n\tWake-on: {active}\n"
            )))
        };
        let interfaces = [interface];
        let refusals = Refusals::default();

        let before = find_usable(&interfaces, &refusals, ethtool).await;
        let is_confirmed = enable_all(&interfaces, &refusals, ethtool).await;
        let after = find_usable(&interfaces, &refusals, ethtool).await;
        ([!before.is_empty(), is_confirmed, !after.is_empty()], set.take())
    }

    #[tokio::test]
    async fn wake_on_lan_is_claimed_only_on_the_drivers_word() {
        for (supported, active, obeys, claims, set) in [
            ("pumbg", "d", true, [true; 3], "g"),
            ("pumbg", "g", true, [true; 3], "g"),
            ("pumbg", "p", true, [true; 3], "pg"),
            ("gs", "gs", true, [true; 3], "g"),
            ("pumbg", "d", false, [true, false, false], "g"),
            ("pumb", "p", true, [false; 3], ""),
            ("d", "d", true, [false; 3], ""),
        ] {
            let outcome = try_driver(interface(), supported, active, obeys).await;
            assert_eq!(outcome, (claims, set.to_owned()), "{supported} {active} {obeys}");
        }
    }

    #[tokio::test]
    async fn interface_without_a_cable_or_without_ethtool_wakes_nothing() {
        let unplugged = WiredInterface {
            is_down: true,
            ..interface()
        };
        assert_eq!(try_driver(unplugged, "g", "g", true).await.0, [false; 3]);

        let missing = |_: Vec<String>| ready(Err("not installed".to_owned()));
        assert!(
            find_usable(&[interface()], &Refusals::default(), missing)
                .await
                .is_empty()
        );
    }
}
