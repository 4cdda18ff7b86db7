import { useState } from 'react';

import type { CreatedToken, PoolToken } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { formatError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Card, Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useQuery } from '../../session/useQuery';
import { CreateTokenDialog } from './CreateTokenDialog';
import styles from './Settings.module.css';

/** Lists, creates and revokes API tokens, which give access to programs and to users who cannot manage the hosts. */
export function TokensCard() {
  const session = useSession();
  const i18n = useI18n();
  const now = useNow(60_000);
  const { data: tokens, error, reload } = useQuery('tokens_list', {});
  const [isCreating, setCreating] = useState(false);
  const [created, setCreated] = useState<CreatedToken | undefined>(undefined);
  const revoke = async (id: string) => {
    try {
      await session.platform.call('token_revoke', { id });
      setCreated((current) => (current?.token.id === id ? undefined : current));
      reload();
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const formatDate = (time: string) => new Date(time).toLocaleDateString(i18n.locale, { dateStyle: 'medium' });
  const renderExpiry = ({ ends_at: expiresAt }: PoolToken) => {
    if (expiresAt === undefined) return i18n.t('tokens.ends.never');
    return Date.parse(expiresAt) > now ? formatDate(expiresAt) : <Status tone="warn">{i18n.t('tokens.expired')}</Status>;
  };
  const columns: readonly Column<PoolToken>[] = [
    { id: 'name', label: i18n.t('tokens.name'), sortKey: ({ name }) => name, cell: ({ name }) => <b>{name}</b> },
    {
      id: 'rights',
      label: i18n.t('tokens.rights'),
      width: 110,
      cell: ({ rights }) => i18n.t(`tokens.level.${rights.includes('change') ? 'change' : rights.includes('switch') ? 'switch' : 'look'}`),
    },
    {
      id: 'groups',
      label: i18n.t('tokens.scope'),
      cell: ({ groups = [] }) => (groups.length > 0 ? i18n.t('tokens.groups', { groups: formatList(groups, i18n.locale) }) : i18n.t('tokens.scope.all')),
    },
    {
      id: 'created',
      label: i18n.t('tokens.created'),
      width: 130,
      optional: true,
      sortKey: ({ created_at: createdAt }) => createdAt,
      cell: ({ created_at: createdAt }) => formatDate(createdAt),
    },
    { id: 'expiry', label: i18n.t('tokens.ends'), width: 160, cell: renderExpiry },
    {
      id: 'actions',
      label: i18n.t('table.actions'),
      hideLabel: true,
      width: 136,
      align: 'end',
      cell: ({ id, name }) => (
        <ConfirmButton
          label={i18n.t('tokens.revoke')}
          confirmLabel={i18n.t('tokens.revoke.sure')}
          description={i18n.t('tokens.revoke.label', { name })}
          onConfirm={() => void revoke(id)}
        />
      ),
    },
  ];
  const createButton = (
    <Button small icon="plus" onClick={() => setCreating(true)}>
      {i18n.t('tokens.open')}
    </Button>
  );
  return (
    <Card title={i18n.t('tokens.title')} hint={i18n.t('tokens.line')} actions={createButton}>
      <div aria-live="polite" className={styles.banner}>
        {created && <NewToken created={created} />}
        {error && (
          <Notice tone="no">
            <b>{formatError(error, i18n)}</b>
          </Notice>
        )}
      </div>
      {(tokens ?? !error) && (
        <DataTable
          label={i18n.t('tokens.there')}
          rows={tokens ?? []}
          rowId={({ id }) => id}
          columns={columns}
          empty={i18n.t(tokens ? 'tokens.none' : 'tokens.loading')}
        />
      )}
      {isCreating && (
        <CreateTokenDialog
          onClose={() => setCreating(false)}
          onCreated={(token) => {
            setCreated(token);
            reload();
          }}
        />
      )}
    </Card>
  );
}

/** Shows a new token's secret, in a command that works on any host in the pool. */
function NewToken({ created: { token, secret } }: { created: CreatedToken }) {
  const i18n = useI18n();
  const command = `curl --unix-socket /run/host-runner/pool.sock -H 'Authorization: Bearer ${secret}' http://pool/v1/instances`;
  return (
    <>
      <b ref={scrollIntoView}>{i18n.t('tokens.made', { name: token.name })}</b>
      <p>{i18n.t('tokens.made.line')}</p>
      <CopyableCode label={i18n.t('tokens.use')} text={command} copyLabels={[i18n.t('tokens.copy'), i18n.t('tokens.copied')]} />
    </>
  );
}

/** The secret is shown only once, and the card may be at the lower edge of the window. */
function scrollIntoView(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: 'center' });
}
