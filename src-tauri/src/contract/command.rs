use std::collections::BTreeMap;

use api::{
    ApiError, AuditPage, Autostart, BackupPlace, BusyHours, ConsoleLogin, CreateToken, CreatedToken,
    DeletedInstance, DoorPort, DownloadImage, EngineRequest, FoundBackup, ImageDownload, Instance,
    InstanceSpec, LogLine, Mib, NetworkSpec, PoolToken, PortRequest, PowerAction, Role, ServiceRent,
    ServiceScale, ServiceSpec, SetUpkeep, StackPlan, StackTemplate,
};
use planner::placing::Preview;
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use uuid::Uuid;

use crate::charts::ChartLook;

use super::backups::{BackupAction, BackupStanding};
use super::batch::{Batch, BatchOutcome, BatchPreview};
use super::joining::{InstallAnswer, InstallQuestion, MachineSuggestion};
use super::picture::{
    ActivityEntry, FileSending, MachineAddress, PoolMachine, PoolPicture, Published, Settings, Template,
};
use super::plan::{ChosenMove, FailureCheck, MadePlan, PlanAsk, PlanStanding, ReserveLost};

/// What a person asks for when a template is dropped, or the form is filled in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct InstanceRequest {
    /// The beginning of a name that is left to the desktop: `tiny` gives the next free one of `tiny-1`, `tiny-2`, …
    pub name_prefix: String,
    /// What it is to be. An empty name is left to the desktop.
    pub spec: InstanceSpec,
}

impl InstanceRequest {
    /// The name that the person chose.
    pub fn name(&self) -> Option<&str> {
        Some(self.spec.name.as_str()).filter(|name| !name.is_empty())
    }
}

/// What can be done to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum InstanceAction {
    /// Power on.
    Start,
    /// The power button, and force after a minute.
    Stop,
    /// Pull the plug.
    ForceStop,
    /// Stop gracefully, then power on.
    Restart,
    /// Remove it with its disk; its machine keeps it for a while, where its agent is not too old.
    Delete,
    /// Put another one like it in its place: with a disk as new, the same name and ports.
    Reset,
}

/// What is done with a moment that an instance's disks can go back to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum SnapshotAction {
    /// Keep the present moment.
    Take {
        /// What people are to call it.
        name: String,
        /// Whether it is to be without what belongs to this server alone, such as its keys: for an image that others start from. The server, which runs,
        /// keeps all of it.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        without_identity: bool,
        /// Whether to keep its memory, too, where it runs.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        memory: bool,
    },
    /// Go back to one. An instance that runs loses its power, and is started again.
    Revert {
        /// The snapshot.
        snapshot: Uuid,
        /// Keeps the present moment first, under this name; without it what was written since is lost.
        #[ts(optional = nullable)]
        keep: Option<String>,
    },
    /// Make another instance that begins there, and start it.
    Clone {
        /// The snapshot.
        snapshot: Uuid,
        /// The new instance's name.
        name: String,
    },
    /// Give it up. The disks stay as they are.
    Delete {
        /// The snapshot.
        snapshot: Uuid,
    },
}

/// Where an instance or its second copy is to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum TravelAction {
    /// Move it to another machine.
    Move {
        /// That machine.
        to: Uuid,
    },
    /// Call a move off, or forget how it failed.
    Stay,
    /// Keep a second copy of its disks on another machine, and make one at once.
    Copy {
        /// That machine.
        to: Uuid,
        /// How many minutes are between two copies.
        every_minutes: u32,
        /// Whether the instance starts there by itself when its machine is lost.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        failover: bool,
    },
    /// Keep none any more.
    EndCopy,
}

/// What becomes of a plan that is carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum PlanSteering {
    /// Nothing new begins for now.
    Pause,
    /// It goes on.
    Resume,
    /// It is called off, or forgotten where it has ended.
    End,
    /// What it has moved goes back.
    Undo,
}

/// What is done with the places for disks of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum StorageAction {
    /// Use a folder, where another disk or a network share is mounted.
    Add {
        /// The folder on the machine.
        path: String,
        /// What it is to be called; absent calls it after its folder.
        #[ts(optional = nullable)]
        name: Option<String>,
    },
    /// Use it no more. Its folder stays as it is.
    Remove {
        /// The storage.
        name: String,
    },
}

