// A live, view-only picture of an instance. It joins the console as one more viewer and sends no input.

import { useEffect, useRef, useState } from 'react';

import type { Instance, PoolHost } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import styles from './ConsoleThumbnail.module.css';
import { followSerialOutput } from './serialTail';
import { useReconnect, type StreamConnection } from './useReconnect';
import { openVncThumbnail } from './vncViewer';

const TAIL_LINES = 12;

interface PictureProps {
  hostId: string;
  instanceId: string;
  connection: StreamConnection;
}

/** Shows the display of a running instance, or the last lines of its serial console if it has none. */
export function ConsoleThumbnail({ host, instance }: { host: PoolHost; instance: Instance }) {
  const i18n = useI18n();
  const connection = useReconnect(true, host.id);
  const Picture = instance.has_screen ? DisplayPicture : SerialPicture;
  return (
    <>
      <Picture hostId={host.id} instanceId={instance.id} connection={connection} />
      {connection.state.status === 'closed' && <span className={styles.closed}>{i18n.t('classes.screens.closed')}</span>}
    </>
  );
}

function DisplayPicture({ hostId, instanceId, connection: { attempt, onOutput, onClosed } }: PictureProps) {
  const { platform } = useSession();
  const container = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (!container.current) return;
    return openVncThumbnail(container.current, {
      openStream: (listener) => platform.openStream({ kind: 'screen', instance: instanceId }, hostId, listener),
      onReady: onOutput,
      onClosed,
    });
  }, [platform, hostId, instanceId, attempt, onOutput, onClosed]);
  return <div ref={container} className={styles.display} aria-hidden="true" />;
}

function SerialPicture({ hostId, instanceId, connection: { attempt, onConnected, onOutput, onClosed } }: PictureProps) {
  const { platform } = useSession();
  const [lines, setLines] = useState<readonly string[]>([]);
  useEffect(() => {
    const tail = followSerialOutput(TAIL_LINES, setLines);
    const onData = (bytes: Uint8Array) => {
      tail.write(bytes);
      onOutput();
    };
    const stream = platform.openStream({ kind: 'console', instance: instanceId }, hostId, { onOpen: onConnected, onData, onClose: onClosed });
    return () => {
      stream.close();
      tail.dispose();
    };
  }, [platform, hostId, instanceId, attempt, onConnected, onOutput, onClosed]);
  return <pre className={styles.serial}>{lines.join('\n')}</pre>;
}
