//! The query parameters and headers that no wire type describes.

use serde::Deserialize;
use utoipa::openapi::Ref;
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::{IntoParams, ToSchema as _};

use crate::{EventCursor, Instance, InstanceSpec, RunState};

/// Filter for listing instances. Absent parameters match every instance.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct InstanceFilter {
    /// Only the instance with this name.
    pub name: Option<String>,
    /// Only instances in this state.
    pub state: Option<RunState>,
    /// Only instances in this group.
    pub group: Option<String>,
}

impl InstanceFilter {
    /// Returns whether an instance passes the filter.
    pub fn matches(&self, instance: &Instance) -> bool {
        self.matches_spec(&instance.spec) && self.state.is_none_or(|state| state == instance.state)
    }

    /// Returns whether an instance with this spec passes the filter, its state aside.
    pub fn matches_spec(&self, spec: &InstanceSpec) -> bool {
        self.name.as_ref().is_none_or(|name| *name == spec.name)
            && (self.group.is_none() || self.group == spec.placement.group)
    }
}

/// Query parameters of `GET /v1/held-backups/{id}/files`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct FileQuery {
    /// A path of restic's REST protocol, such as `config`, `data/` or `data/NAME`.
    pub path: String,
}

/// The header that opens a console.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only describes the headers")]
pub(super) struct ConsoleUpgrade {
    /// `millpond-console`
    #[param(rename = "Upgrade")]
    upgrade: String,
}

/// The header that opens a screen.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only describes the headers")]
pub(super) struct ScreenUpgrade {
    /// `millpond-screen`
    #[param(rename = "Upgrade")]
    upgrade: String,
}

/// The header that opens a guest session.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only describes the headers")]
pub(super) struct GuestSessionUpgrade {
    /// `millpond-guest-session`
    #[param(rename = "Upgrade")]
    upgrade: String,
}

/// Query parameters of `PUT /v1/instances/{id}`.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EditOptions {
    /// Whether a running guest that cannot take the change is shut down for it, and started again
    #[serde(default)]
    #[param(required = false)]
    pub restart: bool,
}

/// The parameters of `PUT /v1/instances/{id}`.
pub(super) struct InstanceWrite;

impl IntoParams for InstanceWrite {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        [
            EditOptions::into_params(|| None),
            Preconditions::into_params(|| None),
        ]
        .concat()
    }
}

/// The headers that make a write conditional.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only describes the headers")]
struct Preconditions {
    /// `*`: only if the instance does not exist
    #[param(rename = "If-None-Match")]
    if_none_match: Option<String>,
    /// `*`: only if the instance exists
    #[param(rename = "If-Match")]
    if_match: Option<String>,
}

/// Where an event stream resumes.
pub(super) struct EventResumption;

impl IntoParams for EventResumption {
    fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
        let cursor = |name: &str, place, description: &str| {
            let parameter = ParameterBuilder::new().name(name).parameter_in(place);
            let schema = Ref::from_schema_name(EventCursor::name());
            parameter
                .description(Some(description))
                .schema(Some(schema))
                .build()
        };
        vec![
            cursor("after", ParameterIn::Query, "Resume after this event"),
            cursor(
                "Last-Event-ID",
                ParameterIn::Header,
                "Same as `after`, and takes precedence",
            ),
        ]
    }
}