/// What a person has answered for a connection so far.
///
/// Secrets live in memory for the session only; nothing writes them anywhere.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct LoginAnswers {
    /// The fingerprints that the person has compared and accepted (`SHA256:…`): with jump hosts there are several.
    pub accepted_fingerprints: Vec<String>,
    /// Passwords by their login (`user@host:port`), and passphrases by their key file.
    pub secrets: BTreeMap<String, String>,
}

impl std::fmt::Debug for LoginAnswers {
    /// Without the secrets: what is logged stays.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginAnswers")
            .field("accepted_fingerprints", &self.accepted_fingerprints)
            .field("secrets", &self.secrets.keys())
            .finish()
    }
}

/// A machine to add, with the answers that earlier tries asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct AddMachine {
    /// How to reach it.
    pub address: MachineAddress,
    /// The name to show; absent takes the machine's own.
    pub name: Option<String>,
    /// The answers so far.
    pub answers: LoginAnswers,
}

/// What a server asks during a login, such as a code from a phone. The login waits for the answers, for two minutes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct LoginQuestions {
    /// Names them in the answer.
    pub id: Uuid,
    /// Which login asks: `user@host:port`.
    pub login: String,
    /// What the server says before; often empty.
    pub instructions: String,
    /// At least one, in the server's words.
    pub prompts: Vec<LoginPrompt>,
}

/// One question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct LoginPrompt {
    /// The question.
    pub text: String,
    /// Whether others may see what is typed.
    pub echo: bool,
}

/// An SSH host key that nobody has vouched for yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct HostKeyQuestion {
    /// The host and port that showed it.
    pub address: String,
    /// The key's type, such as `ssh-ed25519`.
    pub key_type: String,
    /// `SHA256:` and the unpadded base64 of the digest, as `ssh-keygen -lf` prints it.
    pub fingerprint: String,
}

/// How an attempt to add a machine ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "one value for each attempt of a person")]
pub enum AddMachineOutcome {
    /// It is in the pool and connected.
    Added {
        /// The machine.
        machine: PoolMachine,
    },
    /// Compare the fingerprint, then try again with it in `accepted_fingerprint`.
    ConfirmHostKey {
        /// The key.
        question: HostKeyQuestion,
    },
    /// Try again with the login's password: no key was accepted.
    PasswordNeeded {
        /// Whose password, and where: `user@host:port`. With jump hosts it need not be the machine itself.
        login: String,
        /// True when a password was given and refused.
        refused: bool,
        /// Keys that could not be tried, each with the reason and the remedy.
        left: Vec<String>,
    },
    /// Answer with [`LoginAnswer`](Command::LoginAnswer): the server asks something.
    QuestionsAsked {
        /// What it asks.
        questions: LoginQuestions,
    },
    /// No agent answers there. Nothing was changed yet; answer with [`MachineInstall`](Command::MachineInstall).
    InstallNeeded {
        /// What was found, and what can be done.
        question: InstallQuestion,
    },
    /// Try again with the key file's passphrase: it is encrypted.
    PassphraseNeeded {
        /// The key file.
        path: String,
        /// True when a passphrase was given and is wrong.
        refused: bool,
    },
}

/// A machine that is to leave the pool without its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct LeaveMachine {
    /// The machine.
    pub machine: Uuid,
    /// Instances that are there stay as they are: those that run, run on. Without it a machine with instances is refused.
    pub leave_instances: bool,
    /// Disks and images go, too.
    pub delete_disks: bool,
    /// The login's password, where `sudo` asks for it.
    pub password: Option<String>,
}

/// How it went to take the agent off a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum LeaveOutcome {
    /// It is gone, and the machine is no longer in the pool.
    Left,
    /// `sudo` asks for the login's password: try again with it.
    PasswordNeeded {
        /// What `sudo` has said to the one that was given.
        refused: Option<String>,
    },
}

