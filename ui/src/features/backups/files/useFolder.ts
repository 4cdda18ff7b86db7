import { useEffect, useState } from 'react';

import type { ApiError, BackupEntry, BackupSessionRef } from '../../../api/generated/contract';
import { toCommandRefused } from '../../../platform/platform';
import { useSession } from '../../../session';

export interface Folder {
  /** The entries received so far, folders first. */
  readonly entries: readonly BackupEntry[];
  /** Undefined until the first page has arrived. */
  readonly total?: number;
  readonly error?: ApiError;
}

/** Reads a folder of a backup page by page. */
export function useFolder(session: BackupSessionRef, volume: string, path: string): Folder & { readonly reload: () => void } {
  const { platform } = useSession();
  const [folder, setFolder] = useState<Folder>({ entries: [] });
  const [reloads, setReloads] = useState(0);
  useEffect(() => {
    let isActive = true;
    const read = async (offset: number, earlier: readonly BackupEntry[]) => {
      try {
        const { entries: page, total, next } = await platform.call('backup_session_list', { session, query: { volume, path, offset } });
        if (!isActive) return;
        const entries = [...earlier, ...page].sort((a, b) => Number(b.kind === 'directory') - Number(a.kind === 'directory'));
        setFolder({ entries, total });
        if (next !== null && next > offset) void read(next, entries);
      } catch (thrown) {
        if (isActive) setFolder({ entries: earlier, error: toCommandRefused(thrown, '').error });
      }
    };
    void read(0, []);
    return () => {
      isActive = false;
    };
  }, [platform, session, volume, path, reloads]);
  const reload = () => {
    setFolder({ entries: [] });
    setReloads(reloads + 1);
  };
  return { ...folder, reload };
}
