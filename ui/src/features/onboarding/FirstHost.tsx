// What a browser shows at the address of a waiting PC: the same steps as in a pool's dialog, ending in a new pool.

import { useCallback, useEffect, useRef, useState } from 'react';

import type { ConsoleInvitation, WaitingHostDetails } from '../../api/generated/contract';
import { isUninstalled } from '../../domain/waitingHosts';
import { useI18n } from '../../i18n/useI18n';
import type { WaitingPcClient } from '../../platform/waitingPc';
import { Button } from '../../primitives/Button';
import { Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { saveText } from '../../session/download';
import { HardwareCheck } from './HardwareCheck';
import styles from './Onboarding.module.css';
import { describePc, PcProblems, WordsField } from './PcFacts';
import { Failure, useAttempt } from '../../components/useAttempt';
import { useInstallationForm } from './useInstallationForm';
import { usePolledDetails } from './usePolledDetails';

interface Pairing {
  readonly words: string;
  readonly client: WaitingPcClient;
  readonly details: WaitingHostDetails;
}

/** The words stay in the address, so that a reload or a reopened tab goes on where the PC is. */
export function FirstHost({ connect }: { connect: (words: string) => WaitingPcClient }) {
  const i18n = useI18n();
  const { isBusy, failure, run } = useAttempt();
  const [words, setWords] = useState(() => location.hash.slice(1).replaceAll('-', ' '));
  const [pairing, setPairing] = useState<Pairing>();

  const pair = async () => {
    const client = connect(words);
    const details = await client.details();
    const hyphenated = (
      words
        .normalize('NFKC')
        .toLowerCase()
        .match(/[a-z]+/g) ?? []
    ).join('-');
    history.replaceState(null, '', `#${hyphenated}`);
    setPairing({ words: hyphenated, client, details });
  };

  const formRef = useRef<HTMLFormElement>(null);
  useEffect(() => {
    if (location.hash.length > 1) formRef.current?.requestSubmit();
  }, []);

  if (pairing) return <Installation pairing={pairing} />;
  return (
    <form
      ref={formRef}
      className={styles.steps}
      onSubmit={(event) => {
        event.preventDefault();
        run(pair);
      }}
    >
      <p>{i18n.t('first_host.line')}</p>
      <WordsField value={words} onValue={setWords} />
      {failure}
      <Button wide kind="primary" type="submit" disabledReason={isBusy ? i18n.t('dialog.working') : undefined}>
        {i18n.t('onboard.continue')}
      </Button>
    </form>
  );
}

function Installation({ pairing: { words, client, details: initial } }: { pairing: Pairing }) {
  const i18n = useI18n();
  const load = useCallback(() => client.details(), [client]);
  const { details, isAnswering, hasStartedOver } = usePolledDetails(initial, load);
  const form = useInstallationForm(details, []);
  const { isBusy, failure, run } = useAttempt();
  // The details that were current when the PC accepted the order, and where it will then be.
  const [accepted, setAccepted] = useState<{ details: WaitingHostDetails; address: string | undefined }>();

  const { host } = details;
  if (hasStartedOver) return <Notice tone="warn">{i18n.t('onboard.started_over')}</Notice>;
  if (host.stage === 'installed') return <PoolStart client={client} name={host.name} />;

  if (accepted?.details === details || (!isUninstalled(host) && !isBusy)) {
    const newAddress = accepted?.address === location.hostname ? undefined : accepted?.address;
    const stage = isAnswering ? (isUninstalled(host) ? 'erasing' : host.stage) : 'restarting';
    return (
      <div className={styles.steps} role="status">
        <Progress text={i18n.t(`onboard.stage.${stage}`)} percent={null} />
        <p className={styles.quiet}>{i18n.t(newAddress === undefined ? 'first_host.progress' : 'first_host.moves')}</p>
        {newAddress !== undefined && <a href={`https://${newAddress}/#${words}`}>{`https://${newAddress}`}</a>}
      </div>
    );
  }

  const disabledReason = isBusy ? i18n.t('dialog.working') : host.stage === 'checking' ? i18n.t('onboard.stage.checking') : form.disabledReason;
  const install = () =>
    form.send(async (installation) => {
      await client.install(installation);
      setAccepted({ details, address: installation.network.fixed_address?.address });
    });

  return (
    <form
      className={styles.steps}
      onSubmit={(event) => {
        event.preventDefault();
        if (disabledReason === undefined) run(install);
      }}
    >
      <p className={styles.quiet}>{`${host.name} · ${describePc(host, i18n)}`}</p>
      <PcProblems host={host} />
      {details.failure && <Failure error={details.failure} />}
      {form.fields}
      <HardwareCheck details={details} onCheck={() => client.check()} onSave={saveText} />
      {failure ?? (!isAnswering && <Notice tone="warn">{i18n.t('onboard.silent')}</Notice>)}
      <Button wide kind="primary" type="submit" disabledReason={disabledReason}>
        {i18n.t('onboard.install')}
      </Button>
    </form>
  );
}

/** The PC waits until the user follows the link, so a page that is closed before can get another. */
function PoolStart({ client, name }: { client: WaitingPcClient; name: string }) {
  const i18n = useI18n();
  const { isBusy, failure, run } = useAttempt();
  const [invitation, setInvitation] = useState<ConsoleInvitation>();

  const start = async () => setInvitation(await client.startPool());
  const open = async ({ links }: ConsoleInvitation) => {
    await client.finish();
    location.assign(links.find((link) => new URL(link).hostname === location.hostname) ?? links[0] ?? '');
  };

  return (
    <div className={styles.steps}>
      <p role="status">{i18n.t(invitation ? 'first_host.started' : 'first_host.installed', { name })}</p>
      {invitation?.fingerprint !== undefined && <code className={styles.fingerprint}>{invitation.fingerprint}</code>}
      {failure}
      <Button
        wide
        kind="primary"
        disabledReason={isBusy ? i18n.t('dialog.working') : undefined}
        onClick={() => run(invitation ? () => open(invitation) : start)}
      >
        {i18n.t(invitation ? 'first_host.open' : 'first_host.start')}
      </Button>
    </div>
  );
}