/// Everything that the window can ask for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(
    tag = "name",
    content = "args",
    rename_all = "snake_case",
    deny_unknown_fields
)]
pub enum Command {
    /// All that a window needs for its first picture, in one answer.
    WindowOpen {},
    /// The whole pool.
    PoolGet {},
    /// The shelf.
    TemplatesList {},
    /// Puts a template of the user's own on the shelf; one with the same title is replaced. Who is let in stays open.
    TemplateSave {
        /// What it is called.
        title: String,
        /// What it starts.
        request: InstanceRequest,
    },
    /// Takes a template of the user's own off the shelf.
    TemplateRemove {
        /// Which.
        id: String,
    },
    /// Writes a template of the user's own into a file.
    TemplateExport {
        /// Which.
        id: String,
    },
    /// Reads a template from a file. It is not yet on the shelf, and has no id.
    TemplateRead {
        /// The file on this computer.
        path: String,
    },
    /// Every machine's verdict on a request, and the best.
    PlacementPreview {
        /// What would be created.
        request: InstanceRequest,
        /// Whether it is there already, and would move: then it brings its image along.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        moves: bool,
    },
    /// On which machines the instance would use up room that is kept for a failure; slower than the verdicts.
    PlacementReserve {
        /// What would be created.
        request: InstanceRequest,
    },
    /// Creates an instance and starts it. Safe to repeat with the same id.
    InstanceCreate {
        /// UUIDv7, made by the window.
        id: Uuid,
        /// The machine; absent takes the best.
        machine: Option<Uuid>,
        /// What to create.
        request: InstanceRequest,
    },
    /// Where several instances would go, as one decision.
    BatchPreview {
        /// They.
        batch: Batch,
    },
    /// Creates several instances as one decision and starts them: all, or none. Safe to repeat with the same ids.
    BatchCreate {
        /// They.
        batch: Batch,
    },
    /// Does something to an instance.
    InstanceAct {
        /// The machine that it is on.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
        /// What to do.
        action: InstanceAction,
    },
    /// Takes, uses or gives up a snapshot of an instance's disks; answers the instance, or the one that was cloned.
    InstanceSnapshot {
        /// The machine that it is on.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
        /// What to do.
        action: SnapshotAction,
    },
    /// Adds a place for disks to a machine, or takes one from it; answers the name of one that was added.
    MachineStorage {
        /// The machine.
        machine: Uuid,
        /// What to do.
        action: StorageAction,
    },
    /// How the backups of a machine's instances stand, once something was done about them.
    MachineBackups {
        /// The machine.
        machine: Uuid,
        /// What to do.
        action: BackupAction,
    },
    /// The backups that a machine can read, the newest first.
    BackupsFind {
        /// The machine.
        machine: Uuid,
        /// Where they are, if they are not its own.
        place: BackupPlace,
    },
    /// Connects to a machine and adds it to the pool.
    MachineAdd {
        /// The machine and the answers so far.
        request: AddMachine,
    },
    /// Takes a machine out of this desktop's pool; nothing on the machine changes.
    MachineRemove {
        /// The machine.
        machine: Uuid,
    },
    /// Gives a machine no new instances from now on, or takes that back; answers the machine. Those that it has stay.
    MachineDrainSet {
        /// The machine.
        machine: Uuid,
        /// Whether it is to be left alone.
        draining: bool,
    },
    /// Connects to a machine now instead of waiting for the next try, with what the link asked for. Answers what the server asks on the
    /// way; `null` once it has been tried, and the machine's link tells the rest.
    MachineReconnect {
        /// The machine.
        machine: Uuid,
        /// What the person has answered now.
        answers: LoginAnswers,
        /// The agent that is to take the place of the one that was known there, where the link was refused for that.
        #[serde(default)]
        #[ts(optional)]
        accepted_agent: Option<Uuid>,
    },
    /// Answers a server's questions, and goes on with that login. Answers how it went on: `null` for a machine that is in the pool
    /// already, whose link tells the rest.
    LoginAnswer {
        /// Which questions.
        questions: Uuid,
        /// One answer for each.
        answers: Vec<String>,
    },
    /// Says yes to one of the plans of an [`InstallQuestion`]. Answers how the machine came into the pool, or the next question.
    MachineInstall {
        /// The yes.
        answer: InstallAnswer,
    },
    /// Says no, or gives up waiting: what the machine has begun to install it brings to its end. Answers whether there was anything to give up.
    MachineInstallCancel {
        /// Which question.
        question: Uuid,
    },
    /// Has a machine get the agent that this app brings along. Answers with an [`InstallQuestion`] first.
    MachineUpgrade {
        /// The machine.
        machine: Uuid,
    },
    /// Takes the agent off a machine, with all that was installed for it, and the machine out of the pool.
    MachineLeave {
        /// Which machine, and what becomes of what is on it.
        request: LeaveMachine,
    },
    /// Machines that could be added.
    MachineSuggest {},
    /// Switches a machine off, has it sleep, or restarts it.
    MachineSwitch {
        /// The machine.
        machine: Uuid,
        /// What is to become of it.
        action: PowerAction,
    },
    /// Wakes a machine that sleeps or is off, where it stands in this computer's network.
    MachineWake {
        /// The machine.
        machine: Uuid,
    },
    /// Links machines with each other and with those that are linked, so that their instances reach each other. Answers how it went on each.
    MachinesLink {
        /// The machines.
        machines: Vec<Uuid>,
    },
    /// Makes a service, whose members share its work.
    ServiceSet {
        /// A machine that hears of it first.
        machine: Uuid,
        /// The service's id, made by the caller.
        service: Uuid,
        /// What it is.
        spec: Box<ServiceSpec>,
    },
    /// Changes how many members a service has.
    ServiceScale {
        /// A machine that tells of it.
        machine: Uuid,
        /// The service.
        service: Uuid,
        /// How many.
        scale: ServiceScale,
    },
    /// Has a service speak TLS at its port, or plainly.
    ServiceCertificateSet {
        /// A machine that knows it.
        machine: Uuid,
        /// The service.
        service: Uuid,
        /// Its certificate, those above it, and their key, as PEM; null for none.
        certificate: Option<String>,
    },
    /// Has a service have more members at certain hours.
    ServiceHoursSet {
        /// A machine that tells of it.
        machine: Uuid,
        /// The service.
        service: Uuid,
        /// All of them from now on.
        hours: Vec<BusyHours>,
    },
    /// Says what a service's members cost on rented machines, and may.
    ServiceRentSet {
        /// A machine that tells of it.
        machine: Uuid,
        /// The service.
        service: Uuid,
        /// Null where no machine costs anything.
        rent: Option<ServiceRent>,
    },
    /// Has a service's members be something else: they are replaced one after the other.
    ServiceRollOut {
        /// A machine that tells of it.
        machine: Uuid,
        /// The service.
        service: Uuid,
        /// What they are to be.
        member: MemberChange,
    },
    /// Has them be what they were before that.
    ServiceRollBack {
        /// A machine that tells of it.
        machine: Uuid,
        /// The service.
        service: Uuid,
    },
    /// Ends a service, and removes its members.
    ServiceEnd {
        /// A machine that tells of it.
        machine: Uuid,
        /// The service.
        service: Uuid,
    },
    /// The templates of stacks that are ready for use.
    StackTemplates {},
    /// Says where the members of a new stack would go; refused where it cannot be made.
    StackPlan {
        /// A machine that hears of it first: its members go there, and to the machines that are linked with it.
        machine: Uuid,
        /// What it is made of.
        template: StackTemplate,
    },
    /// Starts a new stack, under a name that is free.
    StackStart {
        /// A machine that hears of it first: its members go there, and to the machines that are linked with it.
        machine: Uuid,
        /// What it is made of.
        template: StackTemplate,
    },
    /// The roles of a stack, with their passwords.
    StackSecrets {
        /// A machine that tells of it.
        machine: Uuid,
        /// Its name.
        stack: String,
    },
    /// Ends all roles of a stack.
    StackEnd {
        /// A machine that tells of it.
        machine: Uuid,
        /// Its name.
        stack: String,
    },
    /// Has a machine with an address in the Internet be a door: its ports lead to the pool, of which it is no member any more.
    DoorOpen {
        /// The machine.
        machine: Uuid,
    },
    /// Has a door's ports lead elsewhere, or nowhere.
    DoorPortsSet {
        /// The door, by its agent's id.
        door: Uuid,
        /// All of its ports from now on.
        ports: Vec<DoorPort>,
    },
    /// Has a machine be no door any more.
    DoorClose {
        /// The door, by its agent's id.
        door: Uuid,
    },
    /// Has the pool start instances elsewhere by itself when their machine is lost, with its store on three of the linked machines, or more.
    FailoverBegin {},
    /// Ends that.
    FailoverEnd {},
    /// Says what the pool does by itself, whether or not a window is open.
    UpkeepSet {
        /// What is to be otherwise.
        change: SetUpkeep,
    },
    /// The keys to the pool's interface.
    TokensList {},
    /// Makes one.
    TokenCreate {
        /// What it is for, and what it allows.
        token: CreateToken,
    },
    /// Takes one back.
    TokenRevoke {
        /// Its id.
        id: Uuid,
    },
    /// Moves an instance to another machine, or keeps a second copy of it there.
    InstanceTravel {
        /// The machine that it is on.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
        /// What is to be done.
        action: TravelAction,
    },
    /// Starts an instance of a machine that is lost again, where its copy is.
    CopyStart {
        /// The instance.
        instance: Uuid,
    },
    /// Has a plan carried out that was made a moment ago. Answers the machine that does it.
    PlanApply {
        /// The plan.
        plan: Uuid,
    },
    /// Has moves made that a person has chosen, as one plan. Answers the machine that carries it out.
    MovesApply {
        /// The moves. A step begins when the one before it has ended.
        steps: Vec<Vec<ChosenMove>>,
    },
    /// Steers a plan that a machine carries out.
    PlanSteer {
        /// The machine.
        machine: Uuid,
        /// The plan.
        plan: Uuid,
        /// What is to become of it.
        action: PlanSteering,
    },
    /// Ends a machine's links.
    MachineUnlink {
        /// The machine.
        machine: Uuid,
    },
    /// The last lines of a machine's agent's log.
    MachineLog {
        /// The machine.
        machine: Uuid,
        /// Only lines with greater numbers; 0 for all.
        after: u32,
    },
    /// Has all machines tell somebody of their problems while no window is open, or nobody. Answers how it went on each.
    NotificationsSet {
        /// A webhook or a mail address; absent for nobody.
        target: Option<String>,
    },
    /// Has each machine send a message to see whether it arrives.
    NotificationsTest {},
    /// A page of who has asked a machine for what, from whichever desktop.
    MachineAudit {
        /// The machine.
        machine: Uuid,
        /// What `earlier` of the page after it says; absent for the newest.
        before: Option<String>,
    },
    /// Notes where a machine stands, for all desktops of the pool. An empty text forgets it.
    MachineSiteSet {
        /// The machine.
        machine: Uuid,
        /// Such as `office` or `cellar`.
        site: String,
    },
    /// Adds the person's key to those that a machine lets in, so that it asks for no password at the next start. One is made where there is none.
    MachineKeyAuthorize {
        /// The machine, which has let the person in.
        machine: Uuid,
    },
    /// Brings a published port of an instance to this computer.
    PortOpen {
        /// The instance.
        instance: Uuid,
        /// The port in the guest.
        guest: u16,
    },
    /// Begins to send a file of this computer to the home folder of who logs in to a server; [`WindowEvent::FileSending`](super::WindowEvent) tells the rest.
    FileSend {
        /// The server.
        instance: Uuid,
        /// Where the file is on this computer.
        path: String,
    },
    /// Calls back a file that is being sent; answers whether it was still on its way.
    FileSendCancel {
        /// Which one.
        id: Uuid,
    },
    /// Deleted instances that can be brought back, of all machines that answer.
    DeletedList {},
    /// Changes an instance. One that runs is shut down and started again, where its guest has to start anew for it.
    InstanceChange {
        /// The machine that it is on.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
        /// What changes.
        change: InstanceChange,
    },
    /// Has a machine fetch an image: a system of the catalogue in its newest build, or what is at an address.
    ImageDownload {
        /// The machine.
        machine: Uuid,
        /// The image's name there.
        image: String,
        /// Where it comes from.
        order: DownloadImage,
    },
    /// Sends a disk of this computer to a machine, where it becomes an image. Answers once it has begun.
    ImageSend {
        /// The machine.
        machine: Uuid,
        /// The image's name there.
        image: String,
        /// The file.
        path: String,
    },
    /// Calls a download off, or forgets how it failed.
    ImageDownloadCancel {
        /// The machine.
        machine: Uuid,
        /// The image.
        image: String,
    },
    /// Removes an image that no instance needs.
    ImageRemove {
        /// The machine.
        machine: Uuid,
        /// The image.
        image: String,
    },
    /// Who logs in to new servers: the person at this computer, with the keys that are here. Who has none gets one.
    OwnLoginGet {},
    /// The user and the password of an instance's console; nothing where its image has users of its own.
    ConsoleLoginGet {
        /// The machine that it is on.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
    },
    /// Brings a deleted instance back, at rest.
    DeletedRestore {
        /// The machine that keeps it.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
        /// Its new name; absent keeps the old one.
        #[serde(default)]
        #[ts(optional)]
        new_name: Option<String>,
    },
    /// Removes a deleted instance for good, with its disk.
    DeletedRemove {
        /// The machine that keeps it.
        machine: Uuid,
        /// The instance.
        instance: Uuid,
    },
    /// A page of the activity list, newest first.
    ActivityList {
        /// Only entries older than this one.
        before: Option<u32>,
        /// How many, 1..=200.
        limit: u32,
    },
    /// Makes a plan for the pool of now. Nothing is carried out.
    PlanMake {
        /// What for.
        ask: PlanAsk,
    },
    /// Whether a plan still holds.
    PlanCheck {
        /// The plan.
        plan: Uuid,
    },
    /// Whether the failure of any one machine could be borne.
    RecoveryCheck {},
    /// Writes the pool's inventory into a file, as `host-runner plan` reads it.
    InventorySave {},
    /// Chooses for the window; what was chosen comes with [`WindowOpen`](Self::WindowOpen).
    SettingsSet {
        /// All of it.
        settings: Settings,
    },
    /// Looks which versions of this app there are. Nothing is installed.
    VersionsLook {
        /// The app's git repository.
        source: String,
    },
    /// A chart of a machine's CPU and memory over the last hour, as an SVG document.
    MachineChart {
        /// The machine.
        machine: Uuid,
        /// What it is to look like.
        look: ChartLook,
    },
}

