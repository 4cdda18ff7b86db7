import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { FileUpload } from '../api/generated/contract';
import { canAppLogIn } from '../domain/sshLogin';
import { findInstance } from '../domain/pool';
import type { Platform } from '../platform';
import { showCommandError } from './instances';
import type { PoolStore } from './pool';
import type { ToastStore } from './toasts';

/** File uploads to the home directory of an instance's login user. */
export interface UploadController {
  readonly store: UseBoundStore<StoreApi<{ readonly files: readonly FileUpload[] }>>;
  /** Uploads a local file. */
  readonly start: (instance: string, path: string) => Promise<void>;
  readonly cancel: (id: string) => Promise<void>;
  /** Handles a progress or completion report. */
  readonly handleStatus: (upload: FileUpload) => void;
}

interface Dependencies {
  platform: Platform;
  pool: PoolStore;
  toasts: ToastStore;
}

/** Creates a controller that tracks running uploads and shows each result in a toast. */
export function createUploadController({ platform, pool, toasts }: Dependencies): UploadController {
  const store = create<{ readonly files: readonly FileUpload[] }>(() => ({ files: [] }));
  // The events of a small file, including the final one, may arrive before the `file_upload` response. The response is
  // then stale, so the IDs of reported uploads are remembered while any request is pending.
  const reportedIds = new Set<string>();
  let pendingRequests = 0;
  const handleStatus = (upload: FileUpload) => {
    if (pendingRequests > 0) reportedIds.add(upload.id);
    const { end: outcome } = upload;
    store.setState(({ files }) => {
      const others = files.filter(({ id }) => id !== upload.id);
      return { files: outcome === null ? [...others, upload].sort((a, b) => a.id.localeCompare(b.id)) : others };
    });
    if (outcome?.kind === 'done') {
      const name = findInstance(pool.getState().pool, upload.instance)?.instance.spec.name ?? '';
      toasts.getState().show({ kind: 'said', message: { key: 'file.done', values: { file: upload.name, name } } });
    } else if (outcome?.kind === 'failed') {
      toasts.getState().show({ kind: 'error', error: outcome.error, host: null, requestId: upload.id });
    }
  };
  return {
    store,
    handleStatus,
    start: async (instance, path) => {
      const target = findInstance(pool.getState().pool, instance);
      if (!target) return;
      if (!canAppLogIn(target.instance)) {
        const title = { key: 'file.not_taken', values: { name: target.instance.spec.name } } as const;
        toasts.getState().show({ kind: 'refused', title, reasons: [{ key: 'file.not_taken.why' }] });
        return;
      }
      pendingRequests += 1;
      try {
        const upload = await platform.call('file_upload', { instance, path });
        if (!reportedIds.has(upload.id)) handleStatus(upload);
      } catch (thrown) {
        showCommandError(toasts, thrown);
      } finally {
        pendingRequests -= 1;
        if (pendingRequests === 0) reportedIds.clear();
      }
    },
    cancel: async (id) => {
      try {
        await platform.call('file_upload_cancel', { id });
      } catch (thrown) {
        showCommandError(toasts, thrown);
      }
    },
  };
}

/** Returns the ID of the instance whose map block or details panel is at the given viewport coordinates. */
export function findInstanceAtPoint(x: number, y: number): string | undefined {
  const element = document.elementFromPoint(x, y)?.closest('[data-instance-id], [data-panel-of]');
  return element?.getAttribute('data-instance-id') ?? element?.getAttribute('data-panel-of') ?? undefined;
}
