//! The interface between the page and the simulator: one JSON request in, one JSON response out.

use planner::inventory::InventoryError;
use planner::placement::{PlacementPreview, PolicyName};
use planner::plans::PlanReport;
use planner::plans::request::{
    self as plans, GeneratedPlan, HostFailureReport, PlanRequest, PlanValidity, RequestedPlan,
    ReserveViolation,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use ts_rs::TS;
use uuid::Uuid;

use crate::lesson::{self, CheckReport, Evaluation, Hint, Lesson, LessonError, LessonSource, ParsedLesson};
use crate::observation::{Observation, SamplesSeen};
use crate::recording::{Recording, RecordingError, Run};
use crate::setup::InstanceTemplate;
use crate::{Action, ActionError, PoolSetup, Seconds};

/// A request of the page.
#[derive(Debug, Clone, Deserialize, TS)]
#[serde(
    tag = "name",
    content = "args",
    rename_all = "snake_case",
    deny_unknown_fields
)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Request {
    /// Returns the setup of the example pool.
    DemoSetup {},
    /// Replaces the current run with a new one.
    Start { setup: PoolSetup },
    /// Replaces the current run with a recorded one.
    Replay { recording: Recording },
    /// Returns the current run's recording.
    Recording {},
    /// Applies actions at the current time: all of them, or none.
    Apply { actions: Vec<Action> },
    /// Runs the pool until a later time.
    AdvanceTo { at_s: Seconds },
    /// Returns to an earlier time, and discards the later actions.
    RewindTo { at_s: Seconds },
    /// Discards the last action and returns to its time. Returns whether there was one.
    Undo {},
    /// Returns the pool's state, and the events and samples that the page does not have yet.
    Observe {
        events_seen: u32,
        samples_seen: Option<SamplesSeen>,
    },
    /// Filters and scores every host for a new instance.
    PlacementPreview {
        template: InstanceTemplate,
        policy: PolicyName,
    },
    /// Returns the hosts on which a new instance would use the capacity that a failover needs.
    PlacementReserve {
        template: InstanceTemplate,
        policy: PolicyName,
    },
    /// Checks whether the pool could absorb the failure of any one host.
    RecoveryCheck { policy: PolicyName },
    /// Creates a plan, which replaces the previous one.
    PlanMake { ask: PlanRequest },
    /// Checks whether a plan is still valid.
    PlanCheck { plan: Uuid },
    /// Reads a lesson.
    LessonParse { source: LessonSource },
    /// Reads a lesson, and plays its solution and its wrong answer.
    LessonCheck { source: LessonSource },
    /// Measures a lesson's goals on the current run.
    LessonEvaluate { source: LessonSource },
    /// Measures a lesson's goals on a recording.
    LessonVerify {
        source: LessonSource,
        recording: Recording,
    },
    /// Returns the next hint for the current run, if there is one.
    LessonHint {
        source: LessonSource,
        shown: Vec<u32>,
        refusal: Option<ActionError>,
    },
}

/// The result type of each request. Exists only to generate the page's types.
#[derive(Debug, TS)]
#[expect(missing_docs, reason = "the fields are the names of the requests")]
pub struct RequestResults {
    pub demo_setup: PoolSetup,
    pub start: (),
    pub replay: (),
    pub recording: Recording,
    pub apply: (),
    pub advance_to: (),
    pub rewind_to: (),
    pub undo: bool,
    pub observe: Observation,
    pub placement_preview: PlacementPreview,
    pub placement_reserve: Vec<ReserveViolation>,
    pub recovery_check: HostFailureReport,
    pub plan_make: GeneratedPlan,
    pub plan_check: PlanValidity,
    pub lesson_parse: ParsedLesson,
    pub lesson_check: CheckReport,
    pub lesson_evaluate: Evaluation,
    pub lesson_verify: Evaluation,
    pub lesson_hint: Option<Hint>,
}

