//! Who else is on the machine. A packet that any other filter drops is gone, whatever ours says; so they are looked at before instances get addresses
//! that nobody could reach.

use std::collections::BTreeSet;
use std::fs::File;

use super::address::PORTS;
use super::command::is_installed;
use super::filters::{self, ClosedFilter, DOCKERS_ROOM};
use super::{NetworkError, command, forwarding, walls};

/// What it is made with, and the package that has it.
const PROGRAMS: [(&str, &str); 3] = [
    ("nft", "nftables"),
    ("dnsmasq", "dnsmasq-base"),
    ("ip", "iproute2"),
];

/// How instances on this machine reach the network, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// Each has an address of the pool's.
    Pool,
    /// They share the machine's, as was asked for.
    User,
    /// They share the machine's, since something is in the way.
    Hindered {
        /// What.
        reason: String,
        /// What to do about it.
        remedy: String,
    },
}

impl Standing {
    /// Looks at the machine. `is_wanted` says whether instances are to have addresses.
    pub async fn look(is_wanted: bool) -> Self {
        if !is_wanted {
            return Self::User;
        }
        if !rustix::process::geteuid().is_root() {
            return Self::Hindered {
                reason: "the agent does not run as root".to_owned(),
                remedy: "run it as root, or start it with `--network user`".to_owned(),
            };
        }
        let missing: Vec<_> = PROGRAMS
            .iter()
            .filter(|(program, _)| !is_installed(program))
            .collect();
        if !missing.is_empty() {
            let (programs, packages): (Vec<&str>, Vec<&str>) = missing.into_iter().copied().unzip();
            return Self::Hindered {
                reason: format!("{} is not installed", programs.join(" and ")),
                remedy: format!("install it: `sudo apt-get install {}`", packages.join(" ")),
            };
        }
        if let Err(err) = File::options().read(true).write(true).open("/dev/net/tun") {
            return Self::Hindered {
                reason: format!("/dev/net/tun does not open: {err}"),
                remedy: "load the module with `sudo modprobe tun`; a container has to be given the device"
                    .to_owned(),
            };
        }
        if let Err(err) = forwarding::check_writable() {
            return Self::Hindered {
                reason: format!("the settings below /proc/sys/net cannot be changed: {err}"),
                remedy: "a container has to be given a network of its own, and the right to change them"
                    .to_owned(),
            };
        }
        let looked = async {
            walls::try_out().await?;
            filters::closed().await
        };
        match looked.await {
            Ok(closed) => {
                // Where IPv6 alone is kept out, instances do without it.
                let mut closed = closed
                    .iter()
                    .filter(|filter| !filter.has_dockers_room && !filter.is_ipv6());
                closed.next().map_or(Self::Pool, closed_by)
            }
            Err(error) => without_filter(&error),
        }
    }
}

fn without_filter(error: &NetworkError) -> Standing {
    let remedy = match error {
        NetworkError::Refused { said, .. } if said.contains("Operation not permitted") => {
            "a container has to be given a network of its own, and the capability CAP_NET_ADMIN"
        }
        _ => "nftables 0.9.3 or newer with the modules of the distribution's own kernel is needed",
    };
    Standing::Hindered {
        reason: error.to_string(),
        remedy: remedy.to_owned(),
    }
}

fn closed_by(filter: &ClosedFilter) -> Standing {
    let (who, remedy) = if filter.table.ends_with(" firewalld") {
        (
            "firewalld".to_owned(),
            format!(
                "let them pass: `sudo firewall-cmd --permanent --zone=trusted --add-interface={PORTS}+ && sudo firewall-cmd --reload`"
            ),
        )
    } else if filter.is_ufw {
        (
            "ufw".to_owned(),
            format!(
                "let them pass: `sudo ufw allow in on {PORTS}+ && sudo ufw route allow in on {PORTS}+ && sudo ufw route allow out on {PORTS}+`"
            ),
        )
    } else {
        (
            format!("the chain {} of the table {}", filter.chain, filter.table),
            format!("accept there what comes from or goes to the interfaces {PORTS}*"),
        )
    };
    Standing::Hindered {
        reason: format!("{who} drops what they would send"),
        remedy,
    }
}

/// Whether packets of IPv6 that guests send would get anywhere.
pub async fn lets_ipv6_through() -> bool {
    let closed = filters::closed().await;
    closed.is_ok_and(|closed| {
        let mut closed = closed.iter();
        !closed.any(|filter| filter.is_ipv6() && !filter.has_dockers_room)
    })
}

/// Has guests' packets pass where Docker has left room for that. Whether there was something to do.
pub async fn let_through() -> Result<bool, NetworkError> {
    let closed = filters::closed().await?;
    let dockers = closed.iter().filter(|filter| filter.has_dockers_room);
    let programs: BTreeSet<_> = dockers.map(|filter| filter.program).collect();
    for program in &programs {
        change_dockers_room(program, "-I").await?;
    }
    Ok(!programs.is_empty())
}

/// Takes back what lets them pass, once there are none.
pub async fn let_through_no_more() -> Result<(), NetworkError> {
    for program in filters::opened().await? {
        change_dockers_room(program, "-D").await?;
    }
    Ok(())
}

/// Adds the rules for guests' packets, or deletes them: `-I` or `-D`, as iptables has it.
async fn change_dockers_room(program: &'static str, change: &str) -> Result<(), NetworkError> {
    // An iptables without a name of its own kind is the only one.
    let program = match program.split_once('-') {
        Some((only, _)) if !is_installed(program) => only,
        _ => program,
    };
    let ports = format!("{PORTS}+");
    for direction in ["-i", "-o"] {
        let rule = ["-w", "5", change, DOCKERS_ROOM, direction, &ports, "-j", "ACCEPT"];
        command::run(program, &rule, "").await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_drops_guests_packets_is_named_with_the_remedy() {
        let filter = |table: &str, is_ufw| ClosedFilter {
            table: table.to_owned(),
            chain: "in".to_owned(),
            has_dockers_room: false,
            is_ufw,
            program: "iptables-nft",
        };
        for (filter, who, what) in [
            (filter("ip filter", true), "ufw ", "ufw allow in on pond+"),
            (filter("inet firewalld", false), "firewalld ", "firewall-cmd"),
            (
                filter("ip mine", false),
                "the chain in of the table ip mine ",
                "pond*",
            ),
        ] {
            let Standing::Hindered { reason, remedy } = closed_by(&filter) else {
                panic!("{filter:?}");
            };
            assert!(
                reason.starts_with(who) && remedy.contains(what),
                "{reason}: {remedy}"
            );
        }
    }

    #[test]
    fn a_right_that_is_missing_is_not_taken_for_an_old_nftables() {
        for (said, needed) in [
            (
                "cache initialization failed: Operation not permitted",
                "CAP_NET_ADMIN",
            ),
            ("Could not process rule: Operation not supported", "0.9.3"),
        ] {
            let standing = without_filter(&NetworkError::Refused {
                program: "nft",
                said: said.to_owned(),
            });
            assert!(
                matches!(&standing, Standing::Hindered { remedy, .. } if remedy.contains(needed)),
                "{standing:?}"
            );
        }
    }
}
