import type { StackPlan, StackTemplate } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { formatList, formatMib } from '../../domain/format';
import { describeMembers, hostNameByAgentId, type StackPreviewResult, groupPlanByHost } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import styles from './StackPreview.module.css';

/**
 * Shows where a stack's members would run and the order in which its roles start, or why the stack does not fit.
 * Omits the expandable details during a drag, when they cannot be opened.
 */
export function StackPreview({ template, preview, isDragging = false }: { template: StackTemplate; preview: StackPreviewResult; isDragging?: boolean }) {
  const i18n = useI18n();
  if (preview.kind === 'fits') return <StackPlanSummary template={template} plan={preview.plan} />;
  const { cause, remedy, details } = describeError(preview.error, i18n);
  return (
    <Notice tone="no">
      <b className={styles.cause}>{cause}</b>
      {remedy !== undefined && <p>{remedy}</p>}
      {!isDragging && <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>}
    </Notice>
  );
}

function StackPlanSummary({ template, plan }: { template: StackTemplate; plan: StackPlan }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const assignments = groupPlanByHost(plan)
    .map((assignment) => ({ ...assignment, hostName: hostNameByAgentId(pool, assignment.host, i18n) }))
    .sort((a, b) => a.hostName.localeCompare(b.hostName));
  return (
    <div className={styles.plan}>
      <ul aria-label={i18n.t('stacks.plan.where')}>
        {assignments.map(({ host, hostName, members, memoryMib }) => (
          <li key={host}>
            <b>{hostName}</b>
            <span>{formatMib(memoryMib, i18n.locale)}</span>
            <small>{describeMembers(members, i18n)}</small>
          </li>
        ))}
      </ul>
      {assignments.length === 1 && <Notice tone="warn">{i18n.t('stacks.plan.alone')}</Notice>}
      <h3>{i18n.t('stacks.plan.roles')}</h3>
      <ol>
        {template.roles.map(({ name, after = [], members, members_if_room: maxMembers = 0, vcpus, memory_mib: memory, disk_mib: disk }) => (
          <li key={name}>
            <b>{name}</b>
            <span>
              {i18n.t(maxMembers > members ? 'stacks.plan.members.room' : 'stacks.plan.members', {
                count: plan.members.filter(({ role }) => role === name).length,
              })}
            </span>
            <small>{i18n.t('templates.spec_disk', { vcpus, memory, disk })}</small>
            {after.length > 0 && <small>{i18n.t('stacks.plan.after', { roles: formatList(after, i18n.locale) })}</small>}
          </li>
        ))}
      </ol>
    </div>
  );
}
