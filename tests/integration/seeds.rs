//! Runs seeded random tests, several at a time, because each spends most of its time waiting.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns the number in an environment variable, or `default` if there is none.
pub fn env_number(name: &str, default: u64) -> u64 {
    let text = std::env::var(name).ok();
    text.and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Runs `test` for `SEEDS` seeds starting at `FROM`, `JOBS` at a time. Returns each seed's result, which is
/// `None` if the test panicked.
pub fn run_seeds<T: Send>(
    default_seeds: u64,
    test: impl AsyncFn(u64) -> T + Sync,
) -> BTreeMap<u64, Option<T>> {
    let from = env_number("FROM", 1);
    let (next, end) = (AtomicU64::new(from), from + env_number("SEEDS", default_seeds));
    let run = |seed: u64| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("runtime is built");
        let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(Box::pin(test(seed))))).ok();
        eprintln!(
            "seed {seed} {}",
            if result.is_some() { "finished" } else { "FAILED" }
        );
        (seed, result)
    };
    let work = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        seeds.take_while(|seed| *seed < end).map(run).collect::<Vec<_>>()
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..env_number("JOBS", 3)).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("worker thread finishes"))
            .collect()
    })
}

/// Returns the seeds whose test panicked.
pub fn failed_seeds<T>(results: &BTreeMap<u64, Option<T>>) -> Vec<u64> {
    let failed = results.iter().filter(|(_, result)| result.is_none());
    failed.map(|(seed, _)| *seed).collect()
}
