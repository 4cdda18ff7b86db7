//! The Tauri front end: creates the app window and exposes the command dispatcher over IPC, with channels for
//! events and console streams.
//!
//! The UI invokes each `#[tauri::command]` by its function and parameter names, so renaming one changes the
//! protocol.

use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::RequestContext;
use api::guest_session::TerminalSize;
use bytes::Bytes;
use millpond_backend::app::App;
use millpond_backend::app::pools::FIRST_POOL;
use millpond_backend::assets::embed_initial_state;
use millpond_backend::cli::shutdown_signal;
use millpond_backend::commands::{CommandRequest, command_error, dispatch, malformed_request};
use millpond_backend::contract::{CommandError, UiEvent};
use millpond_backend::hosts::streams::{self, CHUNK_BYTES_MAX, StreamInput, StreamOutput, StreamTarget};
use notify_rust::NotificationHandle;
use serde_json::Value;
use tauri::http::Response;
use tauri::http::header::CONTENT_TYPE;
use tauri::ipc::{Channel, InvokeResponseBody};
use tauri::{AppHandle, DragDropEvent, LogicalPosition, Manager as _, State, WebviewWindowBuilder};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

/// Maximum number of consoles, screens and shells that the UI can have open.
const STREAMS_MAX: usize = 64;

/// Maximum number of desktop notification handles retained.
const NOTIFICATIONS_MAX: usize = 20;

/// Pause after each full chunk. Tauri channels have no backpressure, so continuous output is throttled to
/// what the UI can render: 2 MiB/s.
const CHUNK_DELAY: Duration = Duration::from_millis(8);

/// Label of the manual's window.
const MANUAL_WINDOW: &str = "manual";

/// Opens the app window and runs the event loop until it closes. `on_open` is called with the app handle.
pub fn run(
    app: Arc<App>,
    context: tauri::Context,
    started_at: Instant,
    on_open: impl FnOnce(AppHandle),
) -> tauri::Result<()> {
    let shutdown = app.shutdown_token().clone();
    let window = tauri::Builder::default()
        .manage(WindowState {
            app: Arc::clone(&app),
            started_at,
            page: Mutex::default(),
            notifications: Mutex::default(),
        })
        .setup(move |setup| {
            for config in &setup.config().app.windows {
                let app = Arc::clone(&app);
                WebviewWindowBuilder::from_config(setup, config)?
                    .on_web_resource_request(move |_, response| inject_initial_state(&app, response))
                    .build()?;
            }
            Ok(())
        })
        .on_window_event(|window, event| {
            if let tauri::WindowEvent::DragDrop(DragDropEvent::Drop { paths, position }) = event {
                let logical_position = position.to_logical(window.scale_factor().unwrap_or(1.0));
                window
                    .state::<WindowState>()
                    .on_files_dropped(paths, logical_position);
            }

            // The app ends with its last window, which must not be the manual.
            let is_console_closed =
                matches!(event, tauri::WindowEvent::Destroyed) && window.label() != MANUAL_WINDOW;
            if is_console_closed && let Some(manual) = window.get_webview_window(MANUAL_WINDOW) {
                let _ = manual.close();
            }
        })
        .invoke_handler(tauri::generate_handler![
            call,
            subscribe,
            stream_open,
            stream_write,
            stream_resize,
            stream_close,
            page_open,
            manual_open,
            file_choose,
            folder_choose,
            notify,
            window_drawn
        ])
        .build(context)?;
    let handle = window.handle().clone();
    on_open(handle.clone());
    tauri::async_runtime::spawn(async move {
        tokio::select! {
            () = shutdown_signal() => handle.exit(0),
            () = shutdown.cancelled() => {}
        }
    });
    #[cfg(target_os = "linux")]
    let _dark_mode_subscription = crate::dark_mode::follow_system();
    window.run_return(|_, _| {});
    Ok(())
}

