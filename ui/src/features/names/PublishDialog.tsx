import { useState } from 'react';

import type { DomainSettings, NameTarget } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { isLabel, isNameFree, isTlsPort, urlOf } from '../../domain/names';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import type { DomainQuery } from '../../session/useDomain';
import { useRequest } from '../../session/useRequest';
import { publishName } from './actions';

interface PublishDialogProps {
  domain: DomainQuery;
  settings: DomainSettings;
  suggestedLabel: string;
  suggestedTarget: NameTarget;
  /** The ports of an instance to choose from. */
  ports: readonly number[];
  onClose: () => void;
}

/** Form that publishes a name, for when the name or the port is not obvious. */
export function PublishDialog({ domain, settings, suggestedLabel, suggestedTarget, ports, onClose }: PublishDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const [label, setLabel] = useState(suggestedLabel);
  const [target, setTarget] = useState(suggestedTarget);
  const { isBusy, error, run } = useRequest();

  // The agent would accept the same instance's name, and move it to this port.
  const isTaken = session.pool(({ pool }) => !isBusy && domain.data !== undefined && !isNameFree(domain.data, pool, label));
  const problem = isTaken ? i18n.t('names.label.taken') : isLabel(label) ? undefined : i18n.t('error.malformed_request.domain.label');

  return (
    <FormDialog
      title={i18n.t('names.publish')}
      subtitle={i18n.t('names.publish.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('names.publish.yes'), disabledReason: problem }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => {
        if (problem === undefined) run(() => publishName(session, domain, label, target).then(onClose));
      }}
    >
      <Field
        required
        label={i18n.t('names.label')}
        hint={urlOf(settings, label || '…')}
        problem={label === '' ? undefined : problem}
        value={label}
        onValue={(text) => setLabel(text.trim().toLowerCase())}
      />
      {target.kind === 'instance' && (
        <>
          <Field
            required
            type="number"
            min={1}
            max={65_535}
            label={i18n.t('port_forward.guest')}
            suggestions={ports.map(String)}
            value={target.port === 0 ? '' : String(target.port)}
            onValue={(text) => setTarget({ ...target, port: Number(text), uses_tls: isTlsPort(Number(text)) })}
          />
          <Checkbox label={i18n.t('names.uses_tls')} checked={target.uses_tls} onCheck={(usesTls) => setTarget({ ...target, uses_tls: usesTls })} />
        </>
      )}
    </FormDialog>
  );
}
