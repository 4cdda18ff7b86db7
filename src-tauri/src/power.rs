//! Switching machines off and on.

use std::time::Duration;

use api::client::{ClientError, RequestContext};
use api::{PowerAction, magic_packet};
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::error::AppError;
use crate::pool::LivePicture;

/// How long a machine may take from being woken until it answers.
const WAKES_WITHIN: Duration = Duration::from_secs(180);

/// Switches a machine off, has it sleep, or restarts it. From then on it is known why it does not answer.
pub(crate) async fn switch(
    app: &App,
    context: &RequestContext,
    machine: Uuid,
    action: PowerAction,
) -> Result<(), AppError> {
    let client = app.machines().client(machine)?;
    let note = |switched| {
        app.pool()
            .change(|picture| picture.note_switched(machine, switched));
    };
    // First: its link may go down before its answer is here. An older agent does not tell of it among its events.
    note(Some((action, clock::now())));
    match client.switch(context, action).await {
        Ok(())
        | Err(ClientError::Broken { .. } | ClientError::Ssh(_) | ClientError::DeadlineExceeded { .. }) => {
            Ok(())
        }
        Err(err) => {
            note(None);
            Err(app.agent_error(machine, err))
        }
    }
}

/// Wakes a machine of this computer's own network.
pub(crate) async fn wake(app: &App, machine: Uuid) -> Result<(), AppError> {
    call(app, machine).await?;
    app.pool().change(|picture| picture.note_woken(machine));
    Ok(())
}

/// Wakes a machine where it sleeps, and waits for it. It counts as asleep meanwhile, so that all who need it wait, and as lost where it does not come.
pub(crate) async fn until_awake(app: &App, machine: Uuid) -> Result<(), AppError> {
    let sleeps = |picture: &LivePicture| picture.machine(machine).is_some_and(|seen| seen.asleep);
    if !app.pool().read(sleeps) {
        return Ok(());
    }
    call(app, machine).await?;
    let reached = app.machines().client_within(machine, WAKES_WITHIN).await;
    app.pool().change(|picture| picture.note_woken(machine));
    reached.map(drop)
}

async fn call(app: &App, machine: Uuid) -> Result<(), AppError> {
    let cards = app.pool().read(|picture| {
        let host = picture.machine(machine)?.host.as_ref()?;
        Some(host.wakes_on.clone())
    });
    let cards = cards.ok_or(AppError::UnknownMachine { id: machine })?;
    magic_packet::wake(&cards).await.map_err(AppError::Wake)
}
