//! Labs: every student of a class gets an isolated copy of a few instances and networks, and checks their work.
//!
//! A copy is ordinary instances in the student's group, which this module creates through the hosts' API as a client
//! would. Nothing heals them, because breaking them is the exercise. Every step first looks at what exists, so
//! repeating a request completes it.

mod actions;
mod activity;
mod capture;
mod checks;
mod classes;
mod copies;
mod definition;
mod error;
mod file;
mod lessons;
mod node_spec;
mod outage;
mod placement;
mod quota;
mod status;
mod store;
mod survey;
mod updates;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Client, LocalConnector, RequestContext};
use api::{ApiError, Lab, LabAssignment, LabFile, User, UserRole};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use uuid::Uuid;

use self::activity::Activities;
use self::definition::LabDefinition;
use self::error::LabError;
use self::store::LabStore;
use self::survey::Survey;
use crate::cluster::mesh::ClusterNetwork;
use crate::cluster::view::PoolView;
use crate::compute::manager::InstanceManager;
use crate::sys::paths::AgentPaths;
use crate::users::UserManager;

/// The files of the built-in labs, by name, in the order in which to teach them.
const BUILT_IN: [(&str, &str); 3] = [
    ("router", include_str!("built_in/router.toml")),
    ("load-balancer", include_str!("built_in/load-balancer.toml")),
    ("firewall", include_str!("built_in/firewall.toml")),
];
/// A whole class polls its labs, and all who ask within this time share one survey of the hosts.
const SURVEY_REUSE_PERIOD: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

type SharedSurvey = Shared<BoxFuture<'static, Arc<Survey>>>;
/// Why the work on a copy has failed, by the ID of its student.
type Failures = BTreeMap<Uuid, ApiError>;

/// Keeps the pool's labs, and builds and checks the students' copies.
#[derive(Debug)]
pub struct LabManager {
    mesh: Arc<ClusterNetwork>,
    view: Arc<PoolView>,
    users: Arc<UserManager>,
    instances: Arc<InstanceManager>,
    /// A client for this host's own socket, so that all hosts apply the same rules, the quota among them.
    local_client: Client,
    store: LabStore,
    activities: Arc<Activities>,
    /// With the time at which it began.
    latest_survey: Mutex<Option<(Instant, SharedSurvey)>>,
}

/// A student whose class has a lab.
#[derive(Debug, Clone)]
struct Participant {
    student: User,
    lab: LabDefinition,
    assignment: LabAssignment,
}

fn context() -> RequestContext {
    RequestContext::generate()
}

/// Only owners count, because other roles have no instances of their own.
fn is_student_of(user: &User, class: &str) -> bool {
    user.spec.role == UserRole::Owner && user.spec.class.as_deref() == Some(class)
}

fn built_in_file(name: &str) -> Option<&'static str> {
    let found = BUILT_IN.iter().find(|(lab, _)| *lab == name);
    found.map(|(_, text)| *text)
}

