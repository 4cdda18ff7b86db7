//! Backups of machines' instances, and the recovery key that opens them without those machines.

use std::collections::BTreeMap;

use api::client::RequestContext;
use api::{BackupPlace, FoundBackup, KeepBackups, KeptTemplates};
use serde_json::Value;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{
    BackupAction, BackupStanding, Link, MachineAddress, MachineOutcome, PoolMachine, RestoredPool, Template,
};
use crate::error::AppError;

/// Changes how a machine's instances are backed up, or brings one back; answers how they stand.
pub(crate) async fn act(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    action: BackupAction,
) -> Result<BackupStanding, AppError> {
    let client = app.machines().client(machine)?;
    let failed = |err| app.agent_error(machine, err);
    let backups = match action {
        BackupAction::Look => client.backups(context).await,
        BackupAction::Keep {
            folder,
            holder,
            every_hours,
            kept,
            only,
            everywhere,
        } => {
            // They are in the first backups, too.
            hand_over(app, context, machine).await;
            let keep = |recovery_key| KeepBackups {
                folder,
                machine: holder,
                every_hours,
                daily: kept.daily,
                weekly: kept.weekly,
                monthly: kept.monthly,
                recovery_key,
                only,
            };
            let keepers = keepers(app, context).await;
            let own = keepers.iter().find(|(keeper, _)| *keeper == machine);
            let (keep, mut standing) = if let Some((_, known)) = own.or(keepers.first()) {
                let keep = keep(known.recovery_key.clone());
                let backups = Some(client.keep_backups(context, &keep).await.map_err(failed)?);
                (
                    keep,
                    BackupStanding {
                        backups,
                        ..BackupStanding::default()
                    },
                )
            } else {
                let key = client.recovery_key(context).await.map_err(failed)?;
                let keep = keep(key.public);
                let told = tell(app, context, machine, key.private, vec![(machine, keep.clone())]);
                (keep, told.await)
            };
            if everywhere && standing.problem.is_none() {
                let others = others(app, machine, holder).into_iter();
                let others = others.map(|other| (other, keep.clone())).collect();
                standing.others = keep_on(app, context, others).await;
            }
            return Ok(standing);
        }
        BackupAction::NewKey => {
            let key = client.recovery_key(context).await.map_err(failed)?;
            let mut keepers = keepers(app, context).await;
            for (_, keep) in &mut keepers {
                keep.recovery_key.clone_from(&key.public);
            }
            return Ok(tell(app, context, machine, key.private, keepers).await);
        }
        BackupAction::End => client.end_backups(context).await,
        BackupAction::Run => client.run_backups(context).await,
        BackupAction::Check => client.check_backups(context).await,
        BackupAction::RemoveDamaged => client.remove_damaged_backups(context).await,
        BackupAction::Restore { order } => client.restore_backup_to(context, &order).await,
        BackupAction::Again => client.restore_again(context).await,
        BackupAction::RestoreAll { place } => {
            let brought = client.restore_all(context, &place).await.map_err(failed)?;
            return Ok(BackupStanding {
                backups: Some(client.backups(context).await.map_err(failed)?),
                restored: Some(RestoredPool {
                    templates: take_back(app, brought.templates).await?,
                    instances: u32::try_from(brought.instances.len()).unwrap_or(u32::MAX),
                    name: brought.pool,
                }),
                ..BackupStanding::default()
            });
        }
    };
    Ok(BackupStanding {
        backups: Some(backups.map_err(failed)?),
        ..BackupStanding::default()
    })
}

/// Tells machines of a new key. Whatever comes of it, the key is answered: a machine may have taken it though its answer was lost, and nobody else has it.
async fn tell(
    app: &App,
    context: &RequestContext,
    asked: Uuid,
    private: String,
    keepers: Vec<(Uuid, KeepBackups)>,
) -> BackupStanding {
    let mut others = keep_on(app, context, keepers).await;
    let problem = others.iter().find_map(|told| told.error.clone());
    others.retain(|told| told.machine != asked);
    BackupStanding {
        new_key: Some(private),
        problem,
        others,
        ..BackupStanding::default()
    }
}

/// Has machines make backups; answers how it went on each.
async fn keep_on(
    app: &App,
    context: &RequestContext,
    keepers: Vec<(Uuid, KeepBackups)>,
) -> Vec<MachineOutcome> {
    let told = keepers.iter().map(|(machine, keep)| async move {
        let kept = async {
            let client = app.machines().client(*machine)?;
            let kept = client.keep_backups(context, keep).await;
            kept.map_err(|err| app.agent_error(*machine, err))
        };
        MachineOutcome {
            machine: *machine,
            error: kept.await.err().map(|error| error.to_api()),
        }
    });
    futures::future::join_all(told).await
}

