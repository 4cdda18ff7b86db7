import { useState } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { formatNameList } from '../../domain/displayNames';
import { formatMib } from '../../domain/format';
import { filterRows } from '../../domain/table';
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
import { listPoolImages, type PoolImage } from './poolImages';

/** The pool's images and ISOs, and below them the hosts that store the selected one. */
export function ImageBrowser() {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const [query, setQuery] = useState('');
  const [selectedTitle, setSelectedTitle] = useState<string | undefined>(undefined);
  const images = listPoolImages(pool);
  const rows = filterRows(images, query, ({ image }) => `${image.title} ${image.name} ${image.summary}`);
  const selected = rows.find(({ image }) => image.title === selectedTitle) ?? rows[0];
  const typeOf = ({ image }: PoolImage) => i18n.t(image.is_data_cd ? 'images.type.data_cd' : image.is_installer ? 'images.type.iso' : 'images.type.disk');
  const usersOf = ({ copies }: PoolImage) => copies.flatMap(({ usedBy }) => usedBy);
  const renderCreateButton = ({ image, copies }: PoolImage) => {
    const usable = copies.find((copy) => copy.image.state !== 'corrupt' && copy.host.link.state === 'connected');
    return (
      <Button
        small
        disabledReason={image.is_data_cd ? i18n.t('images.create.data_cd') : usable ? undefined : i18n.t('images.create.unavailable')}
        aria-label={i18n.t('images.create.label', { image: image.title })}
        onClick={() => session.view.getState().openDialog(usable && { kind: 'new_instance', template: undefined, image: usable.image.name })}
      >
        {i18n.t('images.create')}
      </Button>
    );
  };
  const columns: readonly Column<PoolImage>[] = [
    {
      id: 'title',
      label: i18n.t('images.add.name'),
      sortKey: ({ image }) => image.title,
      cell: ({ image, copies }) => (
        <span className={styles.name}>
          <OsIcon image={image.name} />
          <button type="button" onClick={() => setSelectedTitle(image.title)}>
            {image.title}
          </button>
          {copies.some((copy) => copy.image.state === 'corrupt') && <Badge tone="no">{i18n.t('images.corrupt')}</Badge>}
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
    { id: 'hosts', label: i18n.t('images.column.hosts'), width: 80, align: 'end', cell: ({ copies }) => new Set(copies.map(({ host }) => host.id)).size },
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
            rowId={({ image }) => image.title}
            columns={columns}
            currentId={selected?.image.title}
            onOpen={({ image }) => setSelectedTitle(image.title)}
            empty={i18n.t(images.length === 0 ? 'images.none' : 'images.filter.none')}
          />
        </div>
        <p className={styles.footnote}>{i18n.t('images.line')}</p>
      </Card>
      {selected && <ImageCopies poolImage={selected} hosts={[...pool.hosts.values()]} />}
    </>
  );
}
