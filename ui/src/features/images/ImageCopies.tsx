import type { Image, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { isPullableImage } from '../../domain/containers';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { findDownload } from '../../domain/download';
import { formatDateTime, formatList, formatMib } from '../../domain/format';
import { listTemplatesUsing, sharesImages } from '../../domain/images';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Checkbox } from '../../primitives/Field';
import { Card } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import styles from './Images.module.css';
import { canDownloadLatest, hostsAcceptingImages, hostsMissingImage, listAliasTitles, type ImageEntry, type ImageHolder } from './poolImages';

interface EntryProps {
  entry: ImageEntry;
  hosts: readonly PoolHost[];
}

/** The hosts that store an image, those that would copy it, and those that cannot get it. */
export function ImageCopies({ entry, hosts, onShare }: EntryProps & { onShare: (isShared: boolean) => Promise<void> }) {
  const { toasts } = useSession();
  const i18n = useI18n();
  const namer = createHostNamer(i18n);
  const { image, holders } = entry;
  const hasSeveralHosts = hosts.length > 1;
  const isKeptTwice = entry.isIrreplaceable && !entry.lacksSecondCopy && holders.length > 1;

  const describeArrival = ({ stored, offer }: ImageHolder) =>
    stored ? formatDateTime(new Date(stored.created_at), i18n.locale) : <small>{i18n.t('images.on_demand', { size: offer?.copy_mib ?? 0 })}</small>;

  const columns: readonly Column<ImageHolder>[] = [
    { id: 'host', label: i18n.t('images.column.host'), sortKey: ({ host }) => namer.title(host), cell: (holder) => <HostCell holder={holder} image={image} /> },
    { id: 'added', label: i18n.t('images.column.added'), width: 204, sortKey: ({ stored }) => stored?.created_at ?? '', cell: describeArrival },
    {
      id: 'size',
      label: i18n.t('images.column.size'),
      width: 90,
      align: 'end',
      optional: true,
      cell: ({ stored }) => (stored ? formatMib(stored.size_mib, i18n.locale) : '–'),
    },
    { id: 'users', label: i18n.t('images.column.used'), cell: ({ usedBy }) => formatNameList(usedBy, i18n) || <small>{i18n.t('images.no_instance')}</small> },
    {
      id: 'actions',
      label: i18n.t('table.actions'),
      hideLabel: true,
      width: 256,
      cell: (holder) => <HolderActions holder={holder} entry={entry} hasSeveralHosts={hasSeveralHosts} />,
    },
  ];

  return (
    <Card title={image.title} hint={image.summary} actions={hasSeveralHosts && <PoolActions entry={entry} hosts={hosts} />}>
      <Warnings entry={entry} />
      {entry.isShared !== undefined && (
        <div className={styles.notices}>
          <Checkbox
            label={i18n.t('images.share')}
            hint={i18n.t('images.share.hint')}
            checked={entry.isShared}
            onCheck={(isShared) => void onShare(isShared).catch((thrown: unknown) => showCommandError(toasts, thrown))}
          />
        </div>
      )}
      <DataTable label={i18n.t('images.copies', { image: image.title })} rows={holders} rowId={({ host }) => host.id} columns={columns} empty={null} />
      {isKeptTwice && <p className={styles.footnote}>{i18n.t('images.kept_twice')}</p>}
      <MissingImageNote image={image} hosts={hosts} />
    </Card>
  );
}

function HostCell({ holder: { host, stored, offer, differs }, image }: { holder: ImageHolder; image: Image }) {
  const i18n = useI18n();

  return (
    <span className={styles.name}>
      <Link kind="name" to={{ page: 'host', id: host.id }}>
        {createHostNamer(i18n).title(host)}
      </Link>
      {stored?.state === 'corrupt' && (
        <Badge tone="no" {...(stored.problem !== null && { title: stored.problem })}>
          {i18n.t('images.corrupt')}
        </Badge>
      )}
      {stored?.state === 'ready' && offer && <Badge title={i18n.t('images.outdated.line')}>{i18n.t('images.outdated')}</Badge>}
      {differs && <Badge tone="warn">{i18n.t('images.differs')}</Badge>}
      {stored && stored.summary !== image.summary && <small>{stored.summary}</small>}
    </span>
  );
}

function Warnings({ entry }: { entry: ImageEntry }) {
  const i18n = useI18n();
  const differing = entry.holders.filter(({ differs }) => differs).map(({ host }) => createHostNamer(i18n).title(host));
  const values = { hosts: formatNameList(differing, i18n), count: differing.length, aliases: formatList(listAliasTitles(entry), i18n.locale) };

  return (
    <div className={styles.notices}>
      {entry.lacksSecondCopy && <Notice tone="warn">{i18n.t('images.single.line')}</Notice>}
      {differing.length > 0 && <Notice tone="warn">{i18n.t('images.differs.line', values)}</Notice>}
    </div>
  );
}

function describeUse(usedBy: readonly string[], image: Image, i18n: I18n): string | undefined {
  return usedBy.length > 0 ? i18n.t('error.image_in_use', { instances: formatNameList(usedBy, i18n), image: image.title }) : undefined;
}

