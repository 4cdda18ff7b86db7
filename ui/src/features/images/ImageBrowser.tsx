import { useState } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { TopicManualLink } from '../../components/ManualLink';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatMib } from '../../domain/format';
import { filterRows } from '../../domain/table';
import { listTemplatesUsing } from '../../domain/images';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { FilterField } from '../../primitives/Filters';
import { OsIcon } from '../../primitives/OsIcon';
import { Card } from '../../primitives/Page';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';
import { ImageCopies } from './ImageCopies';
import styles from './Images.module.css';
import { listImageEntries, type ImageEntry } from './poolImages';
import { usePoolImages } from './usePoolImages';

/** The pool's images and ISOs, and below them the hosts that store the selected one. */
export function ImageBrowser() {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const templates = session.templates((state) => state.templates);
  const [query, setQuery] = useState('');
  const [selectedName, setSelectedName] = useState<string | undefined>(undefined);
  const { versions, setShared } = usePoolImages(pool);
  const images = listImageEntries(pool, versions);
  const rows = filterRows(images, query, ({ image }) => `${image.title} ${image.name} ${image.summary}`);
  const selected = rows.find(({ image }) => image.name === selectedName) ?? rows[0];
  const typeOf = ({ image }: ImageEntry) => i18n.t(image.is_data_cd ? 'images.type.data_cd' : image.is_installer ? 'images.type.iso' : 'images.type.disk');
  const usersOf = ({ image, holders }: ImageEntry) => [
    ...holders.flatMap(({ usedBy }) => usedBy),
    ...listTemplatesUsing(templates, image.name).map((title) => i18n.t('images.used_by_template', { title })),
  ];
  const hostsOf = ({ holders }: ImageEntry) => holders.filter(({ stored }) => stored).map(({ host }) => createHostNamer(i18n).title(host));
  const isTitleAmbiguous = ({ image }: ImageEntry) => images.some((other) => other.image.title === image.title && other.image.name !== image.name);

  const renderCreateButton = ({ image, holders }: ImageEntry) => {
    const isUsable = holders.some(({ host, stored, offer }) => host.link.state === 'connected' && (offer !== undefined || stored?.state !== 'corrupt'));
    return (
      <Button
        small
        disabledReason={image.is_data_cd ? i18n.t('images.create.data_cd') : isUsable ? undefined : i18n.t('images.create.unavailable')}
        aria-label={i18n.t('images.create.label', { image: image.title })}
        onClick={() => session.view.getState().openDialog({ kind: 'new_instance', template: undefined, image: image.name })}
      >
        {i18n.t('images.create')}
      </Button>
    );
  };
  const columns: readonly Column<ImageEntry>[] = [
    {
      id: 'title',
      label: i18n.t('images.add.name'),
      sortKey: ({ image }) => image.title,
      cell: (entry) => (
        <span className={styles.name}>
          <OsIcon image={entry.image.name} />
          <button type="button" onClick={() => setSelectedName(entry.image.name)}>
            {entry.image.title}
          </button>
          {isTitleAmbiguous(entry) && <small>{entry.image.name}</small>}
          {entry.holders.some(({ stored }) => stored?.state === 'corrupt') && <Badge tone="no">{i18n.t('images.corrupt')}</Badge>}
          {entry.isShared === false && <Badge>{i18n.t('images.private')}</Badge>}
          {entry.lacksSecondCopy && <Badge tone="warn">{i18n.t('images.single')}</Badge>}
          {entry.holders.some(({ differs }) => differs) && <Badge tone="warn">{i18n.t('images.versions')}</Badge>}
        </span>
      ),
    },
    { id: 'type', label: i18n.t('images.column.type'), width: 110, sortKey: typeOf, cell: typeOf },
    {
      id: 'size',
      label: i18n.t('images.column.size'),
      width: 90,
      align: 'end',
      descendingFirst: true,
      sortKey: ({ image }) => image.size_mib,
      cell: ({ image }) => formatMib(image.size_mib, i18n.locale),
    },
    {
      id: 'hosts',
      label: i18n.t('images.column.hosts'),
      width: 80,
      align: 'end',
      sortKey: (entry) => hostsOf(entry).length,
      cell: (entry) => <span data-tip={formatNameList(hostsOf(entry), i18n)}>{hostsOf(entry).length}</span>,
    },
    {
      id: 'users',
      label: i18n.t('images.column.used'),
      optional: true,
      descendingFirst: true,
      sortKey: (row) => usersOf(row).length,
      cell: (row) => formatNameList(usersOf(row), i18n) || <small>{i18n.t('images.unused')}</small>,
    },
    { id: 'actions', label: i18n.t('table.actions'), hideLabel: true, width: 150, align: 'end', cell: renderCreateButton },
  ];
  return (
    <>
      <Card title={i18n.t('images.stored')} actions={<FilterField label={i18n.t('images.filter')} value={query} onChange={setQuery} />}>
        <div className={styles.list}>
          <DataTable
            label={i18n.t('images.stored')}
            rows={rows}
            rowId={({ image }) => image.name}
            columns={columns}
            currentId={selected?.image.name}
            onOpen={({ image }) => setSelectedName(image.name)}
            empty={i18n.t(images.length === 0 ? 'images.none' : 'images.filter.none')}
          />
        </div>
        <p className={styles.footnote}>
          {i18n.t('images.line')}
          <TopicManualLink topic="pool_images" />
        </p>
      </Card>
      {selected && (
        <ImageCopies
          key={selected.image.name}
          entry={selected}
          hosts={[...pool.hosts.values()]}
          onShare={(isShared) => setShared(selected.image.name, isShared)}
        />
      )}
    </>
  );
}
