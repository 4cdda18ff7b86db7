// Wizard that adds a host over SSH or upgrades its agent. The stages and transitions are in `addHostFlow.ts`.

import { useEffect, useRef, useState, type ReactNode } from 'react';

import type {
  AddHostRequest,
  AddHostOutcome,
  ApiError,
  UnknownHostKey,
  InstallProposal,
  LoginCredentials,
  HostAddress,
  HostSuggestion,
  PoolHost,
} from '../../api/generated/contract';
import { Fingerprint, FingerprintInstructions } from '../../components/Fingerprint';
import { describeError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import { canJoinHosts, unaddedPeerNames } from '../../domain/clusterNetwork';
import { formatSshTarget, hostDisplayName } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Field } from '../../primitives/Field';
import { Icon } from '../../primitives/Icon';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import styles from './AddHostDialog.module.css';
import {
  ADD_HOST_STEPS,
  requestFromForm,
  formFromAddress,
  EMPTY_FORM,
  NO_CREDENTIALS,
  splitAddress,
  stageAfterOutcome,
  stageAfterError,
  stepForStage,
  withSecret,
  withKeyFile,
  type AddressForm,
  type AddHostStage,
  type AddHostStep,
} from './addHostFlow';
import { AddressStep } from './AddressStep';
import { InstallForm, InstallProgress } from './InstallSteps';
import { LoginChallengeForm, shortLogin } from './LoginChallengeForm';
import { useLoginFiles } from './LoginFileFields';
import { outliveRestart } from './outliveRestart';
import { authorizeKey, SshKeyOption } from './SshKeyOption';
import { SshKeyHelp } from './SshKeyHelp';

/**
 * Prompts for the host key, credentials and installation as each becomes necessary, and never asks twice. With
 * `retryAddress`, it connects immediately. So does an upgrade in the desktop app, which is logged in to the host.
 */