/** Returns why the pool must keep an image for saved templates, which could not download it again. */
function useTemplateReason({ image, holders }: ImageEntry): string | undefined {
  const i18n = useI18n();
  const { templates } = useSession().templates();
  if (holders.some(({ host }) => canDownloadLatest(host, image.name))) return undefined;

  const titles = listTemplatesUsing(templates, image.name);
  return titles.length > 0 ? i18n.t('images.delete.templates', { names: formatNameList(titles, i18n) }) : undefined;
}

/** Returns a function that has a host download an image, or copy one that cannot be downloaded. */
function useFetchImage({ name }: Image): (host: PoolHost) => void {
  const { platform, toasts } = useSession();
  return ({ id }) => void platform.call('download_image', { host: id, image: name, request: {} }).catch((thrown: unknown) => showCommandError(toasts, thrown));
}

/** The actions on the image as a whole. */
function PoolActions({ entry, hosts }: EntryProps) {
  const { image, holders } = entry;
  const templateReason = useTemplateReason(entry);
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const fetchImage = useFetchImage(image);
  const connected = hosts.filter(({ link }) => link.state === 'connected');
  const values = { image: image.title };

  // The others copy the download, but each architecture has its own.
  const sharing = hostsAcceptingImages(holders.map(({ host }) => host)).filter((host) => sharesImages(host) && canDownloadLatest(host, image.name));
  const downloaders = sharing.filter((host) => host === sharing.find((other) => other.host?.arch === host.host?.arch));

  const remove = async () => {
    try {
      const coordinator = connected.find(sharesImages) ?? connected[0];
      await platform.call('image_delete_everywhere', { host: coordinator?.id ?? '', image: image.name });
      toasts.getState().show({ kind: 'said', message: { key: 'images.deleted', values } });
    } catch (thrown) {
      showCommandError(toasts, thrown);
    }
  };

  const usedBy = holders.flatMap((holder) => holder.usedBy);
  return (
    <>
      {downloaders.length > 0 && (
        <Button
          small
          title={i18n.t('images.newest.title')}
          aria-label={i18n.t('images.newest.pool.label', values)}
          onClick={() => downloaders.forEach(fetchImage)}
        >
          {i18n.t('images.newest')}
        </Button>
      )}
      <ConfirmButton
        label={i18n.t('images.delete.pool')}
        confirmLabel={i18n.t('images.delete.sure')}
        description={i18n.t('images.delete.pool.label', values)}
        disabledReason={connected.length === 0 ? i18n.t('images.add.no_host') : (describeUse(usedBy, image, i18n) ?? templateReason)}
        onConfirm={() => void remove()}
      />
    </>
  );
}

interface HolderActionsProps {
  holder: ImageHolder;
  entry: ImageEntry;
  hasSeveralHosts: boolean;
}

/** The actions on one host's copy. */
function HolderActions({ holder: { host, stored, offer, usedBy }, entry, hasSeveralHosts }: HolderActionsProps) {
  const { image, lacksSecondCopy } = entry;
  const templateReason = useTemplateReason(entry);
  const isLastCopy = entry.holders.filter((holder) => holder.stored).length === 1;
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const fetchImage = useFetchImage(image);
  const values = { image: image.title, host: createHostNamer(i18n).within(host) };
  const disconnectedReason = host.link.state === 'connected' ? undefined : i18n.t('instance.stale', values);

  const isDownloadable = canDownloadLatest(host, image.name);
  const downloadsAlone = isDownloadable && !(hasSeveralHosts && sharesImages(host));
  const download = findDownload(host, image.name);
  const isArriving = download !== undefined && download.step !== 'failed';

  const remove = () => void platform.call('remove_image', { host: host.id, name: image.name }).catch((thrown: unknown) => showCommandError(toasts, thrown));

  return (
    <div className={styles.rowActions}>
      {downloadsAlone && (
        <Button
          small
          disabledReason={disconnectedReason}
          title={disconnectedReason === undefined ? i18n.t('images.newest.title') : undefined}
          aria-label={i18n.t('images.newest.label', values)}
          onClick={() => fetchImage(host)}
        >
          {i18n.t('images.newest')}
        </Button>
      )}
      {offer && !isDownloadable && (
        <Button
          small
          disabledReason={disconnectedReason ?? (isArriving ? i18n.t('images.copy.running') : undefined)}
          aria-label={i18n.t('images.copy.label', values)}
          onClick={() => fetchImage(host)}
        >
          {i18n.t('images.copy')}
        </Button>
      )}
      {stored && (
        <ConfirmButton
          label={i18n.t(hasSeveralHosts ? 'images.delete.copy' : 'images.delete')}
          confirmLabel={i18n.t(lacksSecondCopy && !offer ? 'images.delete.last' : 'images.delete.sure')}
          description={i18n.t('images.delete.label', values)}
          disabledReason={disconnectedReason ?? describeUse(usedBy, image, i18n) ?? (isLastCopy ? templateReason : undefined)}
          onConfirm={remove}
        />
      )}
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
