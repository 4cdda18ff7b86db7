//! What a request changes in an instance, for its handler and for the checks that run before it.

use api::{
    ApiError, CloneInstance, CreateInstance, ErrorCode, Firewall, HardwareConfig, Instance, InstanceSpec,
    ReinstallInstance, RollBack, SetFirewall, edit,
};
use axum::body::Bytes;
use axum::http::Method;
use uuid::Uuid;

use super::changes::Changes;
use super::error::ErrorResponse;
use super::extract::{parse_canonical_uuid, parse_json};
use crate::compute::spec_copy::make_ports_private;

/// The effect of a request about one instance.
#[derive(Debug)]
pub enum InstanceChange {
    /// Creates or updates the instance with this spec.
    Put(Box<InstanceSpec>),
    /// Replaces the hardware in the instance's spec.
    SetHardware(Box<HardwareConfig>),
    /// Discards the pending hardware changes.
    DiscardHardware,
    /// Creates another instance from the instance's spec.
    Clone(CloneInstance),
    /// Replaces the instance with one that has this ID and the same spec.
    Reinstall(Uuid),
    /// Takes a snapshot with this ID.
    Snapshot(Uuid),
    /// Adds nothing. That includes a rollback with a safety snapshot, which no quota counts.
    Other,
}

impl InstanceChange {
    /// Classifies a request by the path segments after `/v1/instances/{id}`. It parses exactly as the handler will,
    /// or the handler could accept something that was not checked.
    pub fn parse(
        method: &Method,
        below_instance: &[&str],
        body: &Bytes,
        current: Option<&Instance>,
    ) -> Result<Self, ErrorResponse> {
        Ok(match (method, below_instance) {
            (&Method::PUT, []) => Self::Put(Box::new(edit_spec(&Changes::new(body.clone()), current)?.spec)),
            (&Method::PUT, ["hardware"]) => {
                Self::SetHardware(Box::new(edit_hardware(&Changes::new(body.clone()), current)?))
            }
            (&Method::DELETE, ["pending-hardware"]) => Self::DiscardHardware,
            (&Method::POST, ["snapshots", _, "clone"]) => Self::Clone(parse_json(body)?),
            (&Method::POST, ["reset"]) => Self::Reinstall(parse_json::<ReinstallInstance>(body)?.id),
            (&Method::PUT, ["snapshots", snapshot]) => Self::Snapshot(parse_canonical_uuid(snapshot)?),
            (&Method::POST, ["snapshots", _, "revert"]) => match parse_json::<RollBack>(body)?.save_as {
                // The agent chooses the ID, and any new one counts the same.
                Some(_) => Self::Snapshot(Uuid::now_v7()),
                None => Self::Other,
            },
            _ => Self::Other,
        })
    }

    /// Returns the ID of the instance that the request creates from an existing one.
    pub fn derived_id(&self) -> Option<Uuid> {
        match self {
            Self::Clone(clone) => Some(clone.id),
            Self::Reinstall(id) => Some(*id),
            _ => None,
        }
    }

    /// Returns the name that the request gives to a new instance, or to `current` in place of its own.
    pub fn new_name(&self, current: Option<&Instance>) -> Option<&str> {
        match (self, current) {
            (Self::Put(spec), current) if current.is_none_or(|current| current.spec.name != spec.name) => {
                Some(&spec.name)
            }
            (Self::Clone(clone), Some(_)) => Some(&clone.name),
            _ => None,
        }
    }

    /// Returns the spec that the request asks for, given the `current` one, or `None` if it asks for none.
    pub fn requested_spec(&self, current: Option<&InstanceSpec>) -> Option<InstanceSpec> {
        match self {
            Self::Put(spec) => Some(InstanceSpec::clone(spec)),
            Self::SetHardware(config) => Some(current?.with_hardware_config(HardwareConfig::clone(config))),
            Self::Clone(clone) => {
                let mut spec = current?.clone();
                spec.name.clone_from(&clone.name);
                make_ports_private(&mut spec);
                Some(spec)
            }
            Self::DiscardHardware | Self::Reinstall(_) | Self::Snapshot(_) | Self::Other => None,
        }
    }
}

/// Returns the request that creates an instance, or that changes `current`.
pub fn edit_spec(
    changes: &Changes<CreateInstance>,
    current: Option<&Instance>,
) -> Result<CreateInstance, ErrorResponse> {
    changes.apply_to(current.map(|current| CreateInstance {
        generation: current.generation,
        spec: current.spec.clone(),
        start: false,
    }))
}

/// Returns the hardware that a request asks for. It edits the pending changes, if there are any.
pub fn edit_hardware(
    changes: &Changes<HardwareConfig>,
    current: Option<&Instance>,
) -> Result<HardwareConfig, ErrorResponse> {
    changes.apply_to(current.map(|current| {
        let pending = current.pending_hardware.as_deref().cloned();
        pending.unwrap_or_else(|| current.spec.hardware_config())
    }))
}

/// Returns the request that changes the `current` rules of an instance or a group.
pub fn edit_firewall(
    changes: &Changes<SetFirewall>,
    current: Option<&Firewall>,
) -> Result<SetFirewall, ErrorResponse> {
    changes.apply_to(current.map(|current| SetFirewall {
        firewall: current.clone(),
        replaces: None,
    }))
}

/// Returns `body` with every setting named, if it is an edit of the spec, the hardware or the firewall.
///
/// What the pool API has checked is then what the instance's host applies, whatever that host has stored by then.
pub fn complete_body(
    method: &Method,
    below_instance: &[&str],
    body: Bytes,
    current: Option<&Instance>,
) -> Result<Bytes, ErrorResponse> {
    let request = match (method, below_instance) {
        (&Method::PUT, []) => {
            let mut request = edit_spec(&Changes::new(body), current)?;
            if let Some(current) = current {
                empty_removed_members(&mut request.spec, &current.spec);
            }
            edit::to_request(&request)
        }
        (&Method::PUT, ["hardware"]) => edit::to_request(&edit_hardware(&Changes::new(body), current)?),
        (&Method::PUT, ["firewall"]) => {
            let rules = current.map(|instance| instance.spec.firewall());
            edit::to_request(&edit_firewall(&Changes::new(body), rules)?)
        }
        _ => return Ok(body),
    };

    let request = request.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(request.to_string().into())
}

/// An agent of release 0.4.0 keeps these members if they are `null`, and removes them only if they are empty.
fn empty_removed_members(spec: &mut InstanceSpec, current: &InstanceSpec) {
    fn empty<T: Default>(member: &mut Option<T>, current: Option<&T>) {
        if current.is_some() {
            member.get_or_insert_default();
        }
    }

    empty(&mut spec.hardware, current.hardware.as_ref());
    empty(&mut spec.udp_ports, current.udp_ports.as_ref());
    empty(&mut spec.firewall, current.firewall.as_ref());
    empty(&mut spec.tags, current.tags.as_ref());
    empty(&mut spec.description, current.description.as_ref());
    empty(&mut spec.container, current.container.as_ref());
}
