//! The rows that move data, each against the plain tool for the job.

use std::path::Path;
use std::process::Command;

use support::{AgentOptions, cache_dir, host_runner, run};

use crate::BenchResult;
use crate::pool::{Cost, Pool};

const ROUNDS: usize = 3;

pub fn upload(mib: u64) -> BenchResult<f64> {
    let pool = pool_with_disk(mib, &AgentOptions::default())?;

    let [upload, copy] = compare(
        &pool,
        [
            ("upload", "millpondctl image upload big disk.raw --wait"),
            ("upload_cp", "cp disk.raw copy; sync copy"),
        ],
        "millpondctl image delete big --yes; rm copy",
    )?;
    Ok(upload / copy)
}

pub fn export(mib: u64) -> BenchResult<f64> {
    let pool = pool_with_instance(mib)?;

    let [export, convert] = compare(
        &pool,
        [
            (
                "export",
                "millpondctl instance export big --format libvirt --to out",
            ),
            (
                "export_qemu_img",
                "qemu-img convert -O qcow2 disk.raw copy; sync copy",
            ),
        ],
        "qemu-img compare out/big-disk1.qcow2 copy; rm -r out copy",
    )?;
    Ok(export / convert)
}

pub fn back_up_unchanged(mib: u64) -> BenchResult<f64> {
    let pool = pool_with_instance(mib)?;
    let job = "millpondctl backup job run nightly --wait";
    let restic = "RESTIC_PASSWORD=x restic --quiet --repo plain --cache-dir cache";

    // The job's own time has just passed, so that it does not run meanwhile.
    pool.shell(&format!(
        "mkdir backups
        millpondctl backup job set nightly --to $PWD/backups --key-file key --time-zone UTC \
            --at $(date --utc --date '2 hours ago' +%H:%M)
        {job}; {restic} init; {restic} backup disk.raw"
    ))?;

    let [backup, plain] = compare(
        &pool,
        [
            ("unchanged_backup", job),
            ("unchanged_backup_restic", &format!("{restic} backup disk.raw")),
        ],
        "",
    )?;
    Ok(backup / plain)
}

pub fn copy_file(mib: u64) -> BenchResult<f64> {
    // The hosts have no network from which to get a container's kernel, so they start with a prepared image.
    let prepared = cache_dir("bench-containers")?;
    let prepare = Path::new(env!("CARGO_MANIFEST_DIR")).join("containers/prepare");
    run(Command::new(prepare).arg(host_runner()?).arg(&prepared))?;

    let state = tempfile::tempdir()?;
    run(Command::new("cp")
        .arg("-a")
        .arg(prepared.join("images"))
        .arg(state.path()))?;
    let options = AgentOptions {
        state_dir: Some(state.path().to_owned()),
        ..AgentOptions::default()
    };

    // A push needs room for the old file and the new one.
    let pool = pool_with_disk(mib, &options)?;
    pool.shell(&format!(
        "millpondctl instance create box --image localhost/plain:1 --memory 512MiB --disk {}MiB --port 18080:80
        millpondctl instance wait box",
        3 * mib + 64
    ))?;

    let [push, pull, http] = compare(
        &pool,
        [
            (
                "file_push",
                "millpondctl instance file push disk.raw box/srv/file",
            ),
            ("file_pull", "millpondctl instance file pull box/srv/file pulled"),
            (
                "file_http",
                "curl -sSf --noproxy '*' -o fetched http://127.0.0.1:18080/file",
            ),
        ],
        "cmp disk.raw pulled; cmp disk.raw fetched; rm pulled fetched",
    )?;
    Ok(push.max(pull) / http)
}

/// Returns a pool of one host, since a second would copy the images during a measurement.
fn pool_with_disk(mib: u64, options: &AgentOptions) -> BenchResult<Pool> {
    let pool = Pool::start(1, options)?;
    pool.write_disk("disk.raw", mib)?;
    Ok(pool)
}

fn pool_with_instance(mib: u64) -> BenchResult<Pool> {
    let pool = pool_with_disk(mib, &AgentOptions::default())?;
    pool.shell(&format!(
        "millpondctl image upload big disk.raw --wait
        millpondctl instance create big --image big --memory 256MiB --disk {mib}MiB --stopped"
    ))?;
    Ok(pool)
}

/// Runs the named scripts in turn, and `after_round` after each round. Prints the cost of each one's median run, and
/// returns its seconds.
fn compare<const N: usize>(
    pool: &Pool,
    scripts: [(&str, &str); N],
    after_round: &str,
) -> BenchResult<[f64; N]> {
    let mut runs = scripts.map(|(name, script)| (name, script, Vec::<Cost>::new()));
    for _ in 0..ROUNDS {
        for (_, script, costs) in &mut runs {
            costs.push(pool.measure(script)?);
        }
        pool.shell(after_round)?;
    }

    Ok(runs.map(|(name, _, mut costs)| {
        costs.sort_by(|left, right| left.seconds.total_cmp(&right.seconds));
        let median = costs[ROUNDS / 2];
        median.print(name);
        median.seconds
    }))
}
