//! Gives a guest its host devices and shared folders, follows USB replugs, and releases the devices afterwards.

use std::time::Duration;

use api::{ApiError, DeviceBus, ErrorCode};
use uuid::Uuid;

use super::ReconcilerContext;
use crate::hypervisor::Guest;
use crate::hypervisor::passthrough::{GuestPassthrough, HostDevices, PassthroughError, SharedFolders};
use crate::state::db::InstanceRecord;
use crate::sys::blocking::spawn_blocking_thread;

/// A host driver can block forever while a program uses its device.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(60);

async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, PassthroughError> + Send + 'static,
) -> Result<T, ApiError> {
    match tokio::time::timeout(DRIVER_TIMEOUT, spawn_blocking_thread(work)).await {
        Ok(Ok(result)) => result.map_err(|error| error.to_api()),
        Ok(Err(error)) => Err(ApiError::new(ErrorCode::Internal, error.to_string())),
        Err(_) => Err(PassthroughError::DriverStuck.to_api()),
    }
}

/// Assigns the devices and finds the folders of a guest that is about to be launched.
pub async fn acquire(
    context: &ReconcilerContext,
    record: &InstanceRecord,
) -> Result<GuestPassthrough, ApiError> {
    let (id, state_dir) = (record.id, context.files.agent_state_dir());
    let (devices, folders) = (HostDevices::new(state_dir), SharedFolders::new(state_dir));
    let hardware = record.spec.hardware().clone();
    if !hardware.has_passthrough() && !devices.has_assignments(id) {
        return Ok(GuestPassthrough::default());
    }
    run(move || {
        let folders = hardware.shared_folders.iter().map(|mount| folders.resolve(mount));
        Ok(GuestPassthrough {
            folders: folders.collect::<Result<_, _>>()?,
            pci: devices.acquire(id, &hardware.devices)?,
        })
    })
    .await
}

/// Returns the devices of an instance without a guest to the host. A failure is retried on the next call.
pub async fn release(context: &ReconcilerContext, id: Uuid) -> Result<(), ApiError> {
    let devices = HostDevices::new(context.files.agent_state_dir());
    if !devices.has_assignments(id) {
        return Ok(());
    }
    run(move || devices.release(id)).await
}

/// Attaches the guest's USB devices that are plugged in, and detaches the others.
///
/// # Errors
/// Also fails while a device is missing, so that the instance reports it.
pub async fn sync_usb(
    context: &ReconcilerContext,
    record: &InstanceRecord,
    guest: &mut dyn Guest,
) -> Result<(), ApiError> {
    let requests = record.spec.hardware().devices.iter();
    let requested = requests.filter(|request| request.bus == DeviceBus::Usb).count();
    if requested == 0 {
        return Ok(());
    }
    let (id, devices) = (record.id, HostDevices::new(context.files.agent_state_dir()));
    let present = run(move || devices.usb_devices(id)).await?;
    guest
        .set_usb_devices(&present)
        .await
        .map_err(|error| error.to_api())?;
    if present.len() < requested {
        let message =
            "a USB device is unplugged or in use by the host; it is attached as soon as it is available";
        return Err(ApiError::new(ErrorCode::EngineFailed, message));
    }
    Ok(())
}
