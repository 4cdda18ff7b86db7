//! The commands over Tauri's IPC: the same router as everywhere, and channels for what is pushed.

use std::borrow::Cow;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::RequestContext;
use api::client::ssh::TerminalSize;
use bytes::Bytes;
use millpond::app::App;
use millpond::cli::asked_to_end;
use millpond::commands::{dispatch, malformed, refused};
use millpond::contract::{Call, CommandError, WindowEvent};
use millpond::page::with_opening;
use millpond::streams::{self, Input, Output, PIECE_BYTES_MAX, Shown};
use notify_rust::NotificationHandle;
use serde_json::Value;
use tauri::http::Response;
use tauri::http::header::CONTENT_TYPE;
use tauri::ipc::{Channel, InvokeResponseBody};
use tauri::{AppHandle, DragDropEvent, LogicalPosition, Manager as _, State, WebviewWindowBuilder};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

/// How many consoles and screens a window may have open.
const STREAMS_MAX: usize = 64;

/// How many notifications of the desktop are kept.
const SAID_MAX: usize = 20;

/// Tauri's channels do not push back, so a guest that prints without end is slowed to what the window can draw: 2 MiB a second.
const PIECE_PAUSE: Duration = Duration::from_millis(8);

/// Shows the window until it is closed. `opened` is given its handle.
pub fn show(app: Arc<App>, started: Instant, opened: impl FnOnce(AppHandle)) -> tauri::Result<()> {
    let stopping = app.stopping().clone();
    let window = tauri::Builder::default()
        .manage(Window {
            app: Arc::clone(&app),
            started,
            page: Mutex::default(),
            said: Mutex::default(),
        })
        .setup(move |setup| {
            for config in &setup.config().app.windows {
                let app = Arc::clone(&app);
                WebviewWindowBuilder::from_config(setup, config)?
                    .on_web_resource_request(move |_, answer| bring_opening(&app, answer))
                    .build()?;
            }
            Ok(())
        })
        .on_window_event(|window, event| {
            if let tauri::WindowEvent::DragDrop(DragDropEvent::Drop { paths, position }) = event {
                let at = position.to_logical(window.scale_factor().unwrap_or(1.0));
                window.state::<Window>().take_dropped(paths, at);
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
            file_choose,
            notify,
            window_drawn
        ])
        .build(tauri::generate_context!())?;
    let handle = window.handle().clone();
    opened(handle.clone());
    tauri::async_runtime::spawn(async move {
        tokio::select! {
            () = asked_to_end() => handle.exit(0),
            () = stopping.cancelled() => {}
        }
    });
    #[cfg(target_os = "linux")]
    let _followed = crate::dark_desktop::follow();
    window.run_return(|_, _| {});
    Ok(())
}

/// Writes what a window shows first into its page, so that the page asks for nothing before its first frame.
fn bring_opening(app: &App, answer: &mut Response<Cow<'static, [u8]>>) {
    let is_page = answer
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if !is_page {
        return;
    }
    // Tauri answers on the runtime's own threads, and takes no future here.
    let opening = tokio::task::block_in_place(|| tauri::async_runtime::block_on(app.opening()));
    match with_opening(answer.body(), &opening) {
        Ok(page) => *answer.body_mut() = Cow::Owned(page),
        // The page asks by itself then.
        Err(error) => tracing::warn!(%error, "the page opens without a first picture"),
    }
}

/// The window, and what the page in it holds.
struct Window {
    app: Arc<App>,
    started: Instant,
    page: Mutex<Page>,
    /// What the desktop was to say last: GNOME takes it back when its sender is gone.
    said: Mutex<VecDeque<NotificationHandle>>,
}

/// What one page holds. A reload makes another page, and all this ends.
#[derive(Default)]
struct Page {
    events: Option<Channel<WindowEvent>>,
    _events_end: Option<DropGuard>,
    streams: HashMap<u32, OpenStream>,
    last_stream: u32,
}

struct OpenStream {
    input: Input,
    _close: DropGuard,
}

impl Window {
    /// Tells the page of a file from the file manager; of several, of the first.
    fn take_dropped(&self, paths: &[PathBuf], at: LogicalPosition<f64>) {
        let (Some(path), Some(events)) = (paths.first(), self.page().events.clone()) else {
            return;
        };
        let path = path.display().to_string();
        if let Err(error) = events.send(WindowEvent::FileDropped {
            path,
            x: at.x,
            y: at.y,
        }) {
            tracing::debug!(%error, "the page is gone");
        }
    }

    fn keep_said(&self, handle: NotificationHandle) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        said.truncate(SAID_MAX - 1);
        said.push_front(handle);
    }

    fn page(&self) -> MutexGuard<'_, Page> {
        self.page.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Does a command; `call` is a `Call` of the contract.
#[tauri::command]
async fn call(window: State<'_, Window>, call: Value) -> Result<Value, CommandError> {
    let call: Call = serde_json::from_value(call).map_err(|error| malformed(&error.to_string()))?;
    dispatch(&window.app, call).await
}

/// Sends the page every event from now on. A page asks once: what an earlier page had open ends here.
#[tauri::command]
async fn subscribe(window: State<'_, Window>, channel: Channel<WindowEvent>) -> Result<(), CommandError> {
    let mut subscription = window.app.pool().subscribe();
    let ended = window.app.stopping().child_token();
    *window.page() = Page {
        events: Some(channel.clone()),
        _events_end: Some(ended.clone().drop_guard()),
        ..Page::default()
    };
    window.app.spawn(async move {
        loop {
            let event = tokio::select! {
                () = ended.cancelled() => return,
                event = subscription.next() => event,
            };
            let Some(event) = event else { return };
            if let Err(error) = channel.send(WindowEvent::clone(&event)) {
                tracing::debug!(%error, "the page is gone");
                return;
            }
        }
    });
    Ok(())
}

/// Opens a console, a screen or a shell: its bytes come through `channel`, an empty piece last. Answers the number to write with.
#[tauri::command]
async fn stream_open(
    window: State<'_, Window>,
    shown: Shown,
    machine: Uuid,
    request_id: String,
    channel: Channel<InvokeResponseBody>,
) -> Result<u32, CommandError> {
    let context = RequestContext::new(request_id);
    let opened = streams::open(&window.app, &context, machine, shown)
        .await
        .map_err(|error| refused(&error, None, &context))?;
    let ended = CancellationToken::new();
    let number = {
        let mut page = window.page();
        if page.streams.len() >= STREAMS_MAX {
            return Err(malformed("this window has too many consoles and screens open"));
        }
        page.last_stream = page.last_stream.wrapping_add(1);
        let number = page.last_stream;
        page.streams.insert(
            number,
            OpenStream {
                input: opened.input,
                _close: ended.clone().drop_guard(),
            },
        );
        number
    };
    window.app.spawn(async move {
        tokio::select! {
            () = ended.cancelled() => {}
            () = print(opened.output, channel) => {}
        }
    });
    Ok(number)
}

async fn print(mut output: Output, channel: Channel<InvokeResponseBody>) {
    while let Some(piece) = output.next().await {
        let full = piece.len() >= PIECE_BYTES_MAX;
        if channel.send(InvokeResponseBody::Raw(piece.into())).is_err() {
            return;
        }
        if full {
            tokio::time::sleep(PIECE_PAUSE).await;
        }
    }
    // The page may be gone already.
    let _ = channel.send(InvokeResponseBody::Raw(Vec::new()));
}

/// Types into a console, or moves the pointer of a screen.
#[tauri::command]
async fn stream_write(window: State<'_, Window>, stream: u32, data: Vec<u8>) -> Result<(), CommandError> {
    let input = window
        .page()
        .streams
        .get(&stream)
        .map(|stream| stream.input.clone());
    // What is typed into one that has just ended is lost like a letter to a closed door; the page knows that it ended.
    if let Some(input) = input {
        let _ = input.send(Bytes::from(data)).await;
    }
    Ok(())
}

/// Tells a shell how large its terminal is.
#[tauri::command]
async fn stream_resize(
    window: State<'_, Window>,
    stream: u32,
    size: TerminalSize,
) -> Result<(), CommandError> {
    if let Some(stream) = window.page().streams.get(&stream) {
        stream.input.resize(size);
    }
    Ok(())
}

/// Closes a console or a screen; the guest goes on.
#[tauri::command]
async fn stream_close(window: State<'_, Window>, stream: u32) -> Result<(), CommandError> {
    window.page().streams.remove(&stream);
    Ok(())
}

/// Shows a page in the person's browser: what a port of this computer serves, or one of the web that is read over HTTPS.
#[tauri::command]
async fn page_open(address: String) -> Result<(), CommandError> {
    let page = page_at(&address).ok_or_else(|| {
        malformed("only this computer's own ports, pages over HTTPS and machines' addresses are opened")
    })?;
    open::that_detached(page).map_err(|error| malformed(&format!("no browser opens: {error}")))
}

/// The page that is meant: at a port of this computer, over HTTPS, or at a machine's address, which has no certificate.
fn page_at(address: &str) -> Option<String> {
    if let Ok(own) = address.parse::<SocketAddr>() {
        return own.ip().is_loopback().then(|| format!("http://{own}/"));
    }
    let page = tauri::Url::parse(address).ok()?;
    let is_machine = page.scheme() == "http"
        && page
            .host_str()?
            .trim_matches(['[', ']'])
            .parse::<IpAddr>()
            .is_ok();
    (page.scheme() == "https" || is_machine).then(|| page.into())
}

/// Asks the person for a file of this computer, in the desktop's own dialog. Answers its path; nothing where they chose none.
#[tauri::command]
async fn file_choose(parent: tauri::Window, title: String) -> Result<Option<String>, CommandError> {
    let dialog = rfd::AsyncFileDialog::new().set_title(title).set_parent(&parent);
    let (tell, opened) = tokio::sync::oneshot::channel();
    // Toolkits open dialogs on their own thread alone. Nobody listens where the app is ending.
    let asked = parent.run_on_main_thread(move || drop(tell.send(dialog.pick_file())));
    asked.map_err(|error| malformed(&format!("no dialog opens: {error}")))?;
    let Ok(choosing) = opened.await else {
        return Ok(None);
    };
    Ok(choosing.await.map(|file| file.path().display().to_string()))
}

/// Has the desktop say something to a person who looks elsewhere. Names of theirs are no markup.
#[tauri::command]
async fn notify(window: State<'_, Window>, title: String, text: String) -> Result<(), CommandError> {
    let said = tokio::task::spawn_blocking(move || {
        let mut notification = notify_rust::Notification::new();
        notification.summary(&title).body(&text);
        #[cfg(target_os = "linux")]
        notification
            .appname("Millpond")
            .icon("millpond")
            .body(&text.replace('&', "&amp;").replace('<', "&lt;"));
        // As the installer has told Windows.
        #[cfg(windows)]
        notification.app_id("Millpond");
        notification.show()
    });
    match said.await {
        Ok(Ok(handle)) => window.keep_said(handle),
        // Some desktops have nobody who says it; the window shows the same.
        Ok(Err(error)) => tracing::debug!(%error, "the desktop takes no notifications"),
        Err(error) => tracing::debug!(%error, "a notification broke off"),
    }
    Ok(())
}

/// The page has drawn its first pool.
#[tauri::command]
async fn window_drawn(window: State<'_, Window>) -> Result<(), CommandError> {
    let started = window.started.elapsed();
    tracing::info!(target: "millpond::startup", elapsed_ms = started.as_secs_f64() * 1000.0, "the pool is drawn");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_open_at_own_ports_over_https_and_at_machines_addresses() {
        for (address, page) in [
            ("127.0.0.1:8080", Some("http://127.0.0.1:8080/")),
            ("https://example.org/news", Some("https://example.org/news")),
            ("http://192.168.1.20:8080/", Some("http://192.168.1.20:8080/")),
            ("http://[fd00::7]:8080/", Some("http://[fd00::7]:8080/")),
            ("192.168.1.20:8080", None),
            ("http://example.org/", None),
            ("file:///etc/passwd", None),
        ] {
            assert_eq!(page_at(address).as_deref(), page, "{address}");
        }
    }
}
