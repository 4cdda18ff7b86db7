// What an instance's page says about a copy in a rehearsal.

import type { RehearsalCopy } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { formatDateTime } from '../../domain/format';
import { findInstance } from '../../domain/pool';
import { listCopies } from '../../domain/rehearsal';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState } from '../../primitives/Page';
import { Actions, Fact, Facts, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import styles from './Instance.module.css';

/** Says what the instance with this ID is a copy of and how long it lasts, and offers to extend or discard its rehearsal. */
export function RehearsalCard({ id, copy }: { id: string; copy: RehearsalCopy }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { openDialog } = session.view.getState();

  const original = findInstance(pool, copy.original)?.instance;
  const copies = listCopies(pool, copy.rehearsal);
  const others = copies.filter((other) => other.id !== id);
  const formatTime = (time: string) => formatDateTime(new Date(time), i18n.locale);
  const disabledReason = copies.length === 0 ? i18n.t('rehearsal.gone') : undefined;

  return (
    <Card title={i18n.t('rehearsal.card', { name: copy.original_name })} padded>
      <p>{i18n.t('rehearsal.card.line')}</p>
      {copy.is_expiring && <Notice tone="warn">{i18n.t('problem.rehearsal_expiring.line', { time: formatTime(copy.expires_at) })}</Notice>}
      <Facts>
        {original && (
          <Fact name={i18n.t('rehearsal.original')}>
            <Link to={{ page: 'instance', id: original.id }}>{original.spec.name}</Link>
          </Fact>
        )}
        <Fact name={i18n.t('rehearsal.data')}>{formatTime(copy.data_at)}</Fact>
        <SealedAddressFact copy={copy} />
        {others.length > 0 && (
          <Fact name={i18n.t('rehearsal.others')}>
            <span className={styles.copies}>
              {others.map((other) => (
                <Link key={other.id} to={{ page: 'instance', id: other.id }}>
                  {other.spec.name}
                </Link>
              ))}
            </span>
          </Fact>
        )}
        {!copy.is_expiring && <Fact name={i18n.t('rehearsal.expires')}>{formatTime(copy.expires_at)}</Fact>}
      </Facts>
      <Actions>
        <Button icon="clock" disabledReason={disabledReason} onClick={() => openDialog({ kind: 'extend_rehearsal', rehearsal: copy.rehearsal })}>
          {i18n.t('rehearsal.extend')}
        </Button>
        <Button
          icon="bin"
          kind="danger"
          disabledReason={disabledReason}
          onClick={() => openDialog({ kind: 'bulk_action', action: 'delete', ids: copies.map((each) => each.id) })}
        >
          {i18n.t('rehearsal.discard')}
        </Button>
      </Actions>
    </Card>
  );
}

/** Has no copy button, because anywhere but in the other copies these addresses lead to the original. */
export function SealedAddressFact({ copy }: { copy: RehearsalCopy }) {
  const i18n = useI18n();
  const addresses = [copy.address, copy.lan_address].filter((address) => address !== undefined);
  return (
    <Fact name={i18n.t('rehearsal.address')} note={addresses.length > 0 ? i18n.t('rehearsal.address.note', { name: copy.original_name }) : undefined}>
      {addresses.length > 0 ? <code>{addresses.join(', ')}</code> : i18n.t('rehearsal.address.unknown')}
    </Fact>
  );
}

/** Takes the place of a tab about protection, which a copy does without. */
export function UnprotectedCopyCard() {
  const i18n = useI18n();
  return (
    <Card>
      <EmptyState icon="flask" title={i18n.t('rehearsal.badge')}>
        {i18n.t('rehearsal.unprotected')}
      </EmptyState>
    </Card>
  );
}
