import type { Template } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { templateDisplayTitle } from '../../domain/displayNames';
import { formatMib } from '../../domain/format';
import { totalDiskMib } from '../../domain/limits';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { OsIcon } from '../../primitives/OsIcon';
import { Card } from '../../primitives/Page';
import { useSession } from '../../session';
import { exportTemplate, removeTemplate } from '../../session/templates';
import styles from './Images.module.css';

const EMPTY_MESSAGES = { reading: 'images.templates.loading', read: 'templates.empty', failed: 'templates.failed' } as const;

/** The built-in and saved instance templates. */
export function TemplateTable() {
  const i18n = useI18n();
  const { templates, state } = useSession().templates();
  const originOf = ({ title }: Template) => i18n.t(title === undefined ? 'images.templates.built_in' : 'images.templates.saved');
  const columns: readonly Column<Template>[] = [
    {
      id: 'title',
      label: i18n.t('images.add.name'),
      sortKey: (template) => templateDisplayTitle(template, i18n),
      cell: (template) => (
        <span className={styles.name}>
          <OsIcon image={template.spec.image} />
          <b>{templateDisplayTitle(template, i18n)}</b>
          <small>{i18n.find(`template.${template.id}.line`)}</small>
        </span>
      ),
    },
    {
      id: 'image',
      label: i18n.t('images.column.image'),
      width: 150,
      optional: true,
      sortKey: ({ spec }) => spec.image,
      cell: ({ spec }) => <code>{spec.image}</code>,
    },
    { id: 'origin', label: i18n.t('images.column.type'), width: 84, sortKey: originOf, cell: originOf },
    { id: 'vcpus', label: i18n.t('images.column.vcpus'), width: 68, align: 'end', sortKey: ({ spec }) => spec.vcpus, cell: ({ spec }) => spec.vcpus },
    {
      id: 'memory',
      label: i18n.t('images.column.memory'),
      width: 88,
      align: 'end',
      sortKey: ({ spec }) => spec.memory_mib,
      cell: ({ spec }) => formatMib(spec.memory_mib, i18n.locale),
    },
    {
      id: 'disk',
      label: i18n.t('images.column.disk'),
      width: 84,
      align: 'end',
      sortKey: ({ spec }) => totalDiskMib(spec),
      cell: ({ spec }) => (spec.disks.length > 0 ? formatMib(totalDiskMib(spec), i18n.locale) : '–'),
    },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 188, cell: (template) => <TemplateActions template={template} /> },
  ];
  return (
    <Card title={i18n.t('images.templates')} hint={i18n.t('images.templates.hint')}>
      <DataTable label={i18n.t('images.templates')} rows={templates} rowId={({ id }) => id} columns={columns} empty={i18n.t(EMPTY_MESSAGES[state])} />
    </Card>
  );
}

function TemplateActions({ template }: { template: Template }) {
  const session = useSession();
  const i18n = useI18n();
  const title = templateDisplayTitle(template, i18n);
  const disabledReason = template.title === undefined ? i18n.t('images.templates.read_only') : undefined;
  return (
    <div className={styles.rowActions}>
      <Button
        small
        aria-label={i18n.t('images.create.template', { template: title })}
        onClick={() => session.view.getState().openDialog({ kind: 'new_instance', template })}
      >
        {i18n.t('images.create')}
      </Button>
      <MenuButton
        compact
        label={i18n.t('images.templates.more', { template: title })}
        actions={[
          { label: i18n.t('templates.export'), disabledReason, run: () => void exportTemplate(session, template) },
          { label: i18n.t('templates.remove'), disabledReason, isDanger: true, run: () => void removeTemplate(session, template) },
        ]}
      />
    </div>
  );
}