/// Why a request failed. A failed request changes nothing.
#[derive(Debug, Clone, PartialEq, Serialize, TS)]
#[serde(tag = "code", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum RequestError {
    /// The request is not JSON of the expected shape.
    Malformed { message: String },
    /// No run has been started.
    NoRun,
    /// The pool refused an action or a setup.
    Refused { error: ActionError },
    /// The recording cannot be replayed.
    Unplayable { error: RecordingError },
    /// The planner cannot answer for this pool.
    Planner { message: String },
    /// The lesson cannot judge the run.
    Lesson { error: LessonError },
}

impl From<LessonError> for RequestError {
    fn from(error: LessonError) -> Self {
        Self::Lesson { error }
    }
}

impl From<serde_json::Error> for RequestError {
    fn from(error: serde_json::Error) -> Self {
        let message = error.to_string();
        Self::Malformed { message }
    }
}

impl From<ActionError> for RequestError {
    fn from(error: ActionError) -> Self {
        Self::Refused { error }
    }
}

impl From<RecordingError> for RequestError {
    fn from(error: RecordingError) -> Self {
        Self::Unplayable { error }
    }
}

impl From<plans::RequestError> for RequestError {
    fn from(error: plans::RequestError) -> Self {
        let message = error.to_string();
        Self::Planner { message }
    }
}

impl From<InventoryError> for RequestError {
    fn from(error: InventoryError) -> Self {
        plans::RequestError::Inventory(error).into()
    }
}

/// Holds the current run and answers requests about it.
#[derive(Default)]
pub struct Engine {
    run: Option<Run>,
    /// The most recent plan. Its ID is `plan_count`.
    plan: Option<RequestedPlan>,
    plan_count: u128,
}

