use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::*;

const GUARANTEED: Mib = Mib(256);

/// A host whose guests use as much of their demand as they hold, and return memory at their own pace.
struct SimulatedHost {
    guests: Vec<Borrower>,
    demands: Vec<Mib>,
    returned_per_step: Vec<Mib>,
    spare: Mib,
}

impl SimulatedHost {
    fn idle(count: usize, spare: Mib) -> Self {
        let guest = Borrower {
            guaranteed: GUARANTEED,
            maximum: Mib(2048),
            held: GUARANTEED,
            used: Mib(150),
            is_reporting: true,
        };
        Self {
            guests: vec![guest; count],
            demands: vec![guest.used; count],
            returned_per_step: vec![Mib(512); count],
            spare,
        }
    }

    fn run(&mut self, steps: u32) -> Vec<u32> {
        for _ in 0..steps {
            let lent_before = self.lent();
            for (index, granted) in grant(&self.guests, self.spare).into_iter().enumerate() {
                let guest = &mut self.guests[index];
                assert!((guest.guaranteed..=guest.maximum).contains(&granted));
                assert!(
                    granted >= guest.used || lent_before > self.spare,
                    "took memory in use without need"
                );
                guest.held = granted.max(guest.held.saturating_sub(self.returned_per_step[index]));
                guest.used = self.demands[index].min(guest.held);
            }
            assert!(
                self.lent() <= self.spare.max(lent_before),
                "lent memory that the host lacks"
            );
        }
        self.guests.iter().map(|guest| guest.held.0).collect()
    }

    fn lent(&self) -> Mib {
        self.guests
            .iter()
            .map(|guest| Mib(guest.loan_for(guest.held)))
            .sum()
    }
}

#[test]
fn idle_memory_follows_a_load_from_guest_to_guest() {
    let mut host = SimulatedHost::idle(4, Mib(2048));
    assert_eq!(host.run(1), [768; 4]);
    for busy in 0..4 {
        host.demands.fill(Mib(150));
        host.demands[busy] = Mib(1900);
        assert_eq!(host.run(12)[busy], 2048);
    }
}

#[test]
fn new_guarantees_take_idle_loans_before_used_ones() {
    let mut host = SimulatedHost::idle(3, Mib(3072));
    host.demands[0] = Mib(960);
    host.run(3);
    host.spare = Mib(768);
    assert_eq!(host.run(3), [1024, 256, 256]);
    host.spare = Mib::ZERO;
    assert_eq!(host.run(3), [256; 3]);
}

#[test]
fn guest_without_a_balloon_gets_its_maximum_from_idle_memory_only() {
    let mut host = SimulatedHost::idle(2, Mib(2048));
    host.guests[1].is_reporting = false;
    assert_eq!(host.run(3), [512, 2048]);
    host.demands[0] = Mib(900);
    assert_eq!(host.run(12)[0], 1200);
}

#[test]
fn random_demands_and_stuck_balloons_never_overdraw_the_host() {
    for seed in 0..40 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let count = rng.random_range(1..12);
        let mut host = SimulatedHost::idle(count, Mib(4096));
        for _ in 0..100 {
            let index = rng.random_range(0..count);
            match rng.random_range(0..10) {
                0 => host.spare = Mib(rng.random_range(0..8192)),
                1 => host.demands.fill(Mib(u32::MAX)),
                2 => host.returned_per_step[index] = Mib(rng.random_range(0..3) * 100),
                3 => host.guests[index].is_reporting ^= true,
                _ => host.demands[index] = Mib(rng.random_range(0..2500)),
            }
            host.run(2);
        }
        host.returned_per_step.fill(Mib(2048));
        host.run(1);
        assert!(host.lent() <= host.spare, "seed {seed}");
    }
}