/// What each command answers, by its name; for the window's types alone.
#[derive(Debug, TS)]
#[expect(dead_code, reason = "only its shape is used, in TypeScript")]
pub struct CommandResults {
    window_open: Opening,
    pool_get: PoolPicture,
    templates_list: Vec<Template>,
    template_save: Template,
    template_remove: (),
    template_export: SavedFile,
    template_read: Template,
    placement_preview: Preview,
    placement_reserve: Vec<ReserveLost>,
    instance_create: Instance,
    batch_preview: BatchPreview,
    batch_create: BatchOutcome,
    /// `null` after a delete.
    instance_act: Option<Instance>,
    instance_change: Instance,
    image_download: ImageDownload,
    image_send: (),
    image_download_cancel: (),
    image_remove: (),
    own_login_get: OwnLogin,
    /// `null` where its image has users of its own, and before its first start.
    console_login_get: Option<ConsoleLogin>,
    machine_add: AddMachineOutcome,
    machine_remove: (),
    machine_storage: Option<String>,
    machine_backups: BackupStanding,
    backups_find: Vec<FoundBackup>,
    machine_drain_set: PoolMachine,
    machine_reconnect: Option<LoginQuestions>,
    login_answer: Option<AddMachineOutcome>,
    machine_install: Option<AddMachineOutcome>,
    machine_install_cancel: bool,
    machine_upgrade: Option<AddMachineOutcome>,
    machine_leave: LeaveOutcome,
    machine_site_set: (),
    machine_key_authorize: (),
    machine_audit: AuditPage,
    machine_switch: (),
    machine_wake: (),
    machines_link: Vec<MachineOutcome>,
    machine_unlink: (),
    service_set: (),
    service_scale: (),
    service_hours_set: (),
    service_rent_set: (),
    service_certificate_set: (),
    service_roll_out: (),
    service_roll_back: (),
    service_end: (),
    stack_templates: Vec<StackTemplate>,
    stack_plan: StackPlan,
    stack_start: StackPlan,
    stack_secrets: Vec<Role>,
    stack_end: (),
    door_open: (),
    door_ports_set: (),
    door_close: (),
    failover_begin: (),
    failover_end: (),
    upkeep_set: (),
    tokens_list: Vec<PoolToken>,
    token_create: CreatedToken,
    token_revoke: (),
    plan_apply: Uuid,
    moves_apply: Uuid,
    plan_steer: (),
    instance_travel: Instance,
    copy_start: (),
    machine_log: Vec<LogLine>,
    notifications_set: Vec<MachineOutcome>,
    notifications_test: Vec<MachineOutcome>,
    machine_suggest: Vec<MachineSuggestion>,
    port_open: OpenPort,
    deleted_list: Vec<KeptInstance>,
    instance_snapshot: Instance,
    file_send: FileSending,
    file_send_cancel: bool,
    deleted_restore: Instance,
    deleted_remove: (),
    activity_list: ActivityPage,
    plan_make: MadePlan,
    plan_check: PlanStanding,
    recovery_check: FailureCheck,
    inventory_save: SavedFile,
    settings_set: Settings,
    versions_look: Published,
    machine_chart: String,
}

