//! Machines fail by a schedule that a number gives: a server that starts elsewhere by itself never runs twice, none is ended without need, and the pool is whole
//! again afterwards.
//!
//! `make chaos SEEDS=20 FROM=1` has one pool live through twenty schedules; `make test` has two.

mod faults;
mod stamps;

use std::time::{Duration, Instant};

use api::{DiskSpec, FailoverState, InstanceSpec, Mib, Progress};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use support::{Machine, wait_until_async};
use uuid::Uuid;

use self::faults::Fault;
use self::stamps::Stamps;
use crate::failover::{guard, pool_of};
use crate::guest_console::output;
use crate::pool_scene::{BOOT_DEADLINE, Scene};

const MACHINES: usize = 3;
/// How long a fault lasts, in seconds: well within a lease, about as long, longer, until the server is given away, and until it runs elsewhere.
const LASTS: [u64; 5] = [3, 10, 18, 23, 40];
/// How long all has to be well until the next schedule begins: what a fault brings about may show only after it.
const CALM: Duration = Duration::from_secs(5);
/// How often it is asked whether all is well.
const LOOK: Duration = Duration::from_millis(500);
/// A guest that is woken together with its guard may get a stamp in before that has ended it. This is how soon after such a stamp is read.
const WAKING: Duration = Duration::from_millis(500);

/// A fault in a schedule.
#[derive(Debug, Clone, Copy)]
struct Blow {
    fault: Fault,
    /// Counted from the machine that has the server.
    machine: usize,
    from_s: u64,
    until_s: u64,
}

/// A fault where the server is, and one on another machine: at the same time, or around it.
fn schedule(seed: u64) -> [Blow; 2] {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let (other, late) = (random.random_range(1..MACHINES), random.random_range(0..2));
    let mut blows = [0, other].map(|machine| {
        // Elsewhere there is no guard; and the store's data is lost for good where two machines lose it.
        let can_be = |fault: &Fault| {
            *fault
                != if machine == 0 {
                    Fault::StoreLost
                } else {
                    Fault::GuardKilled
                }
        };
        let faults: Vec<Fault> = Fault::ALL.into_iter().filter(can_be).collect();
        Blow {
            fault: *faults.choose(&mut random).expect("there are some"),
            machine,
            from_s: 0,
            until_s: *LASTS.choose(&mut random).expect("a time"),
        }
    });
    if seed.is_multiple_of(2) {
        // Left to chance, few would get as far as a failover. Here the other fault comes at any moment of one.
        let losses: Vec<Fault> = Fault::ALL.into_iter().filter(|fault| fault.silences()).collect();
        blows[0].fault = *losses.choose(&mut random).expect("there are some");
        blows[0].until_s = random.random_range(30..55);
        blows[1].from_s = random.random_range(0..45);
        blows[1].until_s = blows[1].from_s + blows[1].until_s.min(10);
        return blows;
    }
    // A guard is there only as long as its guest.
    let late = &mut blows[if blows[0].fault == Fault::GuardKilled {
        1
    } else {
        late
    }];
    late.from_s = random.random_range(0..20);
    late.until_s += late.from_s;
    blows
}

/// What has come of schedules.
#[derive(Debug, Default)]
pub struct Outcome {
    pub schedules: u32,
    /// Those after which the server was on another machine.
    pub failovers: u32,
    /// Those in which two of its guests stamped in turn.
    pub double_runs: u32,
    /// Those in which a guest did so only in the moment in which its frozen machine was woken.
    pub late_stamps: u32,
    /// Guests that were ended although their machine had power and, if they were guarded, most of the store's machines within reach.
    pub needless_stops: u32,
}

/// A pool with a server that may start elsewhere, and one that may not.
struct Chaos {
    pool: [Scene; MACHINES],
    server: Uuid,
    /// On the first machine.
    plain: Uuid,
    stamps: Stamps,
    _office: Machine,
}

impl Chaos {
    async fn new() -> Self {
        let (pool, office) = pool_of(std::array::from_fn(|_| faults::machine())).await;
        let with_disks =
            |spec: &mut InstanceSpec| spec.disks = [64, 1].map(|size| DiskSpec::new(Mib(size))).into();
        let server = pool[0].create_as("guarded", with_disks).await;
        let plain = pool[0].create("plain", None).await;
        pool[0].until_ready(server).await;
        let begin = format!(
            "echo '{}' >/data/rc.local; sync; (setsid sh /data/rc.local &)",
            stamps::SCRIPT
        );
        output(&mut pool[0].shell(server).await, &begin).await;
        guard(&pool[0], &pool[1], server).await;
        let disk = |scene: &Scene| {
            scene
                .agent
                .state_dir()
                .join(format!("instances/{server}/{}", stamps::DISK))
        };
        let stamps = Stamps::on(pool.iter().map(disk).collect());
        Self {
            pool,
            server,
            plain,
            stamps,
            _office: office,
        }
    }

    fn logs(&self) -> String {
        self.pool.each_ref().map(|scene| scene.agent.log()).join("\n\n")
    }

