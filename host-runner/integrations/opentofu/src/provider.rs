//! Answers the calls of the plugin protocol with the pool's resource types.

use std::sync::OnceLock;

use async_trait::async_trait;
use tokio::sync::OnceCell;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::plugin::proto::{self, Diagnostic, DynamicValue};
use crate::plugin::{Object, Plan, Provider, complete};
use crate::pool::{Pool, Settings};
use crate::resources::{self, hosts};

#[derive(Debug, Default)]
pub struct Millpond {
    /// Unset while the configuration has unknown values.
    settings: OnceLock<Settings>,
    /// Connected on first use, so that a configuration can also create the host that it then manages.
    pool: OnceCell<Pool>,
    stop: CancellationToken,
}

impl Millpond {
    async fn pool(&self) -> Result<&Pool> {
        let settings = self.settings.get().ok_or(Error::NotConfigured)?;
        self.pool
            .get_or_try_init(|| Box::pin(Pool::connect(settings)))
            .await
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        (self.stop.run_until_cancelled(work).await).unwrap_or(Err(Error::Interrupted))
    }

    fn try_configure(&self, request: &proto::ConfigureRequest) -> Result<()> {
        let config = decode_present(request.config.as_ref())?;
        Settings::schema().validate(&config)?;
        if config.is_entirely_known() {
            let settings = config.to_typed()?;
            self.settings.get_or_init(|| settings);
        }
        Ok(())
    }

    /// Applies a change, and keeps `state` at what should be recorded if it fails.
    async fn try_apply(&self, request: &proto::ApplyRequest, state: &mut Option<DynamicValue>) -> Result<()> {
        let resource = resources::find(&request.type_name)?;
        let prior = Object::decode(request.prior_state.as_ref())?;
        let planned = Object::decode(request.planned_state.as_ref())?;
        let pool = self.unless_stopped(self.pool()).await?;
        let (applied, result) = match (&prior, &planned) {
            // An object that was created but does not work is recorded too. OpenTofu marks it as tainted.
            (None, Some(planned)) => resource.create(pool, planned, &self.stop).await?,
            (Some(prior), Some(planned)) => {
                let updated = self.unless_stopped(resource.update(pool, prior, planned)).await?;
                (Some(updated), Ok(()))
            }
            (Some(prior), None) => {
                self.unless_stopped(resource.delete(pool, prior)).await?;
                (None, Ok(()))
            }
            (None, None) => (None, Ok(())),
        };
        let completed = (planned.zip(applied)).map(|(planned, applied)| complete(&planned, &applied));
        *state = Some(Object::encode(completed.as_ref())?);
        result
    }
}

#[async_trait]
impl Provider for Millpond {
    fn schema(&self) -> proto::SchemaResponse {
        let resources = resources::ALL.iter();
        proto::SchemaResponse {
            provider: Some(Settings::schema().to_proto()),
            resources: resources
                .map(|(name, resource)| ((*name).to_owned(), resource.schema().to_proto()))
                .collect(),
            data_sources: [(hosts::TYPE_NAME.to_owned(), hosts::schema().to_proto())].into(),
        }
    }

    fn configure(&self, request: proto::ConfigureRequest) -> proto::DiagnosticsResponse {
        let (_, diagnostics) = report("Invalid provider settings", self.try_configure(&request));
        proto::DiagnosticsResponse { diagnostics }
    }

    fn validate(&self, request: proto::ValueRequest) -> proto::DiagnosticsResponse {
        let validate = || {
            let config = decode_present(request.value.as_ref())?;
            Ok(resources::find(&request.type_name)?.schema().validate(&config)?)
        };
        let (_, diagnostics) = report("Invalid argument", validate());
        proto::DiagnosticsResponse { diagnostics }
    }