/// How something went on one of several machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct MachineOutcome {
    /// The machine.
    pub machine: Uuid,
    /// Why it was not done; absent where it was.
    pub error: Option<ApiError>,
}

/// What is to change of an instance; what is absent stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(default, deny_unknown_fields)]
#[ts(optional_fields)]
pub struct InstanceChange {
    /// Its name; the guest learns it with its next start.
    pub name: Option<String>,
    /// Its virtual CPUs.
    pub vcpus: Option<u32>,
    /// Its memory.
    pub memory_mib: Option<Mib>,
    /// The sizes of its disks: none smaller than before, and there may be more.
    pub disks_mib: Option<Vec<Mib>>,
    /// The storage of the disks that it has more; absent puts them beside the machine's own files.
    pub storage: Option<String>,
    /// What it is to run on.
    pub engine: Option<EngineRequest>,
    /// Who may log in over SSH, where its image has cloud-init.
    pub ssh_keys: Option<Vec<String>>,
    /// Its published ports.
    pub ports: Option<Vec<PortRequest>>,
    /// Its network cards.
    pub networks: Option<Vec<NetworkSpec>>,
    /// Its turn after a reboot of its machine.
    pub autostart: Option<Autostart>,
    /// A few words about it; empty for none.
    pub note: Option<String>,
    /// The group that it belongs to; empty for none.
    pub group: Option<String>,
    /// Restart a running instance even if the change does not need it. An older agent changes port forwards only that way.
    pub restart: Option<bool>,
}

