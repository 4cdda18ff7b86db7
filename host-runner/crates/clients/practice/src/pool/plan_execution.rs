//! Executes plans: wakes hosts, runs the migrations step by step, then suspends hosts.

use std::collections::VecDeque;

use planner::plans::{Plan, PowerChange};

use super::PracticePool;
use super::ids::{HostId, InstanceId};
use crate::action::PlannedMigration;
use crate::event::Cause;
use crate::snapshot::PowerState;
use crate::{ActionError, EventKind};

type Step = Vec<(InstanceId, HostId)>;

/// A plan in progress. Its hosts and instances may be removed meanwhile.
#[derive(Debug, Clone)]
pub(super) struct PlanExecution {
    cause: Cause,
    wake: Vec<HostId>,
    current_step: Step,
    later_steps: VecDeque<Step>,
    suspend: Vec<HostId>,
}

impl PracticePool {
    pub(super) fn execute_user_plan(
        &mut self,
        wake: &[String],
        steps: &[Vec<PlannedMigration>],
        suspend: &[String],
    ) -> Result<(), ActionError> {
        if self.plan.is_some() {
            return Err(ActionError::PlanInProgress);
        }
        let resolve = |planned: &PlannedMigration| {
            Ok((
                self.find_instance(&planned.instance)?,
                self.find_host(&planned.host)?,
            ))
        };
        let steps = steps.iter().map(|step| step.iter().map(resolve).collect());
        self.begin_plan(PlanExecution {
            cause: Cause::User,
            wake: self.find_hosts(wake)?,
            current_step: Step::new(),
            later_steps: steps.collect::<Result<_, ActionError>>()?,
            suspend: self.find_hosts(suspend)?,
        });
        Ok(())
    }

    pub(super) fn execute_automatic_plan(&mut self, plan: &Plan, cause: Cause) {
        let (mut wake, mut suspend) = (Vec::new(), Vec::new());
        for change in &plan.power {
            match change {
                PowerChange::Wake { machine } => wake.push(HostId::from_uuid(*machine)),
                PowerChange::Sleep { machine } => suspend.push(HostId::from_uuid(*machine)),
            }
        }
        let steps = plan.steps.iter().map(|step| {
            let moves = step.moves.iter();
            moves
                .map(|planned| {
                    (
                        InstanceId::from_uuid(planned.instance),
                        HostId::from_uuid(planned.to),
                    )
                })
                .collect()
        });
        self.begin_plan(PlanExecution {
            cause,
            wake,
            current_step: Step::new(),
            later_steps: steps.collect(),
            suspend,
        });
    }

    fn begin_plan(&mut self, plan: PlanExecution) {
        for host in &plan.wake {
            if self.hosts[host].power == PowerState::Suspended {
                self.power_on(*host, plan.cause);
            }
        }
        (self.plan, self.plan_started_at_s) = (Some(plan), Some(self.now_s));
    }

    /// Takes the plan as far as it can go now. A migration that fails or is refused ends it.
    pub(super) fn continue_plan(&mut self) {
        let Some(mut plan) = self.plan.take() else { return };
        while !self.is_waiting(&plan) {
            if !plan.current_step.iter().all(|(id, to)| self.is_done(*id, *to)) {
                return;
            }
            let Some(step) = plan.later_steps.pop_front() else {
                return self.suspend_drained_hosts(&plan);
            };
            for (id, to) in &step {
                if !self.is_done(*id, *to)
                    && let Err(error) = self.start_planned_migration(*id, *to, plan.cause)
                {
                    let instance = self.instance_name(*id);
                    return self.log(EventKind::PlanAborted { instance, error });
                }
            }
            plan.current_step = step;
        }
        self.plan = Some(plan);
    }

    fn is_waiting(&self, plan: &PlanExecution) -> bool {
        let mut woken = plan.wake.iter().filter_map(|id| self.hosts.get(id));
        let is_migrating = |(id, to): &(InstanceId, HostId)| {
            self.instances
                .get(id)
                .is_some_and(|instance| instance.is_migrating_to(*to))
        };
        woken.any(|host| host.power == PowerState::Booting) || plan.current_step.iter().any(is_migrating)
    }

    fn is_done(&self, id: InstanceId, to: HostId) -> bool {
        self.instances.get(&id).is_none_or(|instance| instance.host == to)
    }

    fn start_planned_migration(
        &mut self,
        id: InstanceId,
        to: HostId,
        cause: Cause,
    ) -> Result<(), ActionError> {
        if !self.hosts.contains_key(&to) {
            let name = to.uuid().to_string();
            return Err(ActionError::NoSuchHost { name });
        }
        self.start_migration(id, to, cause)
    }

    fn suspend_drained_hosts(&mut self, plan: &PlanExecution) {
        for host in &plan.suspend {
            if self.hosts.contains_key(host) {
                // A host that has received an instance meanwhile stays on.
                self.suspend(*host, plan.cause).ok();
            }
        }
    }
}