    fn upgrade(&self, request: proto::UpgradeRequest) -> proto::StateResponse {
        let stored = request.raw_state.map(|state| DynamicValue {
            msgpack: Vec::new(),
            json: state.json,
        });
        let upgrade = || {
            let schema = resources::find(&request.type_name)?.schema();
            let state = Object::decode(stored.as_ref())?.map(|state| schema.upgrade(&state));
            Ok(Object::encode(state.as_ref())?)
        };
        let (state, diagnostics) = report("Cannot read the state", upgrade());
        proto::StateResponse { state, diagnostics }
    }

    fn plan(&self, request: proto::PlanRequest) -> proto::PlanResponse {
        try_plan(&request).unwrap_or_else(|error| proto::PlanResponse {
            diagnostics: vec![Diagnostic::error("Cannot plan the change", error.to_string())],
            ..proto::PlanResponse::default()
        })
    }

    async fn read(&self, request: proto::ValueRequest) -> proto::StateResponse {
        let read = self.unless_stopped(async {
            let prior = decode_present(request.value.as_ref())?;
            let resource = resources::find(&request.type_name)?;
            let current = resource.read(self.pool().await?, &prior).await?;
            Ok(Object::encode(current.as_ref())?)
        });
        let (state, diagnostics) = report("Cannot refresh the resource", read.await);
        proto::StateResponse { state, diagnostics }
    }

    async fn apply(&self, request: proto::ApplyRequest) -> proto::ApplyResponse {
        let mut new_state = request.prior_state.clone();
        let result = self.try_apply(&request, &mut new_state).await;
        let (_, diagnostics) = report("Cannot apply the change", result);
        proto::ApplyResponse {
            new_state,
            diagnostics,
        }
    }

    async fn import(&self, request: proto::ImportRequest) -> proto::ImportResponse {
        let import = self.unless_stopped(async {
            let resource = resources::find(&request.type_name)?;
            let state = resource.import(self.pool().await?, &request.id).await?;
            Ok(proto::ImportedResource {
                type_name: request.type_name.clone(),
                state: Some(Object::encode(Some(&state))?),
            })
        });
        let (imported, diagnostics) = report("Cannot import the resource", import.await);
        proto::ImportResponse {
            resources: imported.into_iter().collect(),
            diagnostics,
        }
    }

    async fn read_data_source(&self, request: proto::ValueRequest) -> proto::StateResponse {
        let read = self.unless_stopped(async {
            if request.type_name != hosts::TYPE_NAME {
                return Err(Error::UnknownType(request.type_name));
            }
            let hosts = hosts::read(self.pool().await?).await?;
            Ok(Object::encode(Some(&hosts))?)
        });
        let (state, diagnostics) = report("Cannot list the hosts", read.await);
        proto::StateResponse { state, diagnostics }
    }

    fn stop(&self) {
        self.stop.cancel();
    }
}

fn try_plan(request: &proto::PlanRequest) -> Result<proto::PlanResponse> {
    let resource = resources::find(&request.type_name)?;
    let prior = Object::decode(request.prior_state.as_ref())?;
    let Some(config) = Object::decode(request.config.as_ref())? else {
        return Ok(proto::PlanResponse {
            planned_state: Some(Object::encode(None)?),
            ..proto::PlanResponse::default()
        });
    };
    let plan = Plan::new(&resource.schema(), prior.as_ref(), &config);
    let updated = prior.as_ref().filter(|_| plan.replaced_by.is_empty());
    Ok(proto::PlanResponse {
        planned_state: Some(Object::encode(Some(&plan.state))?),
        diagnostics: resource.review(updated, &plan.state)?.into_iter().collect(),
        requires_replace: plan.replaced_by.into_iter().map(Into::into).collect(),
    })
}

/// Decodes an object that the protocol never leaves out.
fn decode_present(value: Option<&DynamicValue>) -> Result<Object> {
    Ok(Object::decode(value)?.unwrap_or_default())
}

fn report<T>(summary: &str, result: Result<T>) -> (Option<T>, Vec<Diagnostic>) {
    match result {
        Ok(value) => (Some(value), Vec::new()),
        Err(error) => (None, vec![Diagnostic::error(summary, error.to_string())]),
    }
}