/// Embeds the initial state in an HTML response, so that the UI can render its first frame without a request.
fn inject_initial_state(app: &App, response: &mut Response<Cow<'static, [u8]>>) {
    let is_html = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|content_type| content_type.as_bytes().starts_with(b"text/html"));
    if !is_html {
        return;
    }
    // Tauri calls this hook synchronously on a runtime thread.
    let state = tokio::task::block_in_place(|| tauri::async_runtime::block_on(app.initial_state()));
    match embed_initial_state(response.body(), &state) {
        Ok(page) => *response.body_mut() = Cow::Owned(page),
        // The UI then requests the state itself.
        Err(error) => tracing::warn!(%error, "cannot embed the initial state in the page"),
    }
}

/// State shared by the Tauri commands.
struct WindowState {
    app: Arc<App>,
    started_at: Instant,
    page: Mutex<PageState>,
    /// Handles of the latest notifications. GNOME withdraws a notification when its sender disconnects.
    notifications: Mutex<VecDeque<NotificationHandle>>,
}

/// Resources of the loaded page. A reload replaces this value, which closes them all.
#[derive(Default)]
struct PageState {
    events: Option<Channel<UiEvent>>,
    _events_guard: Option<DropGuard>,
    streams: HashMap<u32, OpenStream>,
    last_stream_id: u32,
}

struct OpenStream {
    input: StreamInput,
    _close: DropGuard,
}

impl WindowState {
    /// Returns the backend of a pool, by default the first.
    fn pool(&self, id: Option<Uuid>) -> Result<Arc<App>, CommandError> {
        let found = self.app.pools().get(id.unwrap_or(FIRST_POOL));
        found.map_err(|error| command_error(&error, None, &RequestContext::generate()))
    }

    /// Notifies the UI of a file dropped from the file manager. Only the first of several files is reported.
    fn on_files_dropped(&self, paths: &[PathBuf], position: LogicalPosition<f64>) {
        let (Some(path), Some(events)) = (paths.first(), self.page().events.clone()) else {
            return;
        };
        let path = path.display().to_string();
        if let Err(error) = events.send(UiEvent::FileDropped {
            path,
            x: position.x,
            y: position.y,
        }) {
            tracing::debug!(%error, "cannot send event; the page has closed");
        }
    }

    fn retain_notification(&self, handle: NotificationHandle) {
        let mut notifications = self.notifications.lock().unwrap_or_else(PoisonError::into_inner);
        notifications.truncate(NOTIFICATIONS_MAX - 1);
        notifications.push_front(handle);
    }

