import type { ImageDownload, PoolHost } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { downloadProgressProps, listDownloads } from '../../domain/download';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';

/** The downloads and imports that are running or have failed. Renders nothing if there are none. */
export function ImageDownloads() {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  const items = [...hosts.values()].flatMap((host) =>
    listDownloads(host).map((download) => <DownloadItem key={`${host.id} ${download.image}`} host={host} download={download} />),
  );
  if (items.length === 0) return null;
  return (
    <Card title={i18n.t('images.downloads')}>
      <Items>{items}</Items>
    </Card>
  );
}

function DownloadItem({ host, download }: { host: PoolHost; download: ImageDownload }) {
  const session = useSession();
  const i18n = useI18n();
  const { image, title } = download;
  const hasFailed = download.step === 'failed';
  const cancel = () =>
    void session.platform.call('image_download_cancel', { machine: host.id, image }).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  return (
    <Item
      icon={hasFailed ? 'error' : 'running'}
      tone={hasFailed ? 'no' : 'accent'}
      title={i18n.t('images.on_host', { image: title, host: createHostNamer(i18n).within(host) })}
      trailing={
        <Button small aria-label={hasFailed ? undefined : i18n.t('download.cancel.label', { image: title })} onClick={cancel}>
          {i18n.t(hasFailed ? 'download.forget' : 'download.cancel')}
        </Button>
      }
    >
      <Progress {...downloadProgressProps(download, host, i18n)} />
    </Item>
  );
}
