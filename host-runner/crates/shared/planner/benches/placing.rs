//! Scheduler benchmarks at several pool sizes: selecting one host, evaluating every host (as the UI does for
//! a drag) and filling a pool. Run with `cargo bench -p planner`.

mod synthetic;

use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use planner::Pool;
use planner::placement::{PlacementRequest, Policy, choose, choose_host, evaluate_hosts, passes_filters};
use planner::state::{HostIndex, InstanceIndex};

const POOL_SIZES: [usize; 3] = [10, 100, 1_000];

#[expect(
    clippy::panic,
    reason = "an invalid synthetic inventory is a bug in the benchmark"
)]
fn empty_pool(hosts: usize) -> Pool {
    Pool::new(&synthetic::inventory(hosts, 7), 0).unwrap_or_else(|err| panic!("{err}"))
}

fn filled_pool(hosts: usize) -> Pool {
    let mut pool = empty_pool(hosts);
    place_all(&mut pool);
    pool
}

fn place_all(pool: &mut Pool) {
    let policy = Policy::default();
    let instances: Vec<InstanceIndex> = pool.instances().map(|(instance, _)| instance).collect();
    for instance in instances {
        pool.refresh_index();
        if let Some(host) = choose_host(&PlacementRequest::of(pool, instance), &policy) {
            pool.assign(instance, host);
        }
    }
}

fn bench_placement(criterion: &mut Criterion) {
    let policy = Policy::default();
    let mut group = criterion.benchmark_group("placing");
    for hosts in POOL_SIZES {
        let mut pool = filled_pool(hosts);
        pool.refresh_index();
        let spec = pool.instance(InstanceIndex(1)).asked.clone();
        let request = PlacementRequest::new(&pool, &spec);
        group.bench_function(BenchmarkId::new("passes", hosts), |bencher| {
            bencher.iter(|| passes_filters(&request.on(HostIndex(3))));
        });
        group.bench_function(BenchmarkId::new("choose", hosts), |bencher| {
            bencher.iter(|| choose(&request, &policy));
        });
        group.bench_function(BenchmarkId::new("verdicts", hosts), |bencher| {
            bencher.iter(|| evaluate_hosts(&request, &policy));
        });
    }
    group.finish();
}

fn bench_fill(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("filling");
    group.sample_size(10);
    for hosts in POOL_SIZES {
        let empty = empty_pool(hosts);
        group.bench_function(BenchmarkId::from_parameter(hosts), |bencher| {
            bencher.iter_batched(
                || empty.clone(),
                |mut pool| place_all(&mut pool),
                criterion::BatchSize::LargeInput,
            );
        });
    }
    group.finish();
}

criterion_group!(benches, bench_placement, bench_fill);
criterion_main!(benches);