/// What a service's members are to be from now on; the rest of them stays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct MemberChange {
    /// The image's name.
    pub image: String,
    /// Virtual CPUs.
    pub vcpus: u32,
    /// Memory.
    pub memory_mib: Mib,
}

/// How the person at this computer logs in to new servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct OwnLogin {
    /// The user's name there.
    pub user: String,
    /// Public keys, as lines of `authorized_keys`.
    pub ssh_keys: Vec<String>,
}

/// A guest's port, as it is reached from this computer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct OpenPort {
    /// Host and port, such as `127.0.0.1:20080`.
    pub address: String,
}

/// A deleted instance, and the machine that keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct KeptInstance {
    /// The machine.
    pub machine: Uuid,
    /// The instance.
    pub deleted: DeletedInstance,
}

/// A file that was written for the person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct SavedFile {
    /// The file.
    pub path: String,
}

/// What a window shows first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
pub struct Opening {
    /// What was chosen for the window; the defaults where it cannot be read.
    pub settings: Settings,
    /// The shelf.
    pub templates: Vec<Template>,
    /// The whole pool.
    pub picture: PoolPicture,
    /// The app's version, and that of the agent which it brings along.
    pub version: String,
}

/// A page of the activity list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS)]
pub struct ActivityPage {
    /// Newest first.
    pub entries: Vec<ActivityEntry>,
    /// True when older entries exist.
    pub more: bool,
}

/// A command on its way, with the id that follows it to the agent's log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// Made by the window, 1..=64 of `A-Z a-z 0-9 -`.
    pub request_id: String,
    /// What is asked.
    pub command: Command,
}

/// Why a command was not done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, TS, thiserror::Error)]
#[error("{error}")]
pub struct CommandError {
    /// What went wrong.
    pub error: ApiError,
    /// The machine that it is about, as people know it.
    pub machine: Option<String>,
    /// The id that finds the request in the logs.
    pub request_id: String,
}
