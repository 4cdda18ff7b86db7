//! Previews, starts and extends rehearsals. Deleting its copies discards one.

use std::collections::BTreeSet;

use api::client::RequestContext;
use api::{BatchStepStatus, ExtendRehearsal, Instance, RestorePoint, Timestamp};
use pool_ops::rehearsal::{CopyData, NewRehearsal, Originals, PlannedCopy};
use uuid::Uuid;

use crate::app::App;
use crate::contract::RehearsalPreviewCopy;
use crate::error::AppError;

/// What a rehearsal is to be made of.
pub(crate) struct Selection<'a> {
    /// The host whose restore points count.
    pub host: Uuid,
    pub instances: &'a [Uuid],
    pub as_of: Option<Timestamp>,
}

/// What the pool has to make it from.
struct Stock {
    instances: Vec<(Uuid, Instance)>,
    restore_points: Vec<RestorePoint>,
}

impl Selection<'_> {
    async fn take_stock(&self, app: &App, context: &RequestContext) -> Result<Stock, AppError> {
        let mut restore_points = Vec::new();
        if self.as_of.is_some() {
            let listed = app.call(self.host, async |agent| agent.restore_points(context).await);
            restore_points = listed.await?.points;
        }

        let with_agent = |(host, instance)| Some((app.agent_of_host(host).ok()?, instance));
        let instances = placed_instances(app).into_iter().filter_map(with_agent).collect();
        Ok(Stock {
            instances,
            restore_points,
        })
    }

    fn plan<'a>(&self, stock: &'a Stock) -> Result<Vec<PlannedCopy<'a>>, AppError> {
        let originals = Originals {
            instances: &stock.instances,
            restore_points: &stock.restore_points,
        };
        originals
            .plan(self.instances, self.as_of)
            .map_err(AppError::Batch)
    }
}

/// Returns every instance, with this app's ID of its host.
fn placed_instances(app: &App) -> Vec<(Uuid, Instance)> {
    app.pool().read(|view| {
        let placed = view.instances_by_id();
        placed
            .map(|placed| (placed.host, placed.instance.clone()))
            .collect()
    })
}

pub(crate) async fn preview(
    app: &App,
    context: &RequestContext,
    selection: Selection<'_>,
) -> Result<Vec<RehearsalPreviewCopy>, AppError> {
    let stock = selection.take_stock(app, context).await?;

    let describe = |copy: PlannedCopy<'_>| RehearsalPreviewCopy {
        original: copy.original,
        data_at: match copy.data {
            CopyData::Present(_) => None,
            CopyData::Backup(backup) => Some(backup.taken_at),
        },
        name: copy.name,
    };
    Ok(selection.plan(&stock)?.into_iter().map(describe).collect())
}

/// Starts the rehearsal `id`, which is also the ID of its batch.
pub(crate) async fn start(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    selection: Selection<'_>,
    lifetime_s: u32,
) -> Result<Vec<BatchStepStatus>, AppError> {
    let running = app.batches().begin(id)?;
    let stock = selection.take_stock(app, context).await?;
    let copies = selection.plan(&stock)?;

    let rehearsal = NewRehearsal {
        id,
        lifetime_s,
        entry_host: app.agent_of_host(selection.host)?,
    };
    let batch = rehearsal.batch(app, context, &copies).await;
    let batch = batch.map_err(|error| AppError::Batch(error.to_api()))?;
    running.submit(app, context, id, &batch).await
}

pub(crate) async fn extend(
    app: &App,
    context: &RequestContext,
    id: Uuid,
    lifetime_s: u32,
) -> Result<(), AppError> {
    let has_copy = |(host, instance): (Uuid, Instance)| (instance.rehearsal?.rehearsal == id).then_some(host);
    let hosts: BTreeSet<Uuid> = placed_instances(app).into_iter().filter_map(has_copy).collect();

    // A host that is off must not cost the others their copies.
    let (request, mut outcome) = (ExtendRehearsal { lifetime_s }, Ok(()));
    for host in hosts {
        let extended = app.call(host, async |agent| {
            agent.extend_rehearsal(context, id, &request).await
        });
        outcome = outcome.and(extended.await);
    }
    outcome
}