/// Polls until `poll` returns a value. `what` completes "waiting for".
async fn wait_for<T, F: Future<Output = Result<Option<T>, ApiError>>>(
    what: &str,
    timeout: Duration,
    poll: impl Fn() -> F,
) -> Result<T, ApiError> {
    let started_at = Instant::now();
    while started_at.elapsed() < timeout {
        if let Some(value) = poll().await? {
            return Ok(value);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(LabError::TimedOut(what.to_owned()).into())
}

impl LabManager {
    pub fn new(
        paths: &AgentPaths,
        mesh: &Arc<ClusterNetwork>,
        view: &Arc<PoolView>,
        users: &Arc<UserManager>,
        instances: &Arc<InstanceManager>,
    ) -> Arc<Self> {
        let socket = paths.socket.clone();
        Arc::new(Self {
            mesh: Arc::clone(mesh),
            view: Arc::clone(view),
            users: Arc::clone(users),
            instances: Arc::clone(instances),
            local_client: Client::new(Arc::new(LocalConnector { socket })),
            store: LabStore(Arc::clone(mesh)),
            activities: Activities::new(mesh),
            latest_survey: Mutex::default(),
        })
    }

    /// Lists the built-in labs, and then the saved ones that this agent can read.
    pub fn list(&self) -> Vec<Lab> {
        let describe = |text: &str, is_built_in| Some(LabDefinition::parse(text).ok()?.describe(is_built_in));

        let mut labs: Vec<Lab> = BUILT_IN
            .iter()
            .filter_map(|(_, text)| describe(text, true))
            .collect();
        labs.extend(self.store.files().iter().filter_map(|text| describe(text, false)));
        labs
    }

    pub fn file(&self, name: &str) -> Result<LabFile, ApiError> {
        let text = built_in_file(name)
            .map(str::to_owned)
            .or_else(|| self.store.file(name));
        let text = text.ok_or_else(|| LabError::NoSuchLab(name.to_owned()))?;
        Ok(LabFile { text })
    }

    pub async fn save(&self, file: &LabFile) -> Result<Lab, ApiError> {
        let lab = LabDefinition::parse(&file.text)?;
        if built_in_file(lab.name()).is_some() {
            return Err(LabError::BuiltIn(lab.name().to_owned()).into());
        }
        lab.template
            .lesson
            .as_deref()
            .map_or(Ok(()), lessons::check_lesson)?;

        self.store.set_file(lab.name(), Some(&file.text)).await?;
        Ok(lab.describe(false))
    }

    pub async fn delete(&self, name: &str) -> Result<(), ApiError> {
        if built_in_file(name).is_some() {
            return Err(LabError::BuiltIn(name.to_owned()).into());
        }

        let mut assignments = self.store.assignments().into_iter();
        let in_use = assignments
            .find(|(class, assignment)| assignment.lab == name && !self.students(class).is_empty());
        if let Some((class, assignment)) = in_use {
            return Err(LabError::InUse {
                lab: assignment.lab,
                class,
            }
            .into());
        }

        self.store.set_file(name, None).await
    }

    /// Forgets a user who has been removed, and the lab of every class that has no student left. A later class of the
    /// same name then starts without one.
    pub async fn forget_user(&self, user: Uuid) -> Result<(), ApiError> {
        self.store.remove_student(user).await?;

        for (class, _) in self.store.assignments() {
            if self.students(&class).is_empty() {
                self.store.remove_class(&class).await?;
            }
        }
        Ok(())
    }

    fn definition(&self, name: &str) -> Result<LabDefinition, ApiError> {
        Ok(LabDefinition::parse(&self.file(name)?.text)?)
    }

    /// Returns the students of a class, by name.
    fn students(&self, class: &str) -> Vec<User> {
        let mut students = self.users.registry.filter(|user| is_student_of(user, class));
        students.sort_by(|left, right| left.spec.name.cmp(&right.spec.name));
        students
    }

    fn user(&self, id: Uuid) -> Result<User, LabError> {
        let mut found = self.users.registry.filter(|user| user.id == id);
        found.pop().ok_or(LabError::NoSuchUser(id))
    }

    /// Returns a user with the lab of their class, or `None` if they have none.
    fn participant(&self, user: Uuid) -> Result<Option<Participant>, ApiError> {
        let student = self.user(user)?;
        let class = student
            .spec
            .class
            .as_ref()
            .filter(|_| student.spec.role == UserRole::Owner);
        let Some(assignment) = class.and_then(|class| self.store.assignment(class)) else {
            return Ok(None);
        };

        let lab = self.definition(&assignment.lab)?;
        Ok(Some(Participant {
            student,
            lab,
            assignment,
        }))
    }

    fn host_id(&self) -> Uuid {
        self.mesh.host_info().current().id
    }

    fn is_local(&self, host: Uuid) -> bool {
        host == self.host_id()
    }

    /// Returns a client with an administrator's rights.
    fn client(&self, host: Uuid) -> Result<Client, ApiError> {
        if self.is_local(host) {
            return Ok(self.local_client.clone());
        }
        self.mesh.admin_client(host)
    }

    /// Asks all hosts. Decisions use this, and only displays use a [recent](Self::recent_survey) one.
    ///
    /// All who ask while a survey is under way share the next one, as when a whole class resets its copies.
    async fn survey(&self) -> Arc<Survey> {
        let asked_at = Instant::now();

        let under_way = self.latest_survey().as_ref().map(|(_, survey)| survey.clone());
        if let Some(survey) = under_way {
            survey.await;
        }
        self.shared_survey(|began| began > asked_at).await
    }

    fn recent_survey(&self) -> SharedSurvey {
        self.shared_survey(|began| began.elapsed() < SURVEY_REUSE_PERIOD)
    }

    /// Returns the latest survey if it began recently enough, and otherwise a new one.
    fn shared_survey(&self, is_recent: impl Fn(Instant) -> bool) -> SharedSurvey {
        let mut latest = self.latest_survey();
        let recent = latest.as_ref().filter(|(began, _)| is_recent(*began));
        if let Some((_, survey)) = recent {
            return survey.clone();
        }

        let view = Arc::clone(&self.view);
        let mesh = Arc::clone(&self.mesh);
        let survey = async move {
            let snapshots = view.prompt_snapshots().await;

            let pool = mesh.host_info().cluster_config();
            let members = pool.iter().flat_map(api::ClusterConfig::active_members);
            let names = members
                .map(|member| (member.machine, member.name.clone()))
                .collect();
            Arc::new(Survey::new(snapshots, mesh.registered_instances(), names))
        };

        let survey = survey.boxed().shared();
        *latest = Some((Instant::now(), survey.clone()));
        survey
    }

    /// Makes the next display show a change that has just been made.
    fn discard_survey(&self) {
        *self.latest_survey() = None;
    }

    fn latest_survey(&self) -> MutexGuard<'_, Option<(Instant, SharedSurvey)>> {
        self.latest_survey.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does background work for a student, and keeps its error for them and the teacher to see.
    async fn record_outcome(&self, student: Uuid, work: impl Future<Output = Result<(), ApiError>>) {
        let failure = Box::pin(work).await.err().map(|error| (student, error));
        self.record_outcomes(&[student], failure.into_iter().collect())
            .await;
    }

    async fn record_outcomes(&self, students: &[Uuid], mut failures: Failures) {
        self.discard_survey();
        for (student, error) in &failures {
            tracing::warn!(%student, %error, "cannot complete the work on a student's lab");
        }

        let remaining = students.iter().filter(|student| self.user(**student).is_ok());
        let problems: Vec<_> = remaining
            .map(|student| (*student, failures.remove(student)))
            .collect();
        if let Err(error) = self.store.set_problems(&problems).await {
            tracing::warn!(%error, "cannot store the outcome of the work on students' labs");
        }
    }
}