impl Engine {
    /// Answers a JSON [`Request`] with `{"ok": RESULT}` or `{"error": ERROR}`.
    pub fn handle_json(&mut self, request: &str) -> String {
        let request = serde_json::from_str(request).map_err(RequestError::from);
        match request.and_then(|request| self.handle(request)) {
            Ok(result) => format!(r#"{{"ok":{result}}}"#),
            Err(error) => json!({ "error": error }).to_string(),
        }
    }

    fn handle(&mut self, request: Request) -> Result<Value, RequestError> {
        match request {
            Request::DemoSetup {} => encode(&PoolSetup::demo()),
            Request::Start { setup } => Ok(self.replace_run(Run::new(setup)?)),
            Request::Replay { recording } => Ok(self.replace_run(Run::replay(&recording)?)),
            Request::Recording {} => encode(self.run()?.recording()),
            Request::Apply { actions } => {
                let mut run = self.run()?.clone();
                actions.iter().try_for_each(|action| run.apply(action))?;
                self.run = Some(run);
                Ok(Value::Null)
            }
            Request::AdvanceTo { at_s } => {
                self.run_mut()?.advance_to(at_s);
                Ok(Value::Null)
            }
            Request::RewindTo { at_s } => {
                self.run_mut()?.rewind_to(at_s);
                Ok(Value::Null)
            }
            Request::Undo {} => encode(&self.run_mut()?.undo()),
            Request::Observe {
                events_seen,
                samples_seen,
            } => encode(&Observation::new(self.run()?.pool(), events_seen, samples_seen)),
            Request::PlacementPreview { template, policy } => {
                let (inventory, needs) = (self.run()?.pool().inventory(), template.requirements());
                encode(&plans::placement_preview(&inventory, &needs, &policy.into())?)
            }
            Request::PlacementReserve { template, policy } => {
                let (inventory, needs) = (self.run()?.pool().inventory(), template.requirements());
                encode(&plans::reserve_violations(&inventory, &needs, &policy.into())?)
            }
            Request::RecoveryCheck { policy } => {
                let inventory = self.run()?.pool().inventory();
                encode(&plans::host_failure_report(&inventory, &policy.into())?)
            }
            Request::PlanMake { ask } => encode(&self.make_plan(&ask)?),
            Request::PlanCheck { plan } => encode(&self.check_plan(plan)?),
            Request::LessonParse { source } => encode(&ParsedLesson::from(Lesson::parse(&source))),
            Request::LessonCheck { source } => encode(&lesson::check(&source)),
            Request::LessonEvaluate { source } => encode(&parse_lesson(&source)?.evaluate(self.run()?)),
            Request::LessonVerify { source, recording } => {
                encode(&parse_lesson(&source)?.verify(&recording)?)
            }
            Request::LessonHint {
                source,
                shown,
                refusal,
            } => encode(&parse_lesson(&source)?.next_hint(self.run()?.pool(), &shown, refusal.as_ref())),
        }
    }

    fn run(&self) -> Result<&Run, RequestError> {
        self.run.as_ref().ok_or(RequestError::NoRun)
    }

    fn run_mut(&mut self) -> Result<&mut Run, RequestError> {
        self.run.as_mut().ok_or(RequestError::NoRun)
    }

    fn replace_run(&mut self, run: Run) -> Value {
        self.run = Some(run);
        self.plan = None;
        Value::Null
    }

    fn make_plan(&mut self, request: &PlanRequest) -> Result<GeneratedPlan, RequestError> {
        let pool = self.run()?.pool();
        let requested = plans::create_plan(pool.inventory(), request, &pool.required_awake())?;
        self.plan_count += 1;
        let RequestedPlan { plan, added, .. } = self.plan.insert(requested).clone();
        Ok(GeneratedPlan {
            id: Uuid::from_u128(self.plan_count),
            // This crate has no clock; the page measures the time.
            report: PlanReport { plan, took_ms: 0.0 },
            added,
        })
    }

    fn check_plan(&self, id: Uuid) -> Result<PlanValidity, RequestError> {
        let pool = self.run()?.pool();
        match &self.plan {
            Some(plan) if id.as_u128() == self.plan_count => {
                Ok(plan.validity(pool.inventory(), &pool.required_awake())?)
            }
            _ => Ok(PlanValidity::Expired),
        }
    }
}

fn parse_lesson(source: &LessonSource) -> Result<Lesson, LessonError> {
    Ok(Lesson::parse(source)?)
}

fn encode(result: &impl Serialize) -> Result<Value, RequestError> {
    Ok(serde_json::to_value(result)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(engine: &mut Engine, name: &str, args: &Value) -> Value {
        let response = engine.handle_json(&json!({ "name": name, "args": args }).to_string());
        serde_json::from_str(&response).expect("the response is JSON")
    }

    fn demo_engine() -> Engine {
        let mut engine = Engine::default();
        let response = send(&mut engine, "start", &json!({ "setup": PoolSetup::demo() }));
        assert_eq!(response, json!({ "ok": null }));
        engine
    }

    #[test]
    fn bad_requests_get_errors() {
        let mut engine = Engine::default();
        assert!(engine.handle_json("{").contains(r#""code":"malformed""#));
        assert_eq!(send(&mut engine, "undo", &json!({}))["error"]["code"], "no_run");
    }

    #[test]
    fn refused_action_discards_those_before_it() {
        let mut engine = demo_engine();
        let hosts = [PoolSetup::demo().hosts[0].name.clone(), "missing".to_owned()];
        let actions = hosts.map(|host| Action::PowerOffHost { host });
        let response = send(&mut engine, "apply", &json!({ "actions": actions }));
        assert_eq!(response["error"]["error"]["code"], "no_such_host");
        assert_eq!(
            send(&mut engine, "recording", &json!({}))["ok"]["actions"],
            json!([])
        );
    }

    #[test]
    fn plan_expires_with_the_next_one() {
        let mut engine = demo_engine();
        let ask = json!({ "ask": { "ask": "balance" } });
        let first = json!({ "plan": send(&mut engine, "plan_make", &ask)["ok"]["id"] });
        assert_eq!(send(&mut engine, "plan_check", &first)["ok"]["standing"], "holds");
        send(&mut engine, "plan_make", &ask);
        assert_eq!(
            send(&mut engine, "plan_check", &first)["ok"]["standing"],
            "forgotten"
        );
    }
}