    fn page(&self) -> MutexGuard<'_, PageState> {
        self.page.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Executes a command. `call` must deserialize to a `CommandRequest`.
#[tauri::command]
async fn call(
    window: State<'_, WindowState>,
    call: Value,
    pool: Option<Uuid>,
) -> Result<Value, CommandError> {
    let call: CommandRequest =
        serde_json::from_value(call).map_err(|error| malformed_request(&error.to_string()))?;
    dispatch(&window.pool(pool)?, call).await
}

/// Streams all further events to the UI. The UI subscribes once for each page load and each change of pool, so
/// this also releases the resources from before.
#[tauri::command]
async fn subscribe(
    window: State<'_, WindowState>,
    channel: Channel<UiEvent>,
    pool: Option<Uuid>,
) -> Result<(), CommandError> {
    let app = window.pool(pool)?;
    let mut subscription = app.pool().subscribe();
    let closed = app.shutdown_token().child_token();
    *window.page() = PageState {
        events: Some(channel.clone()),
        _events_guard: Some(closed.clone().drop_guard()),
        ..PageState::default()
    };
    window.app.spawn(async move {
        loop {
            let event = tokio::select! {
                () = closed.cancelled() => return,
                event = subscription.next() => event,
            };
            let Some(event) = event else { return };
            if let Err(error) = channel.send(UiEvent::clone(&event)) {
                tracing::debug!(%error, "cannot send event; the page has closed");
                return;
            }
        }
    });
    Ok(())
}

/// Opens a console, screen or shell and returns its stream id. Output is sent through `channel`, terminated
/// by an empty chunk.
#[tauri::command]
async fn stream_open(
    window: State<'_, WindowState>,
    shown: StreamTarget,
    machine: Uuid,
    request_id: String,
    channel: Channel<InvokeResponseBody>,
    pool: Option<Uuid>,
) -> Result<u32, CommandError> {
    let app = window.pool(pool)?;
    let context = RequestContext::new(request_id);
    let stream = streams::open(&app, &context, machine, shown)
        .await
        .map_err(|error| command_error(&error, None, &context))?;
    let closed = CancellationToken::new();
    let stream_id = {
        let mut page = window.page();
        if page.streams.len() >= STREAMS_MAX {
            return Err(malformed_request("too many consoles and screens are open"));
        }
        page.last_stream_id = page.last_stream_id.wrapping_add(1);
        let stream_id = page.last_stream_id;
        page.streams.insert(
            stream_id,
            OpenStream {
                input: stream.input,
                _close: closed.clone().drop_guard(),
            },
        );
        stream_id
    };
    window.app.spawn(async move {
        tokio::select! {
            () = closed.cancelled() => {}
            () = forward_output(stream.output, channel) => {}
        }
    });
    Ok(stream_id)
}

async fn forward_output(mut output: StreamOutput, channel: Channel<InvokeResponseBody>) {
    while let Some(chunk) = output.next().await {
        let is_full = chunk.len() >= CHUNK_BYTES_MAX;
        if channel.send(InvokeResponseBody::Raw(chunk.into())).is_err() {
            return;
        }
        if is_full {
            tokio::time::sleep(CHUNK_DELAY).await;
        }
    }
    // The page may already have closed.
    let _ = channel.send(InvokeResponseBody::Raw(Vec::new()));
}

/// Sends input to a stream, such as keystrokes or pointer events.
#[tauri::command]
async fn stream_write(
    window: State<'_, WindowState>,
    stream: u32,
    data: Vec<u8>,
) -> Result<(), CommandError> {
    let input = window
        .page()
        .streams
        .get(&stream)
        .map(|stream| stream.input.clone());
    // Input for a stream that has just closed is discarded; the UI is notified of the close separately.
    if let Some(input) = input {
        let _ = input.send(Bytes::from(data)).await;
    }
    Ok(())
}

/// Sets the terminal size of a shell.
#[tauri::command]
async fn stream_resize(
    window: State<'_, WindowState>,
    stream: u32,
    size: TerminalSize,
) -> Result<(), CommandError> {
    if let Some(stream) = window.page().streams.get(&stream) {
        stream.input.resize(size);
    }
    Ok(())
}

/// Closes a stream. The guest keeps running.
#[tauri::command]
async fn stream_close(window: State<'_, WindowState>, stream: u32) -> Result<(), CommandError> {
    window.page().streams.remove(&stream);
    Ok(())
}

/// Opens an address in the user's browser, if `allowed_url` allows it.
#[tauri::command]
async fn page_open(address: String) -> Result<(), CommandError> {
    let url = allowed_url(&address).ok_or_else(|| {
        malformed_request("only local ports, HTTPS URLs and HTTP URLs with an IP address can be opened")
    })?;

    open::that_detached(url).map_err(|error| {
        let mut failure = malformed_request(&format!("cannot open the browser: {error}"));
        failure.error = failure.error.with("why", "browser");
        failure
    })
}

/// Returns the URL for an allowed address: a loopback port, an HTTPS URL, or an HTTP URL with an IP address
/// (hosts have no certificate).
fn allowed_url(address: &str) -> Option<String> {
    if let Ok(socket_address) = address.parse::<SocketAddr>() {
        return socket_address
            .ip()
            .is_loopback()
            .then(|| format!("http://{socket_address}/"));
    }
    let url = tauri::Url::parse(address).ok()?;
    let is_http_to_ip =
        url.scheme() == "http" && url.host_str()?.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    (url.scheme() == "https" || is_http_to_ip).then(|| url.into())
}

/// Shows a page of the manual, such as `hosts.html#add-a-host`, in a window of its own.
#[tauri::command]
async fn manual_open(console: tauri::WebviewWindow, address: String) -> Result<(), CommandError> {
    show_manual(&console, &format!("/manual/{address}"))
        .map_err(|error| malformed_request(&format!("cannot open the manual: {error}")))
}

fn show_manual(console: &tauri::WebviewWindow, path: &str) -> tauri::Result<()> {
    if let Some(manual) = console.get_webview_window(MANUAL_WINDOW) {
        manual.navigate(console.url()?.join(path).map_err(tauri::Error::InvalidUrl)?)?;
        manual.unminimize()?;
        return manual.set_focus();
    }

    // The window stays in the manual: a link to the Internet opens in the user's browser.
    let stays_in_window = |url: &tauri::Url| {
        let Some(external) = allowed_url(url.as_str()) else {
            return true;
        };
        if let Err(error) = open::that_detached(external) {
            tracing::warn!(%error, "cannot open the browser");
        }
        false
    };

    WebviewWindowBuilder::new(console, MANUAL_WINDOW, tauri::WebviewUrl::App(path.into()))
        .title("Millpond manual")
        .inner_size(1200.0, 800.0)
        .prevent_overflow()
        .zoom_hotkeys_enabled(true)
        .disable_drag_drop_handler()
        .on_navigation(stays_in_window)
        .build()?;
    Ok(())
}

/// Shows the native file dialog. Returns the selected path, or `None` if the user cancels.
#[tauri::command]
async fn file_choose(parent: tauri::Window, title: String) -> Result<Option<String>, CommandError> {
    choose_path(parent, title, rfd::AsyncFileDialog::pick_file).await
}

/// Like [`file_choose`], for a folder.
#[tauri::command]
async fn folder_choose(parent: tauri::Window, title: String) -> Result<Option<String>, CommandError> {
    choose_path(parent, title, rfd::AsyncFileDialog::pick_folder).await
}

async fn choose_path<F>(
    parent: tauri::Window,
    title: String,
    pick: fn(rfd::AsyncFileDialog) -> F,
) -> Result<Option<String>, CommandError>
where
    F: Future<Output = Option<rfd::FileHandle>> + Send + 'static,
{
    let dialog = rfd::AsyncFileDialog::new().set_title(title).set_parent(&parent);
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // GUI toolkits can only open dialogs on the main thread. The receiver is gone if the app is exiting.
    let scheduled = parent.run_on_main_thread(move || drop(sender.send(pick(dialog))));
    scheduled.map_err(|error| malformed_request(&format!("cannot open the file dialog: {error}")))?;
    let Ok(selection) = receiver.await else {
        return Ok(None);
    };
    Ok(selection.await.map(|file| file.path().display().to_string()))
}

/// Shows a desktop notification. The text is escaped, so that user-chosen names are not interpreted as
/// markup.
#[tauri::command]
async fn notify(window: State<'_, WindowState>, title: String, text: String) -> Result<(), CommandError> {
    let task = tokio::task::spawn_blocking(move || {
        let mut notification = notify_rust::Notification::new();
        notification.summary(&title).body(&text);
        #[cfg(target_os = "linux")]
        notification
            .appname("Millpond")
            .icon("millpond")
            .body(&text.replace('&', "&amp;").replace('<', "&lt;"));
        // Must match the app id that the installer registers with Windows.
        #[cfg(windows)]
        notification.app_id("Millpond");
        notification.show()
    });
    match task.await {
        Ok(Ok(handle)) => window.retain_notification(handle),
        // Some desktops have no notification service; the UI shows the same information.
        Ok(Err(error)) => tracing::debug!(%error, "desktop notifications are unavailable"),
        Err(error) => tracing::debug!(%error, "notification task failed"),
    }
    Ok(())
}

/// Logs the startup time. The UI calls this after it has first rendered the pool.
#[tauri::command]
async fn window_drawn(window: State<'_, WindowState>) -> Result<(), CommandError> {
    let elapsed = window.started_at.elapsed();
    tracing::info!(target: "millpond::startup", elapsed_ms = elapsed.as_secs_f64() * 1000.0, "the pool is drawn");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browser_opens_only_loopback_https_and_ip_urls() {
        for (address, expected) in [
            ("127.0.0.1:8080", Some("http://127.0.0.1:8080/")),
            ("https://example.org/news", Some("https://example.org/news")),
            ("http://192.168.1.20:8080/", Some("http://192.168.1.20:8080/")),
            ("http://[fd00::7]:8080/", Some("http://[fd00::7]:8080/")),
            ("192.168.1.20:8080", None),
            ("http://example.org/", None),
            ("file:///etc/passwd", None),
        ] {
            assert_eq!(allowed_url(address).as_deref(), expected, "{address}");
        }
    }
}
