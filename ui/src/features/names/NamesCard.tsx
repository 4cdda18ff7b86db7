// The pool's domain and its published names, on the Network page.

import { useState } from 'react';

import type { DomainSettings, DomainStatus, NameStatus, NameTarget } from '../../api/generated/contract';
import { CertificateState } from '../../components/CertificateState';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { formatError } from '../../domain/errors';
import { audienceOfName } from '../../domain/names';
import { findInstance } from '../../domain/pool';
import { listServices } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Card, Status } from '../../primitives/Page';
import { Actions, Fact, Facts, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { showCommandError } from '../../session/instances';
import { useDomain, type DomainQuery } from '../../session/useDomain';
import { useSampledPool } from '../../session/useSampledPool';
import { refuseLockout } from './actions';
import { DomainDialog } from './DomainDialog';
import { NameMenu } from './NameMenu';
import { NameAudience, NameState } from './NameState';
import { NameSwitch } from './NameSwitch';

const CONSOLE_LABEL = 'console';

export function NamesCard() {
  const session = useSession();
  const { platform, toasts } = session;
  const i18n = useI18n();
  const domain = useDomain();
  const [isEditing, setEditing] = useState(false);
  if (!domain) return null;

  const { host, data: status, error, reload } = domain;
  const remove = () => {
    if (refuseLockout(session, status?.names ?? [])) return;
    void platform.call('delete_domain', { host }).then(reload, (thrown: unknown) => showCommandError(toasts, thrown));
  };
  const actions = status && (
    <>
      <Button small onClick={() => setEditing(true)}>
        {i18n.t(status.settings ? 'names.domain.edit' : 'names.domain.set')}
      </Button>
      {status.settings && (
        <ConfirmButton
          label={i18n.t('names.domain.remove')}
          confirmLabel={i18n.t('names.domain.remove.sure')}
          description={i18n.t('names.domain.remove')}
          onConfirm={remove}
        />
      )}
    </>
  );

  return (
    <>
      <Card padded title={i18n.t('names.domain')} actions={actions}>
        <Stack>
          {error && <Notice tone="warn">{formatError(error, i18n)}</Notice>}
          {status?.problem && <Notice tone="no">{i18n.t('problem.names_unavailable.line', { why: status.problem })}</Notice>}
          {status?.settings ? <DomainFacts status={status} settings={status.settings} /> : <p>{i18n.t('names.line')}</p>}
          <NameSwitch domain={domain} label={CONSOLE_LABEL} target={{ kind: 'web_console' }} />
        </Stack>
        {isEditing && <DomainDialog domain={domain} onClose={() => setEditing(false)} />}
      </Card>
      {status?.settings && <NameTable domain={domain} names={status.names} />}
    </>
  );
}

function DomainFacts({ status, settings }: { status: DomainStatus; settings: DomainSettings }) {
  const { toasts } = useSession();
  const i18n = useI18n();
  const { authority, certificate } = status;

  return (
    <Facts>
      <Fact name={i18n.t('names.record')}>
        <AddressRecord status={status} name={`*.${settings.name}`} />
        {status.needs_virtual_ip && <Notice tone="warn">{i18n.t('names.record.one_host')}</Notice>}
      </Fact>
      <Fact name={i18n.t('web_console.certificate')}>{certificate ? <CertificateState certificate={certificate} /> : i18n.t('certificate.pending')}</Fact>
      {authority !== null && (
        <Fact name={i18n.t('names.authority')} note={i18n.t('names.authority.line', { domain: settings.name })}>
          <Actions>
            <Button small onClick={() => downloadFile(toasts, `${settings.name}.crt`, 'application/x-x509-ca-cert', authority)}>
              {i18n.t('names.authority.download')}
            </Button>
          </Actions>
        </Fact>
      )}
    </Facts>
  );
}

function AddressRecord({ status: { address, address_problem: problem, has_set_address: isSet }, name }: { status: DomainStatus; name: string }) {
  const i18n = useI18n();
  if (address === null) return i18n.t('names.record.no_address', { name });
  if (problem !== null) return <Status tone="no">{i18n.t('names.record.failed', { name, address, why: problem })}</Status>;

  return isSet ? <Status tone="ok">{i18n.t('names.record.set', { name, address })}</Status> : i18n.t('names.record.manual', { name, address });
}

function NameTable({ domain, names }: { domain: DomainQuery; names: readonly NameStatus[] }) {
  const i18n = useI18n();
  const columns: readonly Column<NameStatus>[] = [
    { id: 'url', label: i18n.t('names.column.url'), sortKey: ({ name }) => name, cell: ({ url }) => <code data-tip={url}>{url}</code> },
    { id: 'target', label: i18n.t('exposure.column.target'), cell: ({ target }) => <TargetCell target={target} /> },
    {
      id: 'audience',
      label: i18n.t('exposure.column.audience'),
      width: 90,
      sortKey: audienceOfName,
      cell: (name) => <NameAudience name={name} />,
    },
    {
      id: 'status',
      label: i18n.t('storage.column.status'),
      width: 140,
      cell: (name) => <NameState name={name} />,
    },
    { id: 'actions', label: i18n.t('hosts.column.actions'), hideLabel: true, width: 130, cell: (name) => <NameMenu domain={domain} name={name} /> },
  ];

  return (
    <Card title={i18n.t('names.title')}>
      <DataTable label={i18n.t('names.title')} rows={names} rowId={({ name }) => name} columns={columns} empty={i18n.t('names.none')} />
    </Card>
  );
}

function TargetCell({ target }: { target: NameTarget }) {
  const i18n = useI18n();
  const pool = useSampledPool();
  const missing = <small>{i18n.t('exposure.target.gone')}</small>;

  if (target.kind === 'instance') {
    const name = findInstance(pool, target.id)?.instance.spec.name;
    if (name === undefined) return missing;
    return (
      <>
        <Link kind="name" to={{ page: 'instance', id: target.id, tab: 'network' }}>
          {name}
        </Link>{' '}
        <code>{`:${String(target.port)}`}</code>
      </>
    );
  }

  if (target.kind === 'service') {
    const name = listServices(pool).find(({ service }) => service.id === target.id)?.service.name;
    if (name === undefined) return <small>{i18n.t('names.target.deleted_service')}</small>;
    return (
      <Link kind="name" to={{ page: 'services', id: target.id }}>
        {name}
      </Link>
    );
  }

  return target.kind === 'web_console' ? i18n.t('web_console.title') : missing;
}
