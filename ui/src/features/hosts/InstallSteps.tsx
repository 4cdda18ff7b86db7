// The steps of the add-host wizard that confirm and monitor the installation of the agent.

import { useState } from 'react';

import type { InstallPlan, InstallProposal, HostProbe } from '../../api/generated/contract';
import { formatDuration } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Checkbox, Select, Field } from '../../primitives/Field';
import { Fact, Facts, Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import styles from './AddHostDialog.module.css';
import { installProgressPercent } from './addHostFlow';
import { shortLogin } from './LoginChallengeForm';

/** Warn about a clock offset above this, at which certificates and log times become unreliable. */
const CLOCK_SKEW_WARNING_S = 60;

interface InstallFormProps {
  proposal: InstallProposal;
  /** The password just used to log in. `sudo` usually takes the same one. */
  loginPassword: string | undefined;
  /** Whether host-runner is already running and is only being upgraded. */
  isUpgrade: boolean;
  onCancel: () => void;
  /** Confirms the plan with this index. `password` is null unless `sudo` requires one. */
  onInstall: (planIndex: number, password: string | null, isWitness: boolean) => void;
}

/** Shows the result of inspecting a host and what will be installed. Nothing changes until the user confirms. */
export function InstallForm({ proposal, loginPassword, isUpgrade, onCancel, onInstall }: InstallFormProps) {
  const i18n = useI18n();
  const { look: probe, plans, refused: sudoError } = proposal;
  const [planIndex, setPlanIndex] = useState(0);
  const [password, setPassword] = useState(loginPassword ?? '');
  const [isWitness, setWitness] = useState(false);
  const plan = plans[planIndex];
  if (!plan) return null;
  const needsPassword = plan.rights === 'sudo_password';
  return (
    <form
      className={styles.form}
      onSubmit={(event) => {
        event.preventDefault();
        if (!needsPassword || password !== '') onInstall(planIndex, needsPassword ? password : null, isWitness);
      }}
    >
      <div>
        <h3>
          {i18n.t(isUpgrade ? 'install.title.upgrade' : probe.agent === null ? 'install.title' : 'install.title.there', {
            login: shortLogin(proposal.login),
          })}
        </h3>
        <p className={styles.quiet}>{i18n.t('install.line')}</p>
      </div>
      <ProbeSummary probe={probe} />
      {plans.length > 1 && (
        <Select
          label={i18n.t('install.for')}
          value={String(planIndex)}
          onValue={(value) => setPlanIndex(Number(value))}
          options={plans.map(({ way: method }, index) => ({
            value: String(index),
            label: i18n.t(method === 'home' ? 'install.for.user' : 'install.for.host'),
          }))}
        />
      )}
      {probe.agent === null && <Checkbox label={i18n.t('install.witness')} hint={i18n.t('install.witness.hint')} checked={isWitness} onCheck={setWitness} />}
      <InstallPlanSummary plan={isWitness ? { ...plan, packages: plan.witness_packages } : plan} />
      {needsPassword && (
        <Field
          type="password"
          label={i18n.t('install.sudo', { login: shortLogin(proposal.login) })}
          hint={i18n.t(password === loginPassword ? 'install.sudo.filled' : 'install.sudo.line')}
          value={password}
          onValue={setPassword}
          // Scroll the field and its hint clear of the buttons. Browsers do not scroll to a partly visible field.
          onFocus={(event) => event.currentTarget.parentElement?.scrollIntoView({ block: 'nearest' })}
          problem={sudoError !== null && password === '' ? i18n.t('install.sudo.refused', { output: sudoError }) : undefined}
        />
      )}
      <div className={styles.end}>
        <Button kind="quiet" onClick={onCancel}>
          {i18n.t('dialog.cancel')}
        </Button>
        <Button kind="primary" type="submit" icon="arrow">
          {i18n.t(plan.way === 'start' ? 'install.start' : 'install.submit')}
        </Button>
      </div>
    </form>
  );
}

function ProbeSummary({ probe }: { probe: HostProbe }) {
  const i18n = useI18n();
  const {
    os,
    threads,
    memory_mib: memoryMib,
    disk_free_mib: diskFreeMib,
    neighbours: otherRuntimes,
    others_memory_mib: othersMemoryMib,
    clock_ahead_s: clockAheadS,
    addresses,
  } = probe;
  const runtimeNames = otherRuntimes.map((runtime) => i18n.t(`other_software.${runtime}`)).join(', ');
  return (
    <>
      <Facts>
        <Fact name={i18n.t('install.system')}>{os}</Fact>
        <Fact name={i18n.t('install.size')}>{i18n.t('install.size.line', { threads, memory: memoryMib, disk: diskFreeMib })}</Fact>
        <Fact name={i18n.t('install.guests')}>{i18n.t(probe.hardware_virtualization ? 'install.guests.fast' : 'install.guests.slow')}</Fact>
        {addresses.length > 0 && <Fact name={i18n.t('install.networks')}>{addresses.join(', ')}</Fact>}
        {runtimeNames !== '' && (
          <Fact
            name={i18n.t('install.other_software')}
            note={othersMemoryMib > 0 ? i18n.t('install.other_software.memory', { memory: othersMemoryMib }) : i18n.t('install.other_software.line')}
          >
            {runtimeNames}
          </Fact>
        )}
      </Facts>
      {Math.abs(clockAheadS) > CLOCK_SKEW_WARNING_S && (
        <Notice tone="warn">
          <b>{i18n.t(clockAheadS > 0 ? 'install.clock.ahead' : 'install.clock.behind', { time: formatDuration(Math.abs(clockAheadS) * 1000, i18n.locale) })}</b>
          <p>{i18n.t('install.clock.line')}</p>
        </Notice>
      )}
    </>
  );
}

function InstallPlanSummary({ plan }: { plan: InstallPlan }) {
  const i18n = useI18n();
  return (
    <div>
      <h4>{i18n.t(`install.way.${plan.way}`, { version: plan.version })}</h4>
      <ul className={styles.places}>
        {plan.places.length > 0 && (
          <li>
            <code>{plan.places.join(', ')}</code>
          </li>
        )}
        {plan.packages.length > 0 && <li>{i18n.t('install.packages', { names: plan.packages.join(', ') })}</li>}
        <li>{i18n.t(plan.way === 'home' ? 'install.group.own' : 'install.group')}</li>
        {!plan.starts_with_machine && <li>{i18n.t('install.manual_start')}</li>}
      </ul>
    </div>
  );
}

/** Time without progress after which a notice is shown. */
const STALL_NOTICE_MS = 15_000;

/** Shows an installation's progress, with a button to stop waiting. */
export function InstallProgress({ proposal, onCancel }: { proposal: InstallProposal; onCancel: () => void }) {
  const i18n = useI18n();
  const latestStatus = useSession().installProgress((state) => state.status);
  const status = latestStatus?.id === proposal.id ? latestStatus : undefined;
  const progressKey = `${status?.step ?? ''} ${String(status?.percent ?? '')}`;
  const time = useNow(1000);
  const [lastChange, setLastChange] = useState({ at: progressKey, time });
  if (lastChange.at !== progressKey) setLastChange({ at: progressKey, time });
  // A step may restart from zero, but the displayed progress never decreases.
  const [maxPercent, setMaxPercent] = useState(0);
  if (status && installProgressPercent(status) > maxPercent) setMaxPercent(installProgressPercent(status));
  const stalledMs = time - lastChange.time;
  return (
    <div className={styles.form}>
      <h3>{i18n.t('install.going', { login: shortLogin(proposal.login) })}</h3>
      <Progress text={i18n.t(`install.step.${status?.step ?? 'sending'}`)} percent={maxPercent} />
      {stalledMs >= STALL_NOTICE_MS && <p>{i18n.t('install.quiet', { time: formatDuration(stalledMs, i18n.locale) })}</p>}
      <p className={styles.quiet}>{i18n.t('install.going.line')}</p>
      <div className={styles.end}>
        <Button onClick={onCancel}>{i18n.t('install.abort')}</Button>
      </div>
    </div>
  );
}