export function AddHostDialog({ retryAddress, upgradeHostId }: { retryAddress: HostAddress | undefined; upgradeHostId: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const hostToUpgrade = session.pool((state) => (upgradeHostId === undefined ? undefined : state.pool.hosts.get(upgradeHostId)));
  const isWebConsole = session.platform.account !== undefined;
  const upgradesOverSession = upgradeHostId !== undefined && !isWebConsole && !retryAddress;
  const files = useLoginFiles();
  const [form, setForm] = useState(() => initialForm(retryAddress, hostToUpgrade));
  const [stage, setStage] = useState<AddHostStage>({ kind: 'address' });
  // The remaining hosts of a pasted list.
  const [queuedHosts, setQueuedHosts] = useState<readonly string[]>([]);
  // This choice applies to every host in the list.
  const [shouldAuthorizeKey, setShouldAuthorizeKey] = useState(false);
  const suggestions = useSuggestions();
  const bodyRef = useRef<HTMLDivElement>(null);
  // The login whose password was entered last.
  const lastLoginRef = useRef('');
  // The password that the previous host accepted. It is sent to the next host only if the user presses the button.
  const [acceptedCredentials, setAcceptedCredentials] = useState<{ readonly login: string; readonly password: string } | undefined>(undefined);
  // The request with the answers so far. Secrets are held only by this dialog and are discarded when it closes.
  const requestRef = useRef<AddHostRequest | undefined>(undefined);
  const closeDialog = useCloseDialog();
  const close = () => {
    // Cancel a proposal that can no longer be confirmed. An installation in progress continues.
    if (stage.kind === 'install') cancelInstall(stage.proposal.id);
    closeDialog();
  };

  const applyOutcome = async (pending: Promise<AddHostOutcome | null>) => {
    try {
      const outcome = await pending;
      const credentials = requestRef.current?.answers;
      if (outcome) setStage(stageAfterOutcome(outcome, credentials));
      const password = credentials?.secrets[lastLoginRef.current];
      if (outcome?.outcome === 'added' && password !== undefined) setAcceptedCredentials({ login: lastLoginRef.current, password });
      if (outcome?.outcome === 'added' && shouldAuthorizeKey && Object.keys(credentials?.secrets ?? {}).length > 0)
        void authorizeKey(session, outcome.machine.id);
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      const nextStage = stageAfterError(thrown.error);
      if (nextStage.kind !== 'address' || !upgradesOverSession) {
        setStage(nextStage);
        return;
      }
      // Such an upgrade has no address step to return to.
      closeDialog();
      session.toasts.getState().show({ kind: 'said', message: { key: 'install.aborted' } });
    }
  };
  const connect = async (step: AddHostStep, pending: Promise<AddHostOutcome | null>) => {
    setStage({ kind: 'connecting', step });
    await applyOutcome(pending);
  };
  const send = (request: AddHostRequest) => {
    const uploaded = files.agentPackage?.content?.id;
    if (upgradeHostId !== undefined)
      return session.platform.call('agent_upgrade_with_login', { host: upgradeHostId, login: request, package: uploaded ?? null });
    return uploaded === undefined
      ? session.platform.call('host_add', { request })
      : session.platform.call('host_add_from_package', { request, package: uploaded });
  };
  const submitRequest = (request: AddHostRequest, step: AddHostStep) => {
    requestRef.current = request;
    return connect(step, send(withKeyFile(request, files.key?.content)));
  };
  const resubmit = (update: (credentials: LoginCredentials) => LoginCredentials, step: AddHostStep) => {
    if (requestRef.current) void submitRequest({ ...requestRef.current, answers: update(requestRef.current.answers) }, step);
  };
  const logIn = (login: string, password: string) => {
    lastLoginRef.current = login;
    resubmit((answers) => withSecret(answers, login, password), 'login');
  };
  const install = async (proposal: InstallProposal, plan: number, password: string | null, witness: boolean) => {
    setStage({ kind: 'installing', proposal });
    const pending = session.platform.call('agent_install', { answer: { question: proposal.id, plan, password, ...(witness && { witness }) } });
    const mayRestartServer = isWebConsole && upgradeHostId !== undefined;
    await applyOutcome(mayRestartServer ? outliveRestart(session, pending, upgradeHostId, proposal.plans[plan]?.version ?? '') : pending);
  };
  const cancelInstall = (proposalId: string) => void session.platform.call('agent_install_cancel', { question: proposalId }).catch(() => undefined);
  const startRef = useRef(() => {
    if (upgradesOverSession) void connect('look', session.platform.call('agent_upgrade', { machine: upgradeHostId }));
    else if (retryAddress && !requestRef.current) void submitRequest({ address: retryAddress, name: null, answers: NO_CREDENTIALS }, 'address');
  });
  useEffect(() => {
    startRef.current();
  }, []);
  // Each prompt replaces the previous one, so focus its input.
  useEffect(() => bodyRef.current?.querySelector('input')?.focus(), [stage]);
  const backToAddress = () => setStage({ kind: 'address' });
  const loadHostList = ([host = '', ...remaining]: readonly string[]) => {
    const name = suggestions.find((suggestion) => suggestion.source === 'pool' && suggestion.host === host)?.name;
    // On the desktop, the SSH configuration has each host's user and port.
    const login = isWebConsole && { user: form.user, port: form.port };
    const firstForm = splitAddress({ ...EMPTY_FORM, ...login, host, name });
    setForm(firstForm);
    setQueuedHosts(remaining);
    return firstForm;
  };
  const addNextHost = (hosts: readonly string[]) => {
    const request = requestFromForm(loadHostList(hosts));
    if (request) void submitRequest(request, 'address');
    else backToAddress();
  };

  return (
    <Dialog
      title={hostToUpgrade ? i18n.t('install.upgrade.title', { host: hostToUpgrade.name }) : i18n.t('add_host.title')}
      // Omit the subtitle while the installation plan is shown, so that it fits on a laptop screen.
      {...((hostToUpgrade !== undefined || stage.kind !== 'install') && {
        subtitle: i18n.t(hostToUpgrade ? 'install.upgrade.line' : isWebConsole ? 'add_host.web.line' : 'add_host.line'),
      })}
      closeLabel={i18n.t('dialog.close')}
      onClose={close}
      ignoreBackdropClick={stage.kind !== 'address'}
      wide
      danger={stage.kind === 'changed'}
    >
      <StepIndicator current={stepForStage(stage)} isComplete={stage.kind === 'added'} />
      <div ref={bodyRef} aria-live="polite">
        {stage.kind === 'address' && (
          <AddressStep
            form={form}
            suggestions={suggestions}
            queuedHosts={queuedHosts}
            isAborted={stage.isAborted === true}
            isUpgrade={upgradeHostId !== undefined}
            files={isWebConsole ? files : undefined}
            onFormChange={setForm}
            onHostList={loadHostList}
            onCancel={close}
            onSubmit={(request) => void submitRequest(request, 'address')}
          />
        )}
        {stage.kind === 'connecting' && <ConnectingStep address={hostToUpgrade?.name ?? form.host.trim()} />}
        {stage.kind === 'identity' && (
          <HostKeyStep
            hostKey={stage.hostKey}
            enteredName={hostToUpgrade?.name ?? form.host.trim()}
            onReject={close}
            onAccept={() =>
              resubmit(
                (credentials) => ({
                  ...credentials,
                  accepted_fingerprints: [...credentials.accepted_fingerprints, stage.hostKey.fingerprint],
                }),
                'identity',
              )
            }
          />
        )}
        {stage.kind === 'password' && (
          <SecretStep
            key={`${stage.login}-${String(stage.refused)}`}
            title={i18n.t('add_host.password.title', { user: shortLogin(stage.login) })}
            description={i18n.t(isWebConsole ? 'add_host.web.password.line' : 'add_host.password.line')}
            skippedKeys={stage.skippedKeys}
            label={i18n.t('add_host.password.field')}
            error={stage.refused ? i18n.t('add_host.password.refused') : undefined}
            onBack={backToAddress}
            onSubmit={(password) => logIn(stage.login, password)}
          >
            {!isWebConsole && <SshKeyOption checked={shouldAuthorizeKey} onCheck={setShouldAuthorizeKey} />}
            {acceptedCredentials && !stage.refused && (
              <Button icon="key" onClick={() => logIn(stage.login, acceptedCredentials.password)}>
                {i18n.t('add_host.password.same', { user: shortLogin(acceptedCredentials.login) })}
              </Button>
            )}
          </SecretStep>
        )}
        {stage.kind === 'questions' && (
          <LoginChallengeForm
            key={stage.challenge.id}
            challenge={stage.challenge}
            onAnswer={(answers) => void connect('login', session.platform.call('login_answer', { questions: stage.challenge.id, answers }))}
          >
            <StepFooter>
              <Button kind="quiet" onClick={backToAddress}>
                {i18n.t('add_host.back')}
              </Button>
              <Button kind="primary" type="submit">
                {i18n.t('add_host.continue')}
              </Button>
            </StepFooter>
          </LoginChallengeForm>
        )}
        {stage.kind === 'install' && (
          <InstallForm
            key={stage.proposal.id}
            proposal={stage.proposal}
            loginPassword={stage.loginPassword}
            isUpgrade={upgradeHostId !== undefined}
            onCancel={close}
            onInstall={(plan, password, isWitness) => void install(stage.proposal, plan, password, isWitness)}
          />
        )}
        {stage.kind === 'installing' && <InstallProgress proposal={stage.proposal} onCancel={() => cancelInstall(stage.proposal.id)} />}
        {stage.kind === 'passphrase' && (
          <SecretStep
            key={`${stage.path}-${String(stage.refused)}`}
            title={i18n.t('add_host.passphrase.title')}
            description={i18n.t('add_host.passphrase.line', { path: stage.path })}
            label={i18n.t('host.passphrase')}
            error={stage.refused ? i18n.t('add_host.passphrase.refused') : undefined}
            onBack={backToAddress}
            onSubmit={(passphrase) => resubmit((credentials) => withSecret(credentials, stage.path, passphrase), 'login')}
          />
        )}
        {stage.kind === 'changed' && <HostKeyChangedStep error={stage.error} onClose={close} />}
        {stage.kind === 'failed' && (
          <FailedStep
            error={stage.error}
            title={i18n.t(hostToUpgrade ? 'install.upgrade.failed' : 'add_host.failed.title')}
            onBack={upgradesOverSession ? close : backToAddress}
            onRetry={() => (upgradesOverSession ? startRef.current() : resubmit((credentials) => credentials, stage.step))}
          />
        )}
        {stage.kind === 'added' && (
          <AddedStep
            host={stage.host}
            isUpgrade={upgradeHostId !== undefined}
            queuedHosts={queuedHosts}
            suggestions={suggestions}
            onNext={addNextHost}
            onClose={close}
          />
        )}
      </div>
    </Dialog>
  );
}

function initialForm(retryAddress: HostAddress | undefined, hostToUpgrade: PoolHost | undefined): AddressForm {
  if (retryAddress?.kind === 'ssh') return formFromAddress(retryAddress);
  return { ...EMPTY_FORM, host: hostToUpgrade?.host?.addresses?.[0] ?? '' };
}

function StepIndicator({ current, isComplete }: { current: AddHostStep; isComplete: boolean }) {
  const i18n = useI18n();
  const currentIndex = ADD_HOST_STEPS.indexOf(current);
  return (
    <ol className={styles.steps} aria-label={i18n.t('add_host.steps')}>
      {ADD_HOST_STEPS.map((step, index) => (
        <li
          key={step}
          data-state={index < currentIndex || isComplete ? 'done' : index === currentIndex ? 'now' : 'ahead'}
          aria-current={index === currentIndex ? 'step' : undefined}
        >
          {i18n.t(`add_host.step.${step}`)}
        </li>
      ))}
    </ol>
  );
}

/** Returns hosts that could be added; empty while loading or if the lookup fails. */
function useSuggestions(): readonly HostSuggestion[] {
  const { platform, pool } = useSession();
  // Reload when this count changes: a newly added host reports its cluster peers.
  const missingCount = pool((state) => unaddedPeerNames([...state.pool.hosts.values()]).length);
  const [suggestions, setSuggestions] = useState<readonly HostSuggestion[]>([]);
  useEffect(() => {
    // The web console lists all members already, and has no SSH configuration.
    if (platform.account) return;
    platform
      .call('host_suggest', {})
      .then(setSuggestions)
      .catch(() => undefined);
  }, [platform, missingCount]);
  return suggestions;
}

function StepFooter({ children }: { children: ReactNode }) {
  return <div className={styles.end}>{children}</div>;
}

function ConnectingStep({ address }: { address: string }) {
  const i18n = useI18n();
  return (
    <div className={styles.connecting}>
      <span className={styles.waves} aria-hidden="true">
        <i />
        <i />
        <i />
      </span>
      <b>{i18n.t('add_host.connecting', { address })}</b>
      <p>{i18n.t('add_host.connecting.line')}</p>
    </div>
  );
}

interface HostKeyStepProps {
  hostKey: UnknownHostKey;
  /** The name that the user entered. With several hosts, the address alone does not identify this one. */
  enteredName: string;
  onAccept: () => void;
  onReject: () => void;
}

function HostKeyStep({ hostKey, enteredName, onAccept, onReject }: HostKeyStepProps) {
  const i18n = useI18n();
  const { address } = hostKey;
  const displayName = enteredName === '' || address.includes(enteredName) ? address : `${enteredName} (${address})`;
  return (
    <div className={styles.form}>
      <div>
        <h3>{i18n.t('add_host.key.title', { address: displayName })}</h3>
        <p className={styles.quiet}>{i18n.t('add_host.key.line')}</p>
      </div>
      <Fingerprint label={i18n.t('add_host.key.fingerprint')} type={hostKey.key_type} fingerprint={hostKey.fingerprint} />
      <FingerprintInstructions type={hostKey.key_type} />
      <StepFooter>
        <Button onClick={onReject}>{i18n.t('add_host.key.reject')}</Button>
        <Button kind="primary" icon="key" onClick={onAccept}>
          {i18n.t('add_host.key.accept')}
        </Button>
      </StepFooter>
    </div>
  );
}

interface SecretStepProps {
  title: string;
  description: string;
  label: string;
  error: string | undefined;
  /** SSH keys that could not be tried, with the reasons. Fixing one makes the password unnecessary. */
  skippedKeys?: readonly string[];
  onBack: () => void;
  onSubmit: (secret: string) => void;
  /** Extra controls below the secret field. */
  children?: ReactNode;
}

function SecretStep({ title, description, label, error, skippedKeys = [], onBack, onSubmit, children }: SecretStepProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [secret, setSecret] = useState('');
  return (
    <form
      className={styles.form}
      onSubmit={(event) => {
        event.preventDefault();
        if (secret !== '') onSubmit(secret);
      }}
    >
      <div>
        <h3>{title}</h3>
        <p className={styles.quiet}>{description}</p>
      </div>
      <Field
        type="password"
        label={label}
        hint={i18n.t(platform.account ? 'add_host.web.secret.line' : 'add_host.secret.line')}
        value={secret}
        onValue={setSecret}
        problem={secret === '' ? error : undefined}
      />
      {children}
      {skippedKeys.length > 0 && (
        <Disclosure title={i18n.t('add_host.password.left')}>
          {skippedKeys.map((key) => (
            <div key={key}>{key}</div>
          ))}
        </Disclosure>
      )}
      <StepFooter>
        <Button kind="quiet" onClick={onBack}>
          {i18n.t('add_host.back')}
        </Button>
        <Button kind="primary" type="submit">
          {i18n.t('add_host.continue')}
        </Button>
      </StepFooter>
    </form>
  );
}

function HostKeyChangedStep({ error, onClose }: { error: ApiError; onClose: () => void }) {
  const i18n = useI18n();
  const { address, key_type: type, fingerprint } = error.details;
  return (
    <div className={styles.form} role="alert">
      <Notice tone="no">
        <b>{i18n.t('add_host.changed.title')}</b>
        <p>{i18n.t('add_host.changed.line')}</p>
      </Notice>
      {fingerprint !== undefined && <Fingerprint label={i18n.t('add_host.changed.now')} type={String(type ?? '')} fingerprint={String(fingerprint)} />}
      <p className={styles.quiet}>{i18n.t('add_host.changed.remedy')}</p>
      <code className={styles.command}>{`ssh-keygen -R ${knownHostsName(String(address ?? ''))}`}</code>
      <StepFooter>
        <Button onClick={onClose}>{i18n.t('dialog.close')}</Button>
      </StepFooter>
    </div>
  );
}

/** Formats an address for `ssh-keygen -R`: `known_hosts` stores a port other than 22 as `[host]:port`. */
function knownHostsName(address: string): string {
  const match = /^(.+):(\d+)$/.exec(address);
  if (!match) return address;
  const [, host = '', port = ''] = match;
  return port === '22' ? host : `'[${host.replace(/^\[|\]$/g, '')}]:${port}'`;
}

interface FailedStepProps {
  error: ApiError;
  title: string;
  onBack: () => void;
  onRetry: () => void;
}

function FailedStep({ error, title, onBack, onRetry }: FailedStepProps) {
  const i18n = useI18n();
  const { cause, remedy, details } = describeError(error, i18n);
  return (
    <div className={styles.form} role="alert">
      <h3>{title}</h3>
      <Notice tone="no">
        <b>{cause}</b>
        {remedy !== undefined && <p>{remedy}</p>}
        <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
      </Notice>
      <SshKeyHelp error={error} />
      <StepFooter>
        <Button kind="quiet" onClick={onBack}>
          {i18n.t('add_host.back')}
        </Button>
        <Button kind="primary" icon="again" onClick={onRetry}>
          {i18n.t('add_host.failed.retry')}
        </Button>
      </StepFooter>
    </div>
  );
}

interface AddedStepProps {
  host: PoolHost;
  isUpgrade: boolean;
  queuedHosts: readonly string[];
  suggestions: readonly HostSuggestion[];
  onNext: (hosts: readonly string[]) => void;
  onClose: () => void;
}

function AddedStep({ host, isUpgrade, queuedHosts, suggestions, onNext, onClose }: AddedStepProps) {
  const session = useSession();
  const i18n = useI18n();
  const name = hostDisplayName(host, i18n.t('host.this_computer'));
  const canJoinNetwork = session.pool((state) => canJoinHosts(state.pool.hosts.values()));
  const missingNames = unaddedPeerNames([...session.pool((state) => state.pool.hosts).values()]);
  const missingAddresses = suggestions
    .filter((suggestion) => suggestion.source === 'pool' && missingNames.includes(suggestion.name))
    .map(({ host: address }) => address);
  const target = host.address.kind === 'ssh' ? formatSshTarget(host.address) : undefined;
  return (
    <div className={styles.added}>
      <span className={styles.seal}>
        <Icon name="check" size={22} />
      </span>
      <h3>
        {isUpgrade ? i18n.t('install.upgrade.done', { host: name, version: host.host?.agent_version ?? '' }) : i18n.t('add_host.done.title', { host: name })}
      </h3>
      {host.address.kind === 'member' && host.link.state !== 'connected' && <Notice tone="warn">{i18n.t('add_host.done.unreachable')}</Notice>}
      {host.host && !isUpgrade && (
        <p className={styles.quiet}>{i18n.t('add_host.done.line', { memory: host.host.memory_offered_mib, threads: host.host.threads })}</p>
      )}
      {target !== undefined && target !== name && <p className={styles.quiet}>{target}</p>}
      {queuedHosts[0] !== undefined && (
        <Button kind="primary" icon="arrow" onClick={() => onNext(queuedHosts)}>
          {i18n.t('add_host.next', { name: queuedHosts[0] })}
        </Button>
      )}
      {queuedHosts.length === 0 && missingAddresses.length > 0 && (
        <>
          <p className={styles.quiet}>{i18n.t('cluster_network.unadded', { hosts: formatList(missingNames, i18n.locale) })}</p>
          <Button icon="plus" onClick={() => onNext(missingAddresses)}>
            {i18n.t('cluster_network.unadded.open')}
          </Button>
        </>
      )}
      {queuedHosts.length === 0 && canJoinNetwork && (
        <>
          <p className={styles.quiet}>{i18n.t('cluster_network.not_joined')}</p>
          <Button onClick={() => session.view.getState().openDialog({ kind: 'join_cluster_network' })}>{i18n.t('cluster_network.join')}</Button>
        </>
      )}
      <Button
        kind={queuedHosts.length > 0 ? 'quiet' : 'primary'}
        onClick={() => {
          onClose();
          session.view.getState().navigate({ page: 'host', id: host.id });
        }}
      >
        {i18n.t('add_host.done')}
      </Button>
    </div>
  );
}
