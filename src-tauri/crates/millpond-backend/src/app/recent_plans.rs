//! The plans that the UI may still apply.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use planner::plans::request::RequestedPlan;
use uuid::Uuid;

/// Maximum number of cached plans; the oldest is evicted first.
const RECENT_PLANS_MAX: usize = 8;

/// Cache of the most recently created plans.
#[derive(Debug, Default)]
pub(crate) struct RecentPlans {
    plans: Mutex<VecDeque<(Uuid, RequestedPlan)>>,
}

impl RecentPlans {
    pub(crate) fn insert(&self, plan: RequestedPlan) -> Uuid {
        let id = Uuid::now_v7();
        let mut plans = self.lock();
        if plans.len() >= RECENT_PLANS_MAX {
            plans.pop_front();
        }
        plans.push_back((id, plan));
        id
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<RequestedPlan> {
        let plans = self.lock();
        let (_, plan) = plans.iter().find(|(plan_id, _)| *plan_id == id)?;
        Some(plan.clone())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Uuid, RequestedPlan)>> {
        self.plans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
