//! Tests of the desktop app's real window: the main workflow over a real SSH session, as played by `make
//! demo`, and behaviour that depends on the desktop environment.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use support::{AppWindow, VirtualDisplay, WindowOptions, host_runner, wait_until_async};

/// Time allowed for the UI to react to an action.
const UI_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn template_dragged_onto_a_host_boots_an_instance() {
    let status = Command::new(env!("CARGO_BIN_EXE_demo")).status();
    assert!(status.expect("the demo starts").success());
}

#[test]
fn app_without_a_display_names_the_alternative_and_starts_no_agent() {
    let home = tempfile::tempdir().unwrap();
    let mut app = Command::new(host_runner().unwrap().with_file_name("millpond"));
    app.env_clear()
        .env("HOME", home.path())
        .env("XDG_RUNTIME_DIR", home.path());

    let output = app.output().unwrap();

    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(printed.contains("run `millpond serve`"), "{printed}");
    assert!(!home.path().join(".local/share/millpond/millpond.sqlite").exists());
}

/// Opens the window on a private display, with no agent and an optional extra environment variable.
async fn open_window(env_var: Option<(&str, &str)>) -> (AppWindow, VirtualDisplay, tempfile::TempDir) {
    open_window_in_home(
        tempfile::tempdir().expect("temporary directory is created"),
        env_var,
    )
    .await
}

async fn open_window_in_home(
    home: tempfile::TempDir,
    env_var: Option<(&str, &str)>,
) -> (AppWindow, VirtualDisplay, tempfile::TempDir) {
    let display = VirtualDisplay::start(1_280, 800, home.path()).expect("display starts");
    let no_agent = (
        "MILLPOND_AGENT_SOCKET".to_owned(),
        home.path().join("none.sock").into(),
    );
    let env_var = env_var.map(|(name, value)| (name.to_owned(), OsString::from(value)));
    let options = WindowOptions {
        app: host_runner()
            .expect("agent binary is built")
            .with_file_name("millpond"),
        home: home.path().to_owned(),
        environment: env_var.into_iter().chain([no_agent]).collect(),
        log: home.path().join("window.log"),
    };
    let window = AppWindow::open(&display, &options).await.expect("window opens");
    let rendered = window
        .wait_for_element("aside h2", "the details panel", UI_TIMEOUT)
        .await;
    rendered.expect("window is rendered");
    (window, display, home)
}

#[tokio::test]
async fn text_input_renders_when_the_gtk_input_method_is_missing() {
    let (window, display, _home) = open_window(Some(("GTK_IM_MODULE", "xim"))).await;
    window.click_element("header button:has(kbd)").await.unwrap();
    window
        .wait_for_element("dialog input", "the palette", UI_TIMEOUT)
        .await
        .unwrap();
    let before = display.pixels().unwrap();
    window.type_text("machine").await.unwrap();
    let changed = async || (display.pixels().unwrap() != before).then_some(());
    wait_until_async("the typed text is rendered", UI_TIMEOUT, changed)
        .await
        .unwrap();
    window.close().await.unwrap();
}

#[tokio::test]
async fn mouse_wheel_scrolls_the_page() {
    let (window, display, _home) = open_window(None).await;
    let make_scrollable = "const page = document.querySelector('main'); page.style.height = '200px'; \
                           return page.scrollHeight > page.clientHeight";
    assert_eq!(
        window.execute_script(make_scrollable, Vec::new()).await.unwrap(),
        true
    );
    display
        .scroll_at(window.centre_of("main").await.unwrap(), 3)
        .unwrap();
    let scrolled = async || {
        let top = window
            .execute_script("return document.querySelector('main').scrollTop", Vec::new())
            .await;
        top.unwrap().as_f64().filter(|top| *top > 0.0)
    };
    wait_until_async("the page has scrolled", UI_TIMEOUT, scrolled)
        .await
        .unwrap();
    window.close().await.unwrap();
}

#[tokio::test]
async fn window_follows_the_desktops_dark_theme() {
    let home = tempfile::tempdir().unwrap();
    // GNOME's dark style setting, stored with the keyfile backend so that no dconf daemon is needed.
    let settings = home.path().join(".config/glib-2.0/settings");
    std::fs::create_dir_all(&settings).unwrap();
    let dark = "[org/gnome/desktop/interface]\ncolor-scheme='prefer-dark'\n";
    std::fs::write(settings.join("keyfile"), dark).unwrap();
    let (window, _display, _home) = open_window_in_home(home, Some(("GSETTINGS_BACKEND", "keyfile"))).await;
    let is_dark = async || {
        let script = "return matchMedia('(prefers-color-scheme: dark)').matches";
        (window.execute_script(script, Vec::new()).await.unwrap() == true).then_some(())
    };
    wait_until_async("the UI detects the dark theme", UI_TIMEOUT, is_dark)
        .await
        .unwrap();
    window.close().await.unwrap();
}

#[tokio::test]
async fn second_launch_raises_the_existing_window() {
    let (window, _display, home) = open_window(None).await;
    let second = Command::new(host_runner().unwrap().with_file_name("millpond"))
        .env("HOME", home.path())
        .env_remove("XDG_DATA_HOME")
        .env_remove("MILLPOND_DATA_DIR")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&second.stdout);
    assert!(
        second.status.success() && stdout.contains("the existing window comes to the front"),
        "{second:?}"
    );
    let raised = async || {
        let log = std::fs::read_to_string(home.path().join("window.log")).unwrap();
        log.contains("a second launch brought this window to the front")
            .then_some(())
    };
    wait_until_async("the first window is raised", UI_TIMEOUT, raised)
        .await
        .unwrap();
    window.close().await.unwrap();
}
