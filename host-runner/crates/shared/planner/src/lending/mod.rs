//! Memory lending: divides the memory that a host has not guaranteed to anyone among its elastic guests.

#[cfg(test)]
mod tests;

use crate::Mib;

/// Free memory below which a guest is about to run out.
const MARGIN_MIB: u32 = 64;
/// Least room for growth between two decisions.
const HEADROOM_MIN_MIB: u32 = 96;
/// Equal shares are multiples of this, so that noise does not keep every balloon moving.
const SHARE_STEP_MIB: u32 = 16;

/// A running guest whose guarantee is below its maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Borrower {
    /// What the guest always gets.
    pub guaranteed: Mib,
    /// The most that it can get.
    pub maximum: Mib,
    /// What it can occupy now: its last grant, or more until it has returned the difference.
    pub held: Mib,
    /// What it cannot return without swapping or ending processes.
    pub used: Mib,
    /// Whether `used` is the guest's own report. Otherwise it may touch all of its memory at any time.
    pub is_reporting: bool,
}

impl Borrower {
    /// Returns the memory with which the guest works unhindered.
    pub fn wanted(&self) -> Mib {
        if self.is_reporting {
            self.used_plus((self.used.0 / 3).max(HEADROOM_MIN_MIB))
        } else {
            self.maximum
        }
    }

    /// Returns the memory below which the guest is short of it.
    pub fn needed(&self) -> Mib {
        self.used_plus((self.used.0 / 16).max(MARGIN_MIB))
    }

    fn used_plus(&self, headroom_mib: u32) -> Mib {
        self.used.saturating_add(Mib(headroom_mib)).min(self.maximum)
    }

    fn loan_for(&self, size: Mib) -> u32 {
        size.saturating_sub(self.guaranteed).0
    }
}

/// Returns the memory to grant to each borrower, given the `spare` memory beyond all guarantees.
///
/// Loans that are in use come first, then shortages, then headroom; the rest is shared equally. Memory is granted again
/// only after its previous holder has returned it, so all guests can fill what they hold at the same moment.
pub fn grant(borrowers: &[Borrower], spare: Mib) -> Vec<Mib> {
    const PRIORITIES: [fn(&Borrower) -> Mib; 4] = [
        |guest| guest.needed().min(guest.held),
        Borrower::needed,
        Borrower::wanted,
        |guest| guest.maximum,
    ];
    let mut goals = vec![0; borrowers.len()];
    let mut covered: Vec<u32> = borrowers.iter().map(|guest| guest.loan_for(guest.held)).collect();
    for size_of in PRIORITIES {
        let claims: Vec<u32> = borrowers
            .iter()
            .map(|guest| guest.loan_for(size_of(guest)))
            .collect();
        raise_equally(&mut goals, &claims, spare);
        raise_equally(&mut covered, &goals, spare);
    }
    let loans = goals
        .into_iter()
        .zip(covered)
        .map(|(goal, covered)| Mib(goal.min(covered)));
    borrowers
        .iter()
        .zip(loans)
        .map(|(guest, loan)| guest.guaranteed.saturating_add(loan))
        .collect()
}

/// Raises the smallest loans towards their claims, as far as their sum stays within `spare` (max-min fairness).
fn raise_equally(loans: &mut [u32], claims: &[u32], spare: Mib) {
    let raised = |loan: u32, claim: u32, share: u32| loan.max(claim.min(share));
    let mut share = 0;
    for bit in (SHARE_STEP_MIB.ilog2()..u32::BITS).rev() {
        let trial = share | 1 << bit;
        let total: u64 = loans
            .iter()
            .zip(claims)
            .map(|(loan, claim)| u64::from(raised(*loan, *claim, trial)))
            .sum();
        if total <= u64::from(spare.0) {
            share = trial;
        }
    }
    for (loan, claim) in loans.iter_mut().zip(claims) {
        *loan = raised(*loan, *claim, share);
    }
}
