import type { Image, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { isPullableImage } from '../../domain/containers';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatDateTime, formatMib } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Card } from '../../primitives/Page';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import styles from './Images.module.css';
import { hostsMissingImage, type PoolImage, type StoredImage } from './poolImages';

/** The hosts that store an image, and those that lack it. */
export function ImageCopies({ poolImage: { image, copies }, hosts }: { poolImage: PoolImage; hosts: readonly PoolHost[] }) {
  const i18n = useI18n();
  const namer = createHostNamer(i18n);
  const columns: readonly Column<StoredImage>[] = [
    {
      id: 'host',
      label: i18n.t('images.column.host'),
      sortKey: ({ host }) => namer.title(host),
      cell: ({ host, image: copy }) => (
        <span className={styles.name}>
          <Link kind="name" to={{ page: 'host', id: host.id }}>
            {namer.title(host)}
          </Link>
          {copy.state === 'corrupt' && (
            <Badge tone="no" {...(copy.problem !== null && { title: copy.problem })}>
              {i18n.t('images.corrupt')}
            </Badge>
          )}
          {copy.summary !== image.summary && <small>{copy.summary}</small>}
        </span>
      ),
    },
    {
      id: 'added',
      label: i18n.t('images.column.added'),
      width: 156,
      sortKey: (copy) => copy.image.created_at,
      cell: (copy) => formatDateTime(new Date(copy.image.created_at), i18n.locale),
    },
    { id: 'size', label: i18n.t('images.column.size'), width: 90, align: 'end', optional: true, cell: (copy) => formatMib(copy.image.size_mib, i18n.locale) },
    { id: 'users', label: i18n.t('images.column.used'), cell: ({ usedBy }) => formatNameList(usedBy, i18n) || <small>{i18n.t('images.unused')}</small> },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 256, cell: (copy) => <CopyActions copy={copy} /> },
  ];
  return (
    <Card title={image.title} hint={image.summary}>
      <DataTable
        label={i18n.t('images.copies', { image: image.title })}
        rows={copies}
        rowId={(copy) => `${copy.host.id}-${copy.image.name}`}
        columns={columns}
        empty={null}
      />
      <MissingImageNote image={image} hosts={hosts} />
    </Card>
  );
}

function CopyActions({ copy: { image, host, usedBy } }: { copy: StoredImage }) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const values = { image: image.title, host: createHostNamer(i18n).within(host) };
  const disconnectedReason = host.link.state === 'connected' ? undefined : i18n.t('instance.stale', values);
  const showError = (thrown: unknown) => showCommandError(toasts, thrown);
  return (
    <div className={styles.rowActions}>
      {(host.fetches.includes(image.name) || isPullableImage(image.name)) && (
        <Button
          small
          disabledReason={disconnectedReason}
          title={disconnectedReason === undefined ? i18n.t('images.newest.title') : undefined}
          aria-label={i18n.t('images.newest.label', values)}
          onClick={() => void platform.call('download_image', { host: host.id, image: image.name, request: {} }).catch(showError)}
        >
          {i18n.t('images.newest')}
        </Button>
      )}
      <ConfirmButton
        label={i18n.t('images.delete')}
        confirmLabel={i18n.t('images.delete.sure')}
        description={i18n.t('images.delete.label', values)}
        disabledReason={
          disconnectedReason ?? (usedBy.length > 0 ? i18n.t('error.image_in_use', { instances: usedBy.join(', '), image: image.title }) : undefined)
        }
        onConfirm={() => void platform.call('remove_image', { host: host.id, name: image.name }).catch(showError)}
      />
    </div>
  );
}

/** Lists the hosts that lack an image, and offers to download it to them if its origin is known. */
function MissingImageNote({ image: { name, title, origin }, hosts }: { image: Image; hosts: readonly PoolHost[] }) {
  const session = useSession();
  const i18n = useI18n();
  const missingOn = hostsMissingImage(hosts, name);
  if (missingOn.length === 0 || isPullableImage(name)) return null;
  const values = { name, hosts: formatNameList(missingOn.map(createHostNamer(i18n).within), i18n) };
  if (!origin) return <p className={styles.footnote}>{i18n.t('images.lacking', values)}</p>;
  const downloadToAll = () =>
    Promise.all(missingOn.map(({ id }) => session.platform.call('download_image', { host: id, image: name, request: { ...origin, title } }))).catch(
      (thrown: unknown) => showCommandError(session.toasts, thrown),
    );
  return (
    <p className={styles.footnote}>
      {i18n.t('images.lacking.fetched', values)}
      <Button small onClick={() => void downloadToAll()}>
        {i18n.t('start.image.fetch', { host: new URL(origin.address).host })}
      </Button>
    </p>
  );
}
