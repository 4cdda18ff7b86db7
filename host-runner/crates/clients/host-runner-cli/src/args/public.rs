//! The options that open a service or a listener to the Internet.

use clap::Args;

/// Whether a port of the pool admits the Internet.
#[derive(Debug, Clone, Copy, Args)]
pub struct PublicArgs {
    /// Admit clients on the Internet too [default: only the LAN, or as it is set]
    #[arg(long)]
    public: bool,

    /// Admit only clients on the LAN
    #[arg(long, conflicts_with = "public")]
    no_public: bool,
}

impl PublicArgs {
    /// Returns `None` if the setting is to stay as it is.
    pub fn requested(self) -> Option<bool> {
        (self.public || self.no_public).then_some(self.public)
    }
}
