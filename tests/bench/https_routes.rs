//! Compares a published name with a minimal HAProxy configuration, and counts the requests that fail during changes.
//!
//! An emulated guest could not keep up with either, so a second HAProxy answers in place of the instance, at its address.

use std::fs;
use std::time::Duration;

use api::{DomainSettings, NameTarget, PublishedName};
use support::{Process, run, wait_until_async};

use crate::BenchResult;
use crate::agent_host::{AgentHost, BOOT_TIMEOUT};

const ROUNDS: usize = 7;
const ROUND_DURATION: &str = "4s";
const OTHER_NAMES: usize = 20;
const SERVER_PORT: u16 = 8000;
const PEER_PORT: u16 = 8443;
const HOST_NAME: &str = "shop.millpond.internal";

pub async fn bench_https_routes() -> BenchResult<()> {
    let host = AgentHost::new();
    let id = host.create_instance("shop", None).await;
    let address = host
        .wait_until_ready(id)
        .await
        .address
        .ok_or("the instance has no address")?;
    run(host
        .netns
        .command("ip")
        .args(["address", "add", &format!("{address}/32"), "dev", "lo"]))?;

    let name = PublishedName {
        target: NameTarget::Instance {
            id,
            port: SERVER_PORT,
            uses_tls: false,
        },
        is_public: false,
    };
    let server = format!(
        "frontend app\n  bind {address}:{SERVER_PORT}\n  http-request return status 200 content-type text/plain string ok"
    );
    let _server = start_haproxy(&host, "server", &server)?;
    host.client
        .set_domain(&host.context, &DomainSettings::default())
        .await?;
    host.client.publish_name(&host.context, "shop", &name).await?;
    let answers = async || {
        host.client
            .domain(&host.context)
            .await
            .ok()?
            .names
            .first()?
            .answers
            .then_some(())
    };
    wait_until_async("the name answers", BOOT_TIMEOUT, answers).await?;

    let certificate = host.netns.dir().join("peer.pem");
    fs::write(
        &certificate,
        host.exec("sh", &["-c", "cat /run/host-runner/services/*.pem"]),
    )?;
    let peer = format!(
        "frontend https\n  bind :{PEER_PORT} ssl crt {} alpn h2,http/1.1\n  option forwardfor\n  http-request set-header X-Forwarded-Proto https\n  \
         use_backend shop if {{ req.hdr(host) -i {HOST_NAME} }}\nbackend shop\n  server shop {address}:{SERVER_PORT}",
        certificate.display()
    );
    let _peer = start_haproxy(&host, "peer", &peer)?;

    bench_changes(&host, &name)?;

    // Alternating rounds share whatever else slows the computer down.
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        ratios.push(
            generate_load(&host, 443, ROUND_DURATION)?.rate
                / generate_load(&host, PEER_PORT, ROUND_DURATION)?.rate,
        );
    }
    ratios.sort_by(f64::total_cmp);
    println!("bench https_route_vs_haproxy {:.3} ratio", ratios[ROUNDS / 2]);
    Ok(())
}

/// Adds other names and replaces the certificate under load.
fn bench_changes(host: &AgentHost, name: &PublishedName) -> BenchResult<()> {
    let certificate = || host.exec("sh", &["-c", "ls /run/host-runner/services/*.pem"]);
    let before = certificate();

    let change = async || -> BenchResult<()> {
        for number in 0..OTHER_NAMES {
            host.client
                .publish_name(&host.context, &format!("other-{number}"), name)
                .await?;
            if number == OTHER_NAMES / 2 {
                host.client
                    .remove_certificate(&host.context, api::POOL_DOMAIN_ID)
                    .await?;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    };

    let load = std::thread::scope(|scope| {
        let load = scope.spawn(|| generate_load(host, 443, "25s").map_err(|error| error.to_string()));
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(change()))?;
        BenchResult::Ok(load.join().map_err(|_| "the load generator panicked")??)
    })?;

    if certificate() == before {
        return Err("the certificate was not renewed".into());
    }
    println!("bench https_route_failed_requests {} requests", load.failures);
    Ok(())
}

fn start_haproxy(host: &AgentHost, name: &str, sections: &str) -> BenchResult<Process> {
    let config = host.netns.dir().join(format!("{name}.cfg"));
    let defaults = "defaults\n  mode http\n  timeout connect 5s\n  timeout client 1m\n  timeout server 1m";
    fs::write(&config, format!("{defaults}\n{sections}\n"))?;

    let mut command = host.netns.command("haproxy");
    Ok(Process::start(
        name,
        command.arg("-f").arg(&config),
        &config.with_extension("log"),
    )?)
}

struct Load {
    /// Requests per second.
    rate: f64,
    failures: u64,
}

fn generate_load(host: &AgentHost, port: u16, duration: &str) -> BenchResult<Load> {
    let line = format!("-t1 -c32 --timeout 10s -d{duration} https://127.0.0.1:{port}/ -H");
    let report = run(host
        .netns
        .command("wrk")
        .args(line.split(' '))
        .arg(format!("Host: {HOST_NAME}")))?;
    let after = |label: &str| report.lines().find_map(|line| line.trim().strip_prefix(label));

    // Such as `connect 0, read 2, write 0, timeout 0`.
    let counts = [after("Socket errors:"), after("Non-2xx or 3xx responses:")]
        .into_iter()
        .flatten();
    let failures = counts
        .flat_map(|text| text.split([' ', ',']))
        .filter_map(|word| word.parse::<u64>().ok());
    Ok(Load {
        rate: after("Requests/sec:")
            .ok_or("wrk reports no rate")?
            .trim()
            .parse()?,
        failures: failures.sum(),
    })
}
