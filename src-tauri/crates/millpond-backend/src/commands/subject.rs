//! What a command is about, for its error message and the activity log.

use uuid::Uuid;

use crate::app::App;
use crate::contract::HostAddress;
use crate::hosts::display_address;

/// When the web console accepts a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum WebAccess {
    #[default]
    Always,
    /// Not from someone who may only have found a signed-in browser.
    AfterSignIn,
    /// It uses the SSH keys, files or ports of this computer.
    Never,
}

#[derive(Debug, Default)]
pub(super) struct Subject {
    /// Whether a failure is recorded in the activity log.
    pub(super) is_write: bool,
    /// Whether it reads or changes pools other than the one that it is sent to.
    pub(super) spans_pools: bool,
    pub(super) web_access: WebAccess,
    host: Option<Uuid>,
    instance: Option<Uuid>,
    /// For a host or an instance that does not exist yet.
    new_host: Option<String>,
    new_instance: Option<String>,
}

pub(super) fn read() -> Subject {
    Subject::default()
}

pub(super) fn write() -> Subject {
    Subject {
        is_write: true,
        ..read()
    }
}

/// Never recorded: the first pool's users can read its activity log, which must not name another pool or its hosts.
pub(super) fn across_pools() -> Subject {
    Subject {
        spans_pools: true,
        ..read()
    }
}

impl Subject {
    pub(super) fn on_desktop(mut self) -> Self {
        self.web_access = WebAccess::Never;
        self
    }

    pub(super) fn after_sign_in(mut self) -> Self {
        self.web_access = WebAccess::AfterSignIn;
        self
    }

    pub(super) fn on(mut self, host: impl Into<Option<Uuid>>) -> Self {
        self.host = host.into();
        self
    }

    pub(super) fn about(mut self, instance: impl Into<Option<Uuid>>) -> Self {
        self.instance = instance.into();
        self
    }

    pub(super) fn at(mut self, address: &HostAddress) -> Self {
        self.new_host = Some(display_address(address));
        self
    }

    pub(super) fn named(mut self, name: Option<&str>) -> Self {
        self.new_instance = name.map(str::to_owned);
        self
    }

    /// Returns the names of the host and of the instance.
    pub(super) fn names(&self, app: &App) -> (Option<String>, Option<String>) {
        let name_of = |id| (app.pool()).read(|view| Some(view.instance(id)?.instance.spec.name.clone()));
        (
            (self.new_host.clone()).or_else(|| app.host_name(self.host?)),
            (self.new_instance.clone()).or_else(|| name_of(self.instance?)),
        )
    }
}
