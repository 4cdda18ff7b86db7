import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { Template } from '../api/generated/contract';
import { fitTemplateToImage, listUsableImages } from '../domain/images';
import type { Platform } from '../platform';
import { downloadFile } from './download';
import { describeCommandError, showCommandError } from './instances';
import type { PoolStore } from './pool';
import { readBase64 } from './readBase64';
import { offerAction, type ToastStore } from './toasts';
import { toInstanceRequest, type ViewStore } from './view';

/** Fits into a command. A longer file is no template, and its beginning is refused as one. */
const UPLOAD_BYTES_MAX = 180_000;

/** The instance templates in the template list. */
export interface TemplateState {
  readonly templates: readonly Template[];
  readonly state: 'reading' | 'read' | 'failed';
  readonly reload: () => Promise<void>;
}

export type TemplateStore = UseBoundStore<StoreApi<TemplateState>>;

export function createTemplateStore(platform: Pick<Platform, 'call'>, initialTemplates?: readonly Template[]): TemplateStore {
  return create<TemplateState>((set) => ({
    templates: initialTemplates ?? [],
    state: initialTemplates ? 'read' : 'reading',
    reload: async () => {
      try {
        set({ templates: await platform.call('templates_list', {}), state: 'read' });
      } catch {
        set({ state: 'failed' });
      }
    },
  }));
}

/** Keeps every template large enough for its image, until the returned function is called. */
export function keepTemplatesFitted(store: TemplateStore, pool: PoolStore): () => void {
  const fit = () => {
    const images = [...pool.getState().pool.hosts.values()].flatMap(listUsableImages);
    const { templates } = store.getState();

    const fitted = templates.map((template) => fitTemplateToImage(template, images));
    if (fitted.some((template, index) => template !== templates[index])) store.setState({ templates: fitted });
  };
  fit();

  const subscriptions = [store.subscribe(fit), pool.subscribe((state, previous) => state.pool.hosts !== previous.pool.hosts && fit())];
  return () => subscriptions.forEach((unsubscribe) => unsubscribe());
}

/** Whether the path has the file extension of an exported template. */
export function isTemplateFile(path: string): boolean {
  return path.toLowerCase().endsWith('.json');
}

interface Dependencies {
  readonly platform: Platform;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
}

/**
 * Opens a template file in the new instance form. The file is untrusted, so the user reviews it before anything
 * starts.
 */
export async function openTemplateFile({ platform, toasts, view }: Dependencies, file: string | File): Promise<void> {
  try {
    const template =
      typeof file === 'string'
        ? await platform.call('template_read', { path: file })
        : await platform.call('template_file_parse', { name: file.name, base64: await readBase64(file.slice(0, UPLOAD_BYTES_MAX)) });
    view.getState().openDialog({ kind: 'new_instance', template });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}

/**
 * Exports a template to a file and shows the file's path. In the web console, the file is a download. A template with a
 * command or user data is refused, until the user confirms that they have no passwords.
 */
export async function exportTemplate(dependencies: Dependencies, template: Template, withScripts = false): Promise<void> {
  const { platform, toasts } = dependencies;
  const request = { id: template.id, with_scripts: withScripts };
  try {
    if (platform.account) {
      const { name, text } = await platform.call('template_file_get', request);
      downloadFile(toasts, name, 'application/json', text);
      return;
    }

    const { path } = await platform.call('template_export', request);
    toasts.getState().show({ kind: 'said', message: { key: 'palette.exported', values: { path } } });
  } catch (thrown) {
    const body = describeCommandError(thrown);
    if (body.kind === 'error' && body.error.details['why'] === 'has_scripts')
      offerAction(toasts, body, { label: { key: 'templates.export.with_scripts' }, run: () => void exportTemplate(dependencies, template, true) });
    else toasts.getState().show(body);
  }
}

/** Removes a template and offers to undo the removal. */
export async function removeTemplate({ platform, templates, toasts }: Dependencies & { readonly templates: TemplateStore }, template: Template): Promise<void> {
  const title = template.title ?? template.id;
  const { show, dismiss } = toasts.getState();
  try {
    await platform.call('template_remove', { id: template.id });
    await templates.getState().reload();
    const undo = async () => {
      dismiss(toastId);
      await platform.call('template_save', { title, request: toInstanceRequest(template) });
      await templates.getState().reload();
    };
    const toastId: number = show(
      { kind: 'said', message: { key: 'templates.removed', values: { title } } },
      { action: { label: { key: 'recycle_bin.restore' }, run: () => void undo().catch((thrown: unknown) => showCommandError(toasts, thrown)) } },
    );
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}
