//! Loads the built-in stack templates from the source tree, and caches the Python wheels that the Spark
//! template installs.

use std::path::{Path, PathBuf};
use std::process::Command;

use api::StackTemplate;
use support::run;

pub const POSTGRESQL: &str = "host-runner/crates/shared/catalogue/stacks/postgresql.toml";
pub const SPARK: &str = "host-runner/crates/shared/catalogue/stacks/spark.toml";
/// A Spark job. It takes the number of workers and prints `sum: 499500 from` followed by their names.
pub const JOB: &str = include_str!("job.py");

/// Parses a template file, given its path from the repository root.
pub fn load_template(file: &str) -> StackTemplate {
    const AS_JSON: &str =
        "import json, sys, tomllib; print(json.dumps(tomllib.load(open(sys.argv[1], 'rb'))))";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    let json =
        run(Command::new("python3").args(["-c", AS_JSON]).arg(path)).expect("convert the TOML to JSON");
    serde_json::from_str(&json).expect("parse the template")
}

/// Returns cargo's target directory.
pub fn target_dir() -> &'static Path {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent();
    target.expect("the temporary directory is inside the target directory")
}

/// Returns a directory with the pyspark version that the template pins, and its dependencies. It is cached
/// because the download is half a gigabyte.
pub fn wheels_dir() -> PathBuf {
    const FETCH: &str = r#"[ -d "$1" ] && exit
rm -rf "$1.part"
python3 -m venv "$1.part/pip"
"$1.part/pip/bin/pip" wheel --quiet --no-cache-dir --wheel-dir "$1.part" "pyspark==$2.*"
rm -r "$1.part/pip"
mv "$1.part" "$1""#;
    let spark = load_template(SPARK);
    let pinned = spark.roles[0].script.split_once("pyspark==");
    let (version, _) =
        (pinned.and_then(|(_, rest)| rest.split_once(".*"))).expect("the template pins a minor version");
    let cache = target_dir().join("tests");
    std::fs::create_dir_all(&cache).expect("create the cache directory");
    let dir = cache.join(format!("pyspark-{version}"));
    let mut fetch = Command::new("flock");
    fetch.arg(cache.join("pyspark.lock"));
    run(fetch.args(["sh", "-ec", FETCH, "sh"]).arg(&dir).arg(version)).expect("download pyspark");
    dir
}
