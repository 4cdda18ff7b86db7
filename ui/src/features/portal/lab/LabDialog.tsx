// The forms in which a student changes their lab. The agents enforce its limits.

import { useState, type ReactNode } from 'react';

import type { LabAction, StudentLab } from '../../../api/generated/contract';
import { toInstanceName } from '../../../domain/instanceNames';
import { useI18n } from '../../../i18n/useI18n';
import { Field, Select } from '../../../primitives/Field';
import { FormDialog } from '../../../primitives/FormDialog';
import { Notice } from '../../../primitives/Panel';
import { useRequest } from '../../../session/useRequest';
import { describeFailure } from '../errors';

const NAME_CHARS_MAX = 24;

export type LabDialogKind = 'add_instance' | 'add_network' | 'add_interface' | 'remove_network' | 'reset';

/** Lists the networks that an instance can be attached to. */
export function networksOf({ lab, added_networks }: StudentLab): string[] {
  const defined = lab.nodes.flatMap((node) => node.interfaces.flatMap(({ network }) => network ?? []));
  return [...new Set([...defined, ...added_networks])];
}

interface LabDialogProps {
  kind: LabDialogKind;
  copy: StudentLab;
  /** The selected instance. */
  node: string;
  perform: (action: LabAction) => Promise<unknown>;
  onClose: () => void;
}

export function LabDialog({ kind, copy, node, perform, onClose }: LabDialogProps) {
  const i18n = useI18n();
  const { isBusy, error, run } = useRequest();
  const networks = kind === 'remove_network' ? copy.added_networks : networksOf(copy);
  const [typedName, setTypedName] = useState('');
  const [network, setNetwork] = useState(networks.at(-1) ?? '');
  const [like, setLike] = useState(copy.lab.nodes[0]?.name ?? '');

  const name = toInstanceName(typedName);
  const hasName = kind === 'add_instance' || kind === 'add_network';
  const options = (values: readonly string[]) => values.map((value) => ({ value, label: value }));
  const nameField = (
    <Field
      autoCapitalize="none"
      maxLength={NAME_CHARS_MAX}
      label={i18n.t('portal.name')}
      hint={i18n.t('lab.name.hint')}
      value={typedName}
      onValue={setTypedName}
    />
  );
  const networkField = <Select label={i18n.t('lab.network')} value={network} options={options(networks)} onValue={setNetwork} />;

  const forms: Record<LabDialogKind, readonly [LabAction, ReactNode]> = {
    add_instance: [
      { kind: 'add_instance', node: name, like, network },
      <>
        {nameField}
        {networkField}
        <Select label={i18n.t('lab.like')} value={like} options={options(copy.lab.nodes.map((defined) => defined.name))} onValue={setLike} />
      </>,
    ],
    add_network: [{ kind: 'add_network', network: name }, nameField],
    add_interface: [{ kind: 'add_interface', node, network }, networkField],
    remove_network: [{ kind: 'remove_network', network }, networkField],
    reset: [
      { kind: 'reset' },
      <Notice key="loss" tone="no">
        {i18n.t('lab.reset.loss')}
      </Notice>,
    ],
  };
  const [action, fields] = forms[kind];
  const disabledReason = hasName && name === '' ? i18n.t('lab.name.missing') : undefined;

  return (
    <FormDialog
      title={i18n.t(`lab.${kind}`)}
      subtitle={i18n.t(`lab.${kind}.line`, { name: node })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(`lab.${kind}`), disabledReason, isDanger: kind === 'reset' }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{describeFailure(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => {
        if (disabledReason === undefined) run(() => perform(action).then(onClose));
      }}
    >
      {fields}
    </FormDialog>
  );
}
