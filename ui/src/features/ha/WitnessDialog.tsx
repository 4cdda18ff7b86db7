import { useState } from 'react';

import type { WitnessStatus } from '../../api/generated/contract';
import { useAttempt } from '../../components/useAttempt';
import { listNetworkHosts } from '../../domain/hostReplacement';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';
import styles from './Ha.module.css';

const REFRESH_INTERVAL_MS = 2000;

/** Adds, replaces or removes the witness container, and follows it while it joins. */
export function WitnessDialog() {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => listNetworkHosts(state.pool)[0]?.id);
  const { data: witness, reload } = useQuery('get_witness_container', host ? { host } : undefined, REFRESH_INTERVAL_MS);
  const { isBusy: isRemoving, close, submit } = useDialogSubmit();
  const [enteredAddress, setAddress] = useState<string>();
  const [compose, setCompose] = useState<string>();
  const { isBusy: isInviting, failure, run } = useAttempt();

  const address = (enteredAddress ?? witness?.address ?? '').trim();
  const isBusy = isInviting || isRemoving;
  const obstacle = host === undefined ? i18n.t('witness.no_network') : address === '' ? i18n.t('witness.address.missing') : undefined;

  const invite = async () => {
    if (host === undefined || obstacle !== undefined || isBusy) return;
    const invitation = await session.platform.call('invite_witness_container', { host, request: { address } });
    setCompose(invitation.compose);
    reload();
  };

  const texts = {
    title: i18n.t('witness.title'),
    subtitle: i18n.t('witness.line'),
    closeLabel: i18n.t('dialog.close'),
    cancelLabel: i18n.t(compose === undefined ? 'dialog.cancel' : 'dialog.close'),
  };
  const state = witness && <WitnessNotice witness={witness} />;

  if (compose !== undefined) {
    return (
      <FormDialog {...texts} submit={{ label: i18n.t('witness.done'), disabledReason: undefined }} note={state} onClose={close} onSubmit={close}>
        <ol className={styles.points}>
          <li>{i18n.t('witness.step.image')}</li>
          <li>{i18n.t('witness.step.project')}</li>
        </ol>
        <CopyableCode label={i18n.t('witness.compose')} text={compose} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} />
        <div>
          <Button icon="file" onClick={() => downloadFile(session.toasts, 'compose.yaml', 'application/yaml', compose)}>
            {i18n.t('witness.download')}
          </Button>
        </div>
      </FormDialog>
    );
  }

  return (
    <FormDialog
      {...texts}
      submit={{ label: i18n.t(witness ? 'witness.replace' : 'witness.add'), disabledReason: obstacle }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={failure ?? (witness?.state === 'voting' && <Notice tone="warn">{i18n.t('witness.loses_vote')}</Notice>)}
      onClose={close}
      onSubmit={() => run(invite)}
    >
      {state}
      <Field label={i18n.t('witness.address')} hint={i18n.t('witness.address.hint')} value={address} onValue={setAddress} />
      {witness && host !== undefined && (
        <div>
          <Button onClick={() => void submit(session.platform.call('remove_witness_container', { host }), { key: 'witness.removed' })}>
            {i18n.t('witness.remove')}
          </Button>
        </div>
      )}
    </FormDialog>
  );
}

function WitnessNotice({ witness: { address, state, trouble } }: { witness: WitnessStatus }) {
  const i18n = useI18n();
  return (
    <div role="status">
      <p>{i18n.t(`witness.state.${state}`, { address })}</p>
      {/* A container that is not running yet is no fault. */}
      {trouble !== undefined && (state === 'invited' ? <small>{trouble}</small> : <Notice tone="warn">{trouble}</Notice>)}
    </div>
  );
}
