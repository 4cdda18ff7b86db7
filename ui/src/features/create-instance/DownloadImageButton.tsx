import type { ImageOrigin, PoolHost } from '../../api/generated/contract';
import { findDownload, downloadProgressProps } from '../../domain/download';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';

interface DownloadImageButtonProps {
  readonly name: string;
  readonly title: string;
  readonly origin: ImageOrigin;
  readonly hosts: readonly PoolHost[];
  /** `null` for automatic placement. */
  readonly selectedHostId: string | null;
}

/** Downloads an imported template's image to a host and shows the progress. Nothing is downloaded until the user asks. */
export function DownloadImageButton({ name, title, origin, hosts, selectedHostId }: DownloadImageButtonProps) {
  const session = useSession();
  const i18n = useI18n();
  const downloadingHost = hosts.find((host) => findDownload(host, name) !== undefined);
  const download = downloadingHost && findDownload(downloadingHost, name);
  const progress = downloadingHost && download && <Progress {...downloadProgressProps(download, downloadingHost, i18n)} />;
  if (download && download.step !== 'failed') return progress;
  const connectedHosts = hosts.filter(({ link }) => link.state === 'connected');
  const host = connectedHosts.find(({ id }) => id === selectedHostId) ?? connectedHosts[0];
  const startDownload = () => {
    if (!host) return;
    const request = { address: origin.address, digest: origin.digest, title };
    session.platform.call('download_image', { host: host.id, image: name, request }).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  };
  return (
    <>
      {progress}
      <Button icon="arrow" disabledReason={host ? undefined : i18n.t('blocked.link')} onClick={startDownload}>
        {i18n.t('start.image.fetch', { host: new URL(origin.address).host })}
      </Button>
    </>
  );
}
