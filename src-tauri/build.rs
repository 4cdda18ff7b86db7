//! Builds the UI before the desktop app, because Tauri and the web console embed the contents of `ui/dist`.
//!
//! `MILLPOND_SKIP_UI_BUILD=1` uses the existing `ui/dist`, or writes a placeholder page if there is none.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, exit};
use std::time::SystemTime;

const SKIP_UI_BUILD_VAR: &str = "MILLPOND_SKIP_UI_BUILD";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed={SKIP_UI_BUILD_VAR}");
    if std::env::var_os("CARGO_FEATURE_WINDOW").is_none() && !cfg!(feature = "web-console") {
        return;
    }
    let ui = PathBuf::from("../ui");
    for source in [
        "src",
        "plugins",
        "public",
        "index.html",
        "package.json",
        "package-lock.json",
        "vite.config.ts",
        "tsconfig.json",
    ] {
        let source = ui.join(source);
        // Cargo treats a missing file as changed and would rerun this script on every build.
        if source.exists() {
            println!("cargo:rerun-if-changed={}", source.display());
        }
    }
    if std::env::var(SKIP_UI_BUILD_VAR).is_ok_and(|skip| skip == "1") {
        write_placeholder_page(&ui);
    } else {
        watch_optional_input(Path::new("../target/practice/practice.wasm"));
        watch_optional_input(Path::new("../target/manual/digest"));
        build_ui(&ui);
    }
    if cfg!(feature = "web-console")
        && let Err(error) = list_ui_files(&ui.join("dist"))
    {
        fail(&format!("cannot embed the UI: {error}"));
    }
    #[cfg(feature = "window")]
    tauri_build::build();
}

/// Copies the built UI, which another build may replace, and writes an expression that includes its files.
fn list_ui_files(dist: &Path) -> std::io::Result<()> {
    let out = PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default());
    let (mut entries, mut pending) = (Vec::new(), vec![String::new()]);
    while let Some(name) = pending.pop() {
        let path = dist.join(name.trim_start_matches('/'));
        if path.is_dir() {
            for entry in path.read_dir()? {
                pending.push(format!("{name}/{}", entry?.file_name().display()));
            }
            pending.sort();
        } else {
            let copy = format!("ui-file-{}", entries.len());
            std::fs::copy(path, out.join(&copy))?;
            entries.push(format!("({name:?}, include_bytes!({copy:?}))"));
        }
    }
    std::fs::write(out.join("ui_files.rs"), format!("&[{}]", entries.join(",\n")))
}

/// The UI embeds the practice pool's module and the manual once `make practice` and `make manual` have built them.
fn watch_optional_input(file: &Path) {
    // Cargo treats a file as changed if it is missing or younger than this script's run. An old, empty file
    // therefore stands for an input that is not built yet.
    let create_placeholder = || {
        std::fs::create_dir_all(file.with_file_name(""))?;
        std::fs::File::create(file)?.set_modified(SystemTime::UNIX_EPOCH)
    };
    if file.exists() || create_placeholder().is_ok() {
        println!("cargo:rerun-if-changed={}", file.display());
    }
}

fn build_ui(ui: &Path) {
    let installed_at = modified_time(&ui.join("node_modules/.package-lock.json"));
    let lockfile_modified_at = modified_time(&ui.join("package-lock.json"));
    if installed_at.is_none() || installed_at < lockfile_modified_at {
        npm(ui, &["ci", "--no-audit", "--no-fund"]);
    }
    npm(ui, &["run", "build"]);
}

fn npm(ui: &Path, arguments: &[&str]) {
    let program = if cfg!(windows) { "npm.cmd" } else { "npm" };
    let command_line = format!("npm {}", arguments.join(" "));
    let mut command = Command::new(program);
    command.args(arguments).current_dir(ui);
    if let Some(path) = path_with_provided_node() {
        command.env("PATH", path);
    }

    match command.output() {
        Ok(output) if output.status.success() => {}
        Ok(output) => {
            let text = [output.stdout, output.stderr].concat();
            for line in String::from_utf8_lossy(&text)
                .lines()
                .rev()
                .take(40)
                .collect::<Vec<_>>()
                .iter()
                .rev()
            {
                println!("cargo::error={line}");
            }
            fail(&format!(
                "cannot build the UI: `{command_line}` failed in ui/ ({})",
                output.status
            ));
        }
        Err(error) => fail(&format!(
            "cannot build the UI: cannot run `{command_line}` ({error}); install Node.js 18 or newer with npm \
             (`make setup`, or Debian's nodejs and npm), or set {SKIP_UI_BUILD_VAR}=1"
        )),
    }
}

/// Returns a `PATH` that starts with the Node.js that `host-runner/tools/setup.sh` provides where the system's is too old.
fn path_with_provided_node() -> Option<OsString> {
    let provided = Path::new("../target/tools/node/bin").canonicalize().ok()?;
    let inherited = std::env::var_os("PATH").unwrap_or_default();

    std::env::join_paths(std::iter::once(provided).chain(std::env::split_paths(&inherited))).ok()
}

fn write_placeholder_page(ui: &Path) {
    let dist = ui.join("dist");
    let page = dist.join("index.html");
    if page.exists() {
        return;
    }
    let text = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Millpond</title>\
         <p>This build has no UI because it was built with {SKIP_UI_BUILD_VAR}=1. Unset the variable and rebuild."
    );
    if let Err(error) = std::fs::create_dir_all(&dist).and_then(|()| std::fs::write(&page, text)) {
        fail(&format!("cannot write {}: {error}", page.display()));
    }
}

fn modified_time(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path)
        .and_then(|metadata| metadata.modified())
        .ok()
}

fn fail(reason: &str) -> ! {
    println!("cargo::error={reason}");
    exit(1)
}
