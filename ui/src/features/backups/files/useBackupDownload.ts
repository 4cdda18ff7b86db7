import { useEffect, useRef, useState } from 'react';

import type { ApiError, BackupDownload, BackupSessionRef, StartBackupDownload } from '../../../api/generated/contract';
import { toCommandRefused } from '../../../platform/platform';
import { useSession } from '../../../session';

export type DownloadState =
  | { readonly stage: 'starting' }
  | { readonly stage: 'saving'; readonly download: BackupDownload; readonly receivedBytes: number }
  | { readonly stage: 'saved'; readonly path: string }
  /** The browser's download manager has taken over. */
  | { readonly stage: 'in_browser'; readonly name: string }
  | { readonly stage: 'failed'; readonly error: ApiError };

export interface BackupDownloader {
  /** The latest download. */
  readonly state: DownloadState | undefined;
  readonly isBusy: boolean;
  readonly start: (request: StartBackupDownload) => void;
  readonly cancel: () => void;
}

/** Downloads from a backup, one file at a time. Unmounting cancels a download that the browser has not taken over. */
export function useBackupDownload(session: BackupSessionRef): BackupDownloader {
  const { platform } = useSession();
  const [state, setState] = useState<DownloadState>();
  const running = useRef<AbortController>(undefined);
  useEffect(() => () => running.current?.abort(), []);

  const transfer = async (download: BackupDownload, signal: AbortSignal): Promise<DownloadState | undefined> => {
    if (platform.downloadInBrowser && !signal.aborted) {
      await platform.downloadInBrowser(session, download);
      return { stage: 'in_browser', name: download.name };
    }
    for (let receivedBytes = 0; !signal.aborted;) {
      setState({ stage: 'saving', download, receivedBytes });
      const progress = await platform.call('backup_download_step', { session, download });
      if (progress.path !== null) return { stage: 'saved', path: progress.path };
      receivedBytes = progress.received_bytes;
    }
    return undefined;
  };

  const run = async (request: StartBackupDownload, signal: AbortSignal) => {
    let download: BackupDownload | undefined;
    let outcome: DownloadState | undefined;
    try {
      download = await platform.call('backup_download_start', { session, request });
      outcome = await transfer(download, signal);
    } catch (thrown) {
      outcome = { stage: 'failed', error: toCommandRefused(thrown, '').error };
    }
    // Only now is no step writing to the file. The first error is the one worth showing.
    if (download && (!outcome || outcome.stage === 'failed')) await platform.call('backup_download_discard', { session, download }).catch(() => undefined);
    setState(outcome);
  };

  return {
    state,
    isBusy: state?.stage === 'starting' || state?.stage === 'saving',
    start: (request) => {
      running.current = new AbortController();
      setState({ stage: 'starting' });
      void run(request, running.current.signal);
    },
    cancel: () => running.current?.abort(),
  };
}
