//! Development server: serves the UI and its commands over HTTP on loopback, so that developers and tests can
//! run the app in a browser.
//!
//! Unlike `millpond serve`, it needs no WebKit, reads the UI from a directory, and prints a URL whose token
//! can be used repeatedly.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

use axum::Router;
use clap::Parser;
use millpond_backend::app::App;
use millpond_backend::cli::CommonOptions;
use millpond_server::{DEFAULT_SESSION_HOURS, Listener, LoginLinks, ServerAccess};
use tokio::net::TcpListener;
use tower_http::services::ServeDir;

/// Serves the Millpond UI to a browser on this computer.
#[derive(Debug, Parser)]
#[command(name = "millpond-dev-server", version)]
struct Options {
    #[command(flatten)]
    common: CommonOptions,
    /// TCP port on 127.0.0.1; 0 picks a free port
    #[arg(long, env = "MILLPOND_DEV_PORT", default_value_t = 4170)]
    port: u16,
    /// Directory that contains the built UI
    #[arg(long, value_name = "DIR", default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../ui/dist"))]
    page: PathBuf,
}

type BoxError = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    options.common.init_logging();
    match serve(options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!(
                "millpond-dev-server: {}",
                millpond_backend::error_chain::error_chain(&*error)
            );
            ExitCode::FAILURE
        }
    }
}

async fn serve(options: Options) -> Result<(), BoxError> {
    let data_dir = options.common.data_dir()?;
    let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, options.port))).await?;
    let app = App::start_on_system(&data_dir).await?;
    let access = ServerAccess::new(LoginLinks::new(&data_dir), DEFAULT_SESSION_HOURS, None);
    let (address, token) = (listener.local_addr()?, access.create_permanent_token());
    println!("millpond-dev-server listening on http://{address}/?token={token}");
    let ui_files = Router::new().fallback_service(ServeDir::new(options.page));
    millpond_server::serve(Listener::plain(listener), app, ui_files, access).await;
    Ok(())
}
