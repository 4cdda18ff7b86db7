// Changes of a host's own interfaces.

import { act, fireEvent, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

// Preload the on-demand component, so that queries do not time out on a busy computer.
import '../features/hosts/InterfaceDialog';
import { initI18n } from '../i18n';
import { SAMPLE_LINKS } from '../platform/testing/lanNetworks';
import { openScene } from '../testing/openScene';

let app: ReturnType<typeof openScene>;
const sent = () => app.platform.commands.filter(({ name }) => name === 'change_host_interface').map(({ args }) => args);
const submit = () => fireEvent.submit(document.querySelector('dialog form') ?? expect.fail());

beforeEach(async () => {
  await initI18n('en');
  app = openScene('hardware');
});
afterEach(() => app.session.dispose());

it('bonds two NICs that are not ports already', async () => {
  const [host = ''] = app.session.pool.getState().pool.hosts.keys();
  act(() => app.session.view.getState().openDialog({ kind: 'host_interface', host, links: SAMPLE_LINKS, action: 'create_bond' }));

  fireEvent.click(await screen.findByLabelText('eno1 · 192.168.1.10/24'));
  expect(screen.queryByLabelText('eno3')).toBeNull();
  submit();
  expect(sent()).toEqual([]);

  fireEvent.click(screen.getByLabelText('eno2'));
  fireEvent.change(screen.getByLabelText('Bond mode'), { target: { value: 'lacp' } });
  submit();

  await waitFor(() => expect(document.querySelector('dialog')).toBeNull());
  expect(sent()).toEqual([{ host, request: { action: 'create_bond', name: 'bond0', ports: ['eno1', 'eno2'], mode: 'lacp' } }]);
});
