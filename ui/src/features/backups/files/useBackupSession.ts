import { useEffect, useState } from 'react';

import type { ApiError, BackupSession, BackupSessionRef, OpenBackup } from '../../../api/generated/contract';
import { uuidV7 } from '../../../domain/uuid';
import { toCommandRefused } from '../../../platform/platform';
import { useSession } from '../../../session';

const POLL_INTERVAL_MS = 500;

/** Empty until the host has answered. */
export interface BackupSessionState {
  readonly opened?: BackupSession & { readonly ref: BackupSessionRef };
  readonly error?: ApiError;
}

/** Keeps a backup open on `host` while the component is mounted. `request` must be stable. */
export function useBackupSession(host: string, request: OpenBackup): BackupSessionState {
  const { platform } = useSession();
  const [state, setState] = useState<BackupSessionState>({});
  useEffect(() => {
    const session = { host, id: uuidV7() };
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isActive = true;
    const follow = async (response: Promise<BackupSession>) => {
      try {
        const opened = await response;
        if (!isActive) return;
        setState({ opened: { ...opened, ref: session } });
        if (opened.task.state === 'running') timer = setTimeout(() => void follow(platform.call('backup_session_get', { session })), POLL_INTERVAL_MS);
      } catch (thrown) {
        if (isActive) setState({ error: toCommandRefused(thrown, '').error });
      }
    };
    const accepted = follow(platform.call('backup_session_open', { session, request }));
    return () => {
      isActive = false;
      clearTimeout(timer);
      // The host cannot close a session before it has accepted it. One that is not closed expires.
      accepted.then(() => platform.call('backup_session_close', { session })).catch(() => undefined);
    };
  }, [platform, host, request]);
  return state;
}