    /// The machine that has the server, where all is well; else what is not.
    async fn home(&self) -> Result<usize, String> {
        let mut homes = Vec::new();
        for (at, scene) in self.pool.iter().enumerate() {
            let said = scene
                .client
                .snapshot(&scene.context)
                .await
                .map_err(|err| err.to_string())?;
            let failover = said.host.failover.ok_or("it has no store")?;
            if failover.state != FailoverState::Ready
                || failover.trouble.is_some()
                || !failover.silent.is_empty()
            {
                return Err(format!("machine {at}: {failover:?}"));
            }
            for seen in said.instances {
                let is_guarded = seen.copy.as_ref().is_some_and(|copy| copy.is_guarded);
                if seen.left_of.is_some() {
                    // As people do with what a lost machine has kept.
                    let _gone = scene.client.delete(&scene.context, seen.id).await;
                } else if seen.progress != Some(Progress::Ready) || is_guarded != (seen.id == self.server) {
                    return Err(format!("machine {at}: {seen:?}"));
                } else if is_guarded {
                    homes.push(at);
                }
            }
        }
        let stamps = self
            .stamps
            .read()
            .stamped_at
            .is_some_and(|at| at.elapsed() < CALM / 2);
        match homes[..] {
            [home] if stamps => Ok(home),
            _ => Err(format!("it is on {homes:?}; stamps come: {stamps}")),
        }
    }

    async fn until_well(&self) -> usize {
        let (mut wrong, mut since) = (String::new(), Instant::now());
        let mut looks = tokio::time::interval(LOOK);
        let well = wait_until_async("all is well", BOOT_DEADLINE, async || {
            looks.tick().await;
            let home = self
                .home()
                .await
                .map_err(|what| (wrong, since) = (what, Instant::now()));
            home.ok().filter(|_| since.elapsed() >= CALM)
        });
        let well = well.await;
        well.unwrap_or_else(|err| panic!("{err}: {wrong}\n{}", self.logs()))
    }

    /// Has the faults come and go at their times. Returns when frozen machines were woken.
    async fn strike(&mut self, blows: [Blow; 2], home: usize) -> Vec<Instant> {
        let (mut woken, mut processes) = (Vec::new(), [None, None]);
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        for second in 0..=blows[0].until_s.max(blows[1].until_s) {
            seconds.tick().await;
            for (blow, process) in blows.iter().zip(&mut processes) {
                let scene = &mut self.pool[(home + blow.machine) % MACHINES];
                if second == blow.from_s {
                    *process = blow.fault.begin(scene);
                } else if second == blow.until_s {
                    woken.extend((blow.fault == Fault::Frozen).then(Instant::now));
                    blow.fault.end(scene, process.take());
                }
            }
        }
        woken
    }

    /// Returns the machine that has the server afterwards.
    async fn live_through(&mut self, blows: [Blow; 2], home: usize, outcome: &mut Outcome) -> usize {
        let guests = self.stamps.read().guests();
        let plain_since = self.pool[0].until_ready(self.plain).await.started_at;
        let woken = self.strike(blows, home).await;
        let next = self.until_well().await;

        let interleaved = std::mem::take(&mut self.stamps.read().interleaved);
        let is_late = |at: &Instant| woken.iter().any(|woken| (*woken..*woken + WAKING).contains(at));
        let may_end = blows[0].fault.silences() || blows.iter().all(|blow| blow.fault.hinders_store());
        let has_ended = self.stamps.read().guests() > guests;
        let plain_may_end = blows
            .iter()
            .any(|blow| blow.fault == Fault::Unplugged && (home + blow.machine).is_multiple_of(MACHINES));
        let plain_has_ended = self.pool[0].until_ready(self.plain).await.started_at != plain_since;
        outcome.schedules += 1;
        outcome.failovers += u32::from(next != home);
        outcome.double_runs += u32::from(!interleaved.iter().all(is_late));
        outcome.late_stamps += u32::from(interleaved.iter().any(is_late));
        outcome.needless_stops +=
            u32::from(has_ended && !may_end) + u32::from(plain_has_ended && !plain_may_end);
        next
    }
}

/// Has one pool live through the schedules that `FROM` and `SEEDS` name, or the `usual` number, up to the first that goes wrong.
pub async fn run(usual: u64) -> Outcome {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let (from, seeds) = (number("FROM").unwrap_or(1), number("SEEDS").unwrap_or(usual));
    let (mut chaos, mut outcome) = (Chaos::new().await, Outcome::default());
    let mut home = chaos.until_well().await;
    for seed in from..from.saturating_add(seeds) {
        let blows = schedule(seed);
        eprintln!("seed {seed}, from machine {home}: {blows:?}");
        home = chaos.live_through(blows, home, &mut outcome).await;
        eprintln!("so far: {outcome:?}");
        if outcome.double_runs + outcome.needless_stops > 0 {
            eprintln!("{}", chaos.logs());
            break;
        }
    }
    outcome
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_never_runs_twice_whatever_fails_and_runs_once_all_is_well() {
    let outcome = run(2).await;
    assert_eq!((outcome.double_runs, outcome.needless_stops), (0, 0));
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    async fn a_machine_whose_store_is_lost_gets_it_again_and_decides_with_the_others() {
        use super::{Blow, Chaos, Fault, Outcome};

        let (mut chaos, mut outcome) = (Chaos::new().await, Outcome::default());
        let home = chaos.until_well().await;
        // Without the second machine's voice the first would be alone while the third is away.
        for (fault, machine) in [(Fault::StoreLost, 1), (Fault::Unplugged, 2)] {
            let blow = |fault, machine| Blow {
                fault,
                machine,
                from_s: 0,
                until_s: 20,
            };
            let blows = [blow(Fault::GuardKilled, 0), blow(fault, machine)];
            chaos.live_through(blows, home, &mut outcome).await;
        }
        assert_eq!(outcome.needless_stops, 0, "{}", chaos.logs());
    }
}