/// The other machines that answer, but for the one that keeps the backups: its own would be lost with it.
fn others(app: &App, machine: Uuid, holder: Option<Uuid>) -> Vec<Uuid> {
    let holder = app.pool().read(|picture| {
        let mut machines = picture.machines();
        let keeps = |one: &&PoolMachine| one.host.as_ref().is_some_and(|host| Some(host.id) == holder);
        machines.find(keeps).map(|one| one.id)
    });
    let mut others = connected(app);
    others.retain(|other| *other != machine && Some(*other) != holder);
    app.pool().read(|picture| {
        let is_roots =
            |id| (picture.machine(id).and_then(|one| one.host.as_ref())).is_some_and(|host| host.privileged);
        // What root has made in a folder is closed to a user's agent, which has no links either. Where that has nothing to lose, it is no news.
        if is_roots(machine) {
            others.retain(|other| is_roots(*other) || picture.has_instances_on(*other));
        }
    });
    others
}

/// Puts templates on the shelf that are not there; answers how many.
async fn take_back(app: &App, templates: Vec<Value>) -> Result<u32, AppError> {
    let own = app.history().templates().await?;
    let mut taken = 0;
    // One that a later version has written stays in the backups.
    let templates = templates
        .into_iter()
        .filter_map(|one| serde_json::from_value::<Template>(one).ok());
    for template in templates.filter(|one| {
        own.iter()
            .all(|known| known.id != one.id && known.title != one.title)
    }) {
        app.history().keep_template(&template).await?;
        taken += 1;
    }
    Ok(taken)
}

/// Hands the user's own templates to a machine. One that cannot take them has backups without.
async fn hand_over(app: &App, context: &RequestContext, machine: Uuid) {
    let handed = async {
        let templates = own_templates(app).await?;
        let client = app.machines().client(machine)?;
        let kept = client.keep_templates(context, &templates).await;
        kept.map_err(|err| app.agent_error(machine, err))
    };
    if let Err(error) = handed.await {
        tracing::warn!(%machine, %error, "its backups are without this desktop's templates");
    }
}

async fn own_templates(app: &App) -> Result<KeptTemplates, AppError> {
    // This computer is in each desktop's list, under an id that no other desktop has for it.
    let desktop = app.pool().read(|picture| {
        let mut machines = picture.machines();
        machines
            .find(|machine| machine.address == MachineAddress::Local)
            .map(|own| own.id)
    });
    let own = app.history().templates().await?;
    let templates: Result<Vec<Value>, _> = own.iter().map(serde_json::to_value).collect();
    Ok(KeptTemplates {
        desktop: desktop.unwrap_or_default(),
        templates: templates?,
    })
}

/// Hands the user's own templates to each machine that is connected, once they or the connection are new. `told` has what machines were given last.
pub(crate) async fn spread_templates(app: &App, told: &mut BTreeMap<Uuid, KeptTemplates>) {
    let connected = connected(app);
    told.retain(|machine, _| connected.contains(machine));
    let Ok(templates) = own_templates(app).await else {
        return;
    };
    for machine in connected {
        if told.get(&machine) != Some(&templates) {
            hand_over(app, &RequestContext::generate(), machine).await;
            told.insert(machine, templates.clone());
        }
    }
}

fn connected(app: &App) -> Vec<Uuid> {
    let connected = |machine: &PoolMachine| {
        let is_connected = matches!(machine.link, Link::Connected { .. });
        is_connected.then_some(machine.id)
    };
    app.pool()
        .read(|picture| picture.machines().filter_map(connected).collect())
}

/// The backups that a machine can read.
pub(crate) async fn find(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    place: &BackupPlace,
) -> Result<Vec<FoundBackup>, AppError> {
    let client = app.machines().client(machine)?;
    let found = client.find_backups(context, place).await;
    found.map_err(|err| app.agent_error(machine, err))
}

/// The machines that make backups and answer, with what was asked of them.
async fn keepers(app: &App, context: &RequestContext) -> Vec<(Uuid, KeepBackups)> {
    let asked = connected(app).into_iter().map(|machine| async move {
        let client = app.machines().client(machine).ok()?;
        // One that is too old for backups makes none.
        Some((machine, client.backups(context).await.ok()?.keep?))
    });
    futures::future::join_all(asked)
        .await
        .into_iter()
        .flatten()
        .collect()
}
