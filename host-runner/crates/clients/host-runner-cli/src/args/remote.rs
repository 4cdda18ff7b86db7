//! Arguments of `millpondctl remote`.

use clap::Subcommand;

use super::{JsonArgs, SshAddress};

/// Subcommands of `remote`.
#[derive(Debug, Subcommand)]
pub enum RemoteCommand {
    /// List the remotes
    List(JsonArgs),
    /// Save the SSH address of any host of a pool, for use with --host
    ///
    /// `--host` or `MILLPOND_HOST` overrides the chosen remote, for example with another host of the pool
    /// while this one is down. `--socket` and `--runtime-dir` select a local agent instead. `pool dump` and
    /// `plan` have their own options.
    ///
    /// The connected host forwards requests over the cluster network, so a host outside that network needs
    /// its own `--host`. Most lists cover all hosts, and warn on stderr about one that does not respond. If
    /// two hosts have an instance of the same name, commands refuse it; add `--on`, or use the ID.
    ///
    /// In the API, a request to `/hosts/HOST_ID/PATH` fails with `machine_not_found` if that host is not a member. It
    /// fails with `unreachable` if the host does not respond (`why` is `silent`), or if one of the two is outside the
    /// cluster network (`not_on_cluster_network`).
    Add {
        /// Name of the remote, such as `office`
        name: String,
        /// [ssh://][USER@]HOST[:PORT], or an alias from your SSH configuration
        address: SshAddress,
    },
    /// Choose the remote of the commands without --host
    Switch {
        /// Name of the remote, or `local` for the local agent
        name: String,
    },
    /// Forget a remote
    Remove {
        /// Name of the remote
        name: String,
    },
}
