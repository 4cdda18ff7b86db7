// Uploading a file to an instance.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import type { Command, FileUpload } from '../api/generated/contract';
import { initI18n } from '../i18n';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

const FILE_PATH = '/home/ada/index.html';

let session: Session;

/** Renders a pool with one instance that accepts uploads and one that is stopped. */
function setup() {
  const app = openScene('snapshots');
  session = app.session;
  const { user, platform } = app;
  const findBlock = (name: string) => screen.findByRole('button', { name: new RegExp(`^${name}, `) });
  /** Drops a file on an element, as if dragged from the file manager. */
  const drop = (target: Element | null) => {
    vi.spyOn(document, 'elementFromPoint').mockReturnValue(target);
    act(() => platform.emit({ kind: 'file_dropped', path: FILE_PATH, x: 10, y: 10 }));
  };
  const argsOf = (name: Command['name']) => platform.commands.filter((command) => command.name === name).map(({ args }) => args);
  /** Pushes an upload progress event. */
  const reportProgress = (overrides: Partial<FileUpload>) => {
    const instance = instanceId('web');
    const upload = { id: 'sending-1', instance, name: 'index.html', percent: 0, end: null, ...overrides };
    act(() => platform.emit({ kind: 'file_sending', sending: upload }));
  };
  return { user, findBlock, drop, argsOf, reportProgress };
}

function instanceId(name: string): string {
  const instances = [...session.pool.getState().pool.instances.values()].flat();
  return instances.find(({ spec }) => spec.name === name)?.id ?? '';
}

beforeEach(() => initI18n('en'));
afterEach(() => {
  vi.restoreAllMocks();
  session.dispose();
});

describe('a file upload', () => {
  it('starts when a file is dropped on the instance, and shows its progress', async () => {
    const { findBlock, drop, argsOf, reportProgress } = setup();
    drop(await findBlock('web'));
    expect(argsOf('file_upload')).toEqual([{ instance: instanceId('web'), path: FILE_PATH }]);
    expect(await screen.findByText('Uploading index.html to web: 0%')).toBeVisible();
    reportProgress({ percent: 40 });
    expect(screen.getByText('Uploading index.html to web: 40%')).toBeVisible();
    reportProgress({ percent: 100, end: { kind: 'done' } });
    expect(screen.queryByText(/^Uploading index.html to web/)).toBeNull();
    expect(screen.getByText('index.html was uploaded to the home folder on web.')).toBeVisible();
  });

  it('leaves no progress entry if it finishes before the response arrives', async () => {
    const { findBlock, drop, reportProgress } = setup();
    drop(await findBlock('web'));
    reportProgress({ percent: 100, end: { kind: 'done' } });
    await act(() => new Promise((resolve) => setTimeout(resolve)));
    expect(screen.getByText('index.html was uploaded to the home folder on web.')).toBeVisible();
    expect(screen.queryByText(/^Uploading index.html to web/)).toBeNull();
  });

  it('can be cancelled', async () => {
    const { user, findBlock, drop, argsOf, reportProgress } = setup();
    drop(await findBlock('web'));
    const toast = (await screen.findByText(/^Uploading index.html to web/)).parentElement;
    if (!toast) throw new Error('the progress text has no parent element');
    await user.click(within(toast).getByRole('button', { name: 'Cancel' }));
    expect(argsOf('file_upload_cancel')).toEqual([{ id: 'sending-1' }]);
    reportProgress({ end: { kind: 'cancelled' } });
    expect(screen.queryByText(/index.html/)).toBeNull();
  });

  it('is refused with a reason if SSH login is not possible', async () => {
    const { findBlock, drop, argsOf } = setup();
    drop(await findBlock('web-copy'));
    expect(await screen.findByText('Cannot upload to web-copy')).toBeVisible();
    expect(screen.getByText(/^Uploads use SSH\./)).toBeVisible();
    expect(argsOf('file_upload')).toEqual([]);
  });

  it('can also be started from the instance page, by dropping a file or entering its path', async () => {
    const { user, findBlock, drop, argsOf } = setup();
    await user.click(await findBlock('web'));
    const button = await screen.findByRole('button', { name: 'Upload file…' });
    drop(button);
    await waitFor(() => expect(argsOf('file_upload')).toHaveLength(1));
    await user.click(button);
    const dialog = await screen.findByRole('dialog', { name: 'Upload a file to web' });
    await user.type(within(dialog).getByLabelText('File on this computer'), '/srv/My page.html{Enter}');
    expect(argsOf('file_upload').at(-1)).toEqual({ instance: instanceId('web'), path: '/srv/My page.html' });
  });

  it('does not start while a dialog is open', async () => {
    const { user, findBlock, drop, argsOf } = setup();
    const web = await findBlock('web');
    await user.click(await screen.findByRole('button', { name: 'New instance' }));
    const form = await screen.findByRole('dialog', { name: 'New instance' });
    drop(web);
    expect(form).toBeVisible();
    expect(argsOf('file_upload')).toEqual([]);
  });
});
