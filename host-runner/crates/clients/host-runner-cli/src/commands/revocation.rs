//! Names the hosts on which revoked access may not be gone yet.

use std::collections::BTreeMap;

use api::{UnconfirmedCause, UnconfirmedHost};

use super::client::AgentClient;
use super::print_notice;

impl AgentClient {
    /// Follows a command that may have revoked access.
    pub(super) async fn warn_of_unconfirmed_hosts(&self) {
        print_warnings(self.unconfirmed_hosts().await);
    }

    /// Follows a list of who has access. It leaves out the hosts that can never confirm, whether or not anything was revoked.
    pub(super) async fn warn_of_pending_revocations(&self) {
        let mut hosts = self.unconfirmed_hosts().await;
        hosts.retain(|host| host.cause != UnconfirmedCause::NotOnClusterNetwork);
        print_warnings(hosts);
    }

    async fn unconfirmed_hosts(&self) -> Vec<UnconfirmedHost> {
        // The command has succeeded, and an older agent cannot tell.
        let hosts = self.client.unconfirmed_hosts(&self.context).await;
        hosts.unwrap_or_default()
    }
}

fn print_warnings(hosts: Vec<UnconfirmedHost>) {
    let mut by_cause: BTreeMap<UnconfirmedCause, Vec<String>> = BTreeMap::new();
    for host in hosts {
        by_cause.entry(host.cause).or_default().push(host.name);
    }

    for (cause, names) in by_cause {
        print_notice(&format!(
            "warning: a revocation is not confirmed by {}: {}",
            names.join(", "),
            cause.explanation()
        ));
    }
}
