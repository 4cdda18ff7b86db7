//! Endpoints for overcommitment and right-sizing.

use api::planner_input::DEFAULT_STORAGE;
use api::{ApiError, Bounds, ErrorCode, HostInfo, MetricsRange, Overcommit, SizingAdvice, ThinProvisioning};
use axum::Json;
use axum::extract::State;

use super::ApiState;
use super::changes::Changes;
use super::error::ErrorResponse;
use crate::compute::manager::InstanceError;
use crate::monitoring::metrics::{MetricsArchive, histories_dir, right_sizing};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock;

pub async fn set(
    State(api): State<ApiState>,
    changes: Changes<Overcommit>,
) -> Result<Json<HostInfo>, ErrorResponse> {
    let settings = changes.apply_to(api.instances.admission.facts.current().overcommit.clone())?;

    let (storages, facts) = (
        api.instances.files.storage_statuses(),
        &api.instances.admission.facts,
    );
    let (current, Bounds { min, max }) = (
        facts.current().overcommit.clone().unwrap_or_default(),
        ThinProvisioning::RATIO_PERCENT,
    );
    for (name, thin) in &settings.thin {
        if !(min..=max).contains(&thin.ratio_percent) {
            let message = format!("the ratio for thin provisioning must be from {min}% to {max}%");
            return Err(ApiError::new(ErrorCode::OutOfRange, message)
                .with("field", "ratio_percent")
                .into());
        }
        if name != DEFAULT_STORAGE
            && !current.thin.contains_key(name)
            && storages.iter().all(|storage| storage.name != *name)
        {
            return Err(ApiError::new(
                ErrorCode::InvalidName,
                format!("this host has no storage named {name:?}"),
            )
            .into());
        }
    }
    Ok(Json(HostInfo::clone(
        &*facts.update_overcommit(|stored| *stored = settings)?,
    )))
}

pub async fn set_memory_limit(
    State(api): State<ApiState>,
    changes: Changes<api::SetMemoryLimit>,
) -> Result<Json<HostInfo>, ErrorResponse> {
    let limit_mib = api.instances.admission.facts.current().memory_limit_mib;
    let request = changes.apply_to(Some(api::SetMemoryLimit { limit_mib }))?;

    let facts = api
        .instances
        .admission
        .facts
        .set_memory_limit(request.limit_mib)
        .await?;
    Ok(Json(HostInfo::clone(&facts)))
}

pub async fn sizing_advice(State(api): State<ApiState>) -> Result<Json<Vec<SizingAdvice>>, ErrorResponse> {
    let (instances, _) = api.instances.registry.snapshot().await;
    let (dir, threads) = (
        histories_dir(api.instances.files.agent_state_dir()),
        api.instances.admission.facts.current().threads,
    );
    let advise = move |instance: api::Instance| {
        let archive = MetricsArchive::of_demand(&dir.join(instance.id.to_string()));
        let demand = archive
            .read(MetricsRange::Month, clock::now(), instance.spec.memory_mib)
            .ok()?;
        right_sizing::advise(instance.id, &instance.spec, &demand, threads)
    };
    // A service sizes its members, and a pending change may be the advice itself.
    let candidates = instances
        .into_iter()
        .filter(|instance| instance.spec.placement.service.is_none() && instance.pending_hardware.is_none());
    let advice = spawn_blocking_thread(move || candidates.filter_map(advise).collect()).await;
    Ok(Json(advice.map_err(InstanceError::from)?))
}
