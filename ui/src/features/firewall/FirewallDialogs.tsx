// The forms for one firewall rule, and for the default policies.

import { useState } from 'react';

import type { Firewall, FirewallAction } from '../../api/generated/contract';
import { listGroupNames, withRule, type FirewallSubject } from '../../domain/firewall';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { ACTIONS, formFromRule, hasPorts, MAX_COMMENT_LENGTH, ruleFromForm, validateRule, type RuleForm } from './ruleForm';
import { saveFirewall } from './saveFirewall';

interface FirewallDialogProps {
  subject: FirewallSubject;
  /** The rules when the dialog opened. */
  firewall: Firewall;
}

function actionOptions(i18n: I18n) {
  return ACTIONS.map((value) => ({ value, label: i18n.t(`firewall.action.${value}`) }));
}

function describeSubject({ kind, name }: FirewallSubject, i18n: I18n): string {
  return i18n.t(`firewall.applies.${kind}`, { name });
}

/** Edits the rule at `index`, or adds one. */
export function FirewallRuleDialog({ subject, firewall, index }: FirewallDialogProps & { index: number | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [groups] = useState(() => listGroupNames(session.pool.getState().pool));
  const [form, setForm] = useState(() => formFromRule(index === undefined ? undefined : firewall.rules[index]));
  const problems = validateRule(form);
  const firstProblem = Object.values(problems)[0];
  const bind = (field: Exclude<keyof RuleForm, 'enabled'>) => ({ value: form[field], onValue: (value: string) => setForm({ ...form, [field]: value }) });
  const problemOf = (field: keyof typeof problems) => {
    const problem = form[field] === '' ? undefined : problems[field];
    return problem && i18n.format(problem);
  };
  const isInbound = form.direction === 'in';
  const opensIsolation = isInbound && form.action === 'accept';
  const save = () => {
    if (!isBusy && !firstProblem) void submit(saveFirewall(session, subject, firewall, withRule(firewall, index, ruleFromForm(form))));
  };
  return (
    <FormDialog
      title={index === undefined ? i18n.t('firewall.add.title') : i18n.t('firewall.edit.title', { number: index + 1 })}
      subtitle={describeSubject(subject, i18n)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: i18n.t(index === undefined ? 'firewall.add.submit' : 'firewall.edit.submit'),
        disabledReason: firstProblem && i18n.format(firstProblem),
      }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={save}
    >
      <Select
        label={i18n.t('firewall.direction')}
        {...bind('direction')}
        options={(['in', 'out'] as const).map((value) => ({ value, label: i18n.t(`firewall.direction.${value}`) }))}
      />
      <Select label={i18n.t('firewall.action')} {...bind('action')} options={actionOptions(i18n)} hint={i18n.t('firewall.action.hint')} />
      <Select
        label={i18n.t('firewall.protocol')}
        {...bind('protocol')}
        options={[
          ...(['tcp', 'udp', 'icmp'] as const).map((value) => ({ value, label: i18n.t(`firewall.protocol.${value}`) })),
          { value: 'any', label: i18n.t('firewall.any') },
        ]}
      />
      {hasPorts(form) && <Field label={i18n.t('firewall.ports.label')} {...bind('ports')} problem={problemOf('ports')} hint={i18n.t('firewall.ports.hint')} />}
      <Select
        label={i18n.t(isInbound ? 'firewall.source' : 'firewall.destination')}
        {...bind('peerKind')}
        options={[
          { value: 'any', label: i18n.t('firewall.any') },
          { value: 'cidr', label: i18n.t('firewall.cidr') },
          { value: 'group', label: i18n.t('firewall.group') },
        ]}
      />
      {form.peerKind === 'cidr' && <Field label={i18n.t('firewall.cidr')} {...bind('cidr')} problem={problemOf('cidr')} hint={i18n.t('firewall.cidr.hint')} />}
      {form.peerKind === 'group' && (
        <Field
          label={i18n.t('firewall.group')}
          {...bind('group')}
          suggestions={groups}
          problem={problemOf('group')}
          hint={i18n.t(opensIsolation ? `firewall.group.hint.${subject.kind}` : 'firewall.group.hint')}
        />
      )}
      <Select
        label={i18n.t('firewall.interface')}
        {...bind('interface')}
        problem={problemOf('interface')}
        options={[
          { value: 'any', label: i18n.t('firewall.any') },
          ...(['pool', 'lan'] as const).map((value) => ({ value, label: i18n.t(`firewall.interface.${value}`) })),
        ]}
      />
      <Field label={i18n.t('firewall.comment')} {...bind('comment')} maxLength={MAX_COMMENT_LENGTH} />
      <Checkbox label={i18n.t('firewall.enabled')} checked={form.enabled} onCheck={(enabled) => setForm({ ...form, enabled })} />
    </FormDialog>
  );
}

/** Sets what happens to the connections that no rule matches. */
export function FirewallPolicyDialog({ subject, firewall }: FirewallDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [edited, setEdited] = useState(firewall);
  const bind = (field: 'inbound_policy' | 'outbound_policy') => ({
    value: edited[field],
    options: actionOptions(i18n),
    onValue: (value: string) => setEdited({ ...edited, [field]: value as FirewallAction }),
  });
  const save = () => {
    if (!isBusy) void submit(saveFirewall(session, subject, firewall, edited));
  };
  return (
    <FormDialog
      title={i18n.t('firewall.policy.title')}
      subtitle={i18n.join(i18n.t('firewall.policy.line'), describeSubject(subject, i18n))}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('firewall.policy.submit'), disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={save}
    >
      <Select label={i18n.t('firewall.direction.in')} {...bind('inbound_policy')} hint={i18n.t('firewall.action.hint')} />
      {edited.inbound_policy !== 'accept' && <Notice tone="warn">{i18n.t('firewall.policy.in.warning')}</Notice>}
      <Select label={i18n.t('firewall.direction.out')} {...bind('outbound_policy')} />
      {edited.outbound_policy !== 'accept' && <Notice tone="warn">{i18n.t('firewall.policy.out.warning')}</Notice>}
    </FormDialog>
  );
}
