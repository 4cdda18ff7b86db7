// Exports of instances to a folder on this computer, or for the browser to download. They continue while their dialog is closed.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { ApiError, ExportFile, ExportProgress, ExportTarget, Instance, StartExport } from '../api/generated/contract';
import { uuidV7 } from '../domain/uuid';
import { toCommandRefused, type Platform } from '../platform/platform';
import { showCommandError } from './instances';
import { offerAction, type ToastStore } from './toasts';
import type { ViewStore } from './view';

export interface ExportJob {
  readonly host: string;
  readonly name: string;
  readonly target: ExportTarget;
  readonly progress: ExportProgress;
  /** The files that wait on the host for the browser to download them. */
  readonly downloads?: readonly ExportFile[];
  /** Why the export has stopped. */
  readonly error?: ApiError;
}

export interface ExportController {
  /** The latest export of each instance, by instance ID. */
  readonly store: UseBoundStore<StoreApi<{ readonly jobs: ReadonlyMap<string, ExportJob> }>>;
  /** Resolves once the host has accepted the export, and rejects if it has not. */
  readonly start: (host: string, instance: Instance, folder: string, request: StartExport) => Promise<void>;
  /** Continues an export that has stopped with an error. */
  readonly resume: (instance: string) => void;
  /** Forgets an export, and deletes its files unless they are complete. */
  readonly discard: (instance: string) => void;
  /** Forgets an export, and deletes the files that wait on the host. That ends their downloads. */
  readonly deleteDownloads: (instance: string) => void;
}

interface Dependencies {
  readonly platform: Pick<Platform, 'call' | 'downloadExport'>;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
}

const POLL_INTERVAL_MS = 500;

/** Returns the job with the state of the host's conversion, after a pause. */
async function pollConversion(platform: Dependencies['platform'], job: ExportJob): Promise<ExportJob> {
  await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  const { task, files, caveats } = await platform.call('get_export', { host: job.host, id: job.target.instance, export: job.target.export });

  if (task.state === 'running') return { ...job, progress: { ...job.progress, percent: task.percent ?? 0, caveats } };
  if (task.state === 'succeeded') return { ...job, downloads: files, progress: { stage: 'saved', percent: 100, files: [], caveats } };
  return { ...job, error: task.error ?? { code: 'cancelled', message: 'the export was cancelled', details: {} } };
}

export function createExportController({ platform, toasts, view }: Dependencies): ExportController {
  const store = create<{ readonly jobs: ReadonlyMap<string, ExportJob> }>(() => ({ jobs: new Map() }));
  const find = (instance: string) => store.getState().jobs.get(instance);
  const save = (job: ExportJob) => store.setState(({ jobs }) => ({ jobs: new Map(jobs).set(job.target.instance, job) }));
  const isRunning = ({ progress, error }: ExportJob) => progress.stage !== 'saved' && error === undefined;
  const forget = (instance: string) => store.setState(({ jobs }) => ({ jobs: new Map([...jobs].filter(([id]) => id !== instance)) }));
  const isForBrowser = platform.downloadExport !== undefined;

  const deleteFiles = async ({ host, target }: ExportJob) => {
    try {
      if (isForBrowser) await platform.call('delete_export', { host, id: target.instance, export: target.export });
      else await platform.call('export_discard', { host, target });
    } catch (thrown) {
      showCommandError(toasts, thrown);
    }
  };

  const announceEnd = ({ name, target, error }: ExportJob) => {
    const { dialog, openDialog } = view.getState();
    if (dialog?.kind === 'export' && dialog.id === target.instance) return;
    const message = { key: error ? 'export.stopped' : 'export.saved', values: { name } } as const;
    offerAction(
      toasts,
      { kind: 'said', message },
      { label: { key: 'export.show' }, run: () => openDialog({ kind: 'export', id: target.instance, snapshot: undefined }) },
    );
  };

  const run = async ({ host, name, target, progress }: ExportJob) => {
    let job: ExportJob = { host, name, target, progress };
    save(job);
    while (isRunning(job)) {
      try {
        job = isForBrowser ? await pollConversion(platform, job) : { ...job, progress: await platform.call('export_step', { host, target }) };
      } catch (thrown) {
        job = { ...job, error: toCommandRefused(thrown, '').error };
      }
      // A discarded export's files are deleted only now, when no step is writing to them.
      if (find(target.instance)?.target !== target) {
        await deleteFiles(job);
        return;
      }
      save(job);
    }
    announceEnd(job);
  };

  return {
    store,
    start: async (host, instance, folder, request) => {
      const target = { instance: instance.id, export: uuidV7(), folder };
      if (isForBrowser) await platform.call('export_prepare', { host, id: instance.id, export: target.export, request });
      else await platform.call('export_start', { host, target, request });
      void run({ host, name: instance.spec.name, target, progress: { stage: 'converting', percent: 0, files: [], caveats: [] } });
    },
    resume: (instance) => {
      const job = find(instance);
      if (job?.error) void run(job);
    },
    discard: (instance) => {
      const job = find(instance);
      forget(instance);
      if (job?.error) void deleteFiles(job);
    },
    deleteDownloads: (instance) => {
      const job = find(instance);
      forget(instance);
      if (job) void deleteFiles(job);
    },
  };
}
