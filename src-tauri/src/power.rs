//! Switching machines off and on.

use api::client::{ClientError, RequestContext};
use api::{PowerAction, magic_packet};
use uuid::Uuid;

use crate::app::App;
use crate::clock;
use crate::error::AppError;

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
    // First: its link may go down before its answer is here.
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
    let cards = app.pool().read(|picture| {
        let host = picture.machine(machine)?.host.as_ref()?;
        Some(host.wakes_on.clone())
    });
    let cards = cards.ok_or(AppError::UnknownMachine { id: machine })?;
    magic_packet::wake(&cards).await.map_err(AppError::Wake)?;
    app.pool().change(|picture| picture.note_woken(machine));
    Ok(())
}
