// Scenarios for the app as a whole: startup, starting and editing instances, keyboard use and adding a host.

import { act, fireEvent, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import { initI18n } from '../i18n';
import { en } from '../i18n/en';
import { fixtureId, buildPool, SCENES } from '../platform/testing/scenes';
import { TEST_SETTINGS, ScriptedPlatform, type Script } from '../platform/testing/scripted';
import type { AddHostOutcome } from '../api/generated/contract';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';
import { INSTALL_PROMPT } from '../testing/views';
import { mountApp } from './mountApp';

// State of the mock terminal. The real one needs a browser, so the end-to-end tests cover it.
interface MockTerminal {
  readonly pasted: string[];
  focusCount: number;
  onMultilinePaste?: (text: string) => void;
}
const terminal = vi.hoisted((): MockTerminal => ({ pasted: [], focusCount: 0 }));
vi.mock('../features/console/terminal', () => ({
  openTerminal: (_container: HTMLElement, { onMultilinePaste }: Required<Pick<MockTerminal, 'onMultilinePaste'>>) => {
    terminal.onMultilinePaste = onMultilinePaste;
    const noop = () => undefined;
    return {
      write: noop,
      clear: noop,
      setDarkTheme: noop,
      setFontSize: noop,
      focus: () => (terminal.focusCount += 1),
      dispose: noop,
      paste: (text: string) => terminal.pasted.push(text),
    };
  },
}));

let session: Session;

function setup(...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  return app;
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

describe('the app', () => {
  it('shows the hosts and the welcome guide, and reports its first frame', async () => {
    const { platform } = setup('one');
    expect(await screen.findByRole('button', { name: /^This computer: 0 of 22.7 GiB/ })).toBeVisible();
    expect(screen.getByText('Drag Tiny Linux here')).toBeInTheDocument();
    expect(screen.getByRole('heading', { name: 'Start an instance (VM)' })).toBeVisible();
    await waitFor(() => expect(platform.hasRendered).toBe(true));
    const reads = platform.commands.map(({ name }) => name).filter((name) => /_get$|_list$/.test(name));
    expect(reads.sort()).toEqual(['activity_list', 'checklist_get', 'pool_get', 'tasks_list', 'templates_list']);
  });

  it.each(['en', 'zh-CN'])('shows the preloaded state in its first frame: %s', async (language) => {
    const scene = SCENES['seven'];
    if (!scene) throw new Error('unknown scene');
    const platform = new ScriptedPlatform({ pool: scene(), settings: { ...TEST_SETTINGS, language } });
    const initialState = await platform.call('window_open', {});
    platform.commands.length = 0;
    document.body.innerHTML = '<div id="root"></div>';
    const mounting = mountApp(Object.assign(platform, { initialState }));
    // Yield for a single task. Mounting may await only resolved promises; loading anything would delay it by a frame.
    await new Promise((resolve) => {
      setTimeout(resolve);
    });
    expect(screen.getByRole('button', { name: /^atlas/ })).toBeInTheDocument();
    expect(document.documentElement.lang).toBe(language);
    session = await mounting;
    expect(platform.commands.some(({ name }) => name === 'window_open')).toBe(false);
    await waitFor(() => expect(platform.hasRendered).toBe(true));
    session.dispose();
    document.body.replaceChildren();
  });

  it('starts an instance with the keyboard only', async () => {
    const { platform, user } = setup('seven');
    const card = await screen.findByRole('button', { name: 'Tiny Linux' });
    card.focus();
    await user.keyboard('{Enter}');
    await waitFor(() => expect(statusTexts().join(' ')).toMatch(/Tiny Linux picked up.*Automatic placement: fornax is the best/));
    await user.keyboard('{ArrowRight}{ArrowRight}');
    await waitFor(() => expect(statusTexts().join('\n')).toMatch(/^atlas: fits · 25\.8 GiB remaining, score \d+\.\d$/m));
    await user.keyboard('{Enter}');
    await waitFor(() =>
      expect(platform.commands.find(({ name }) => name === 'instance_create')).toMatchObject({
        args: { machine: fixtureId(2) },
      }),
    );
    // The user stays on the map, and opens the instance when they choose to.
    expect(await screen.findByRole('button', { name: /^tiny-2, being created/ })).toBeVisible();
    expect(card).toHaveFocus();
    await user.click(within(screen.getByRole('region', { name: 'Status messages' })).getByRole('button', { name: 'Open instance' }));
    expect(await screen.findByRole('heading', { name: 'tiny-2' })).toBeVisible();
  });

  it('opens a new instance that was created on another page', async () => {
    const { user } = setup('one');
    await user.click(screen.getByRole('link', { name: 'Hosts' }));
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox', { name: 'Search or run a command' }), 'start tiny linux{Enter}');
    expect(await screen.findByRole('heading', { name: 'tiny-1' })).toBeVisible();
  });

  it('opens an instance on a click, but not when a drag ends where it began', async () => {
    const { user } = setup('one_running');
    const target = await screen.findByRole('button', { name: /^roomy-1, / });
    await user.pointer([{ keys: '[MouseLeft>]', target, coords: { clientX: 0 } }, { coords: { clientX: 20 } }]);
    expect(await screen.findByRole('region', { name: 'Placement details' })).toBeVisible();
    await user.pointer({ keys: '[/MouseLeft]' });
    expect(session.view.getState().route).toEqual({ page: 'pool' });
    await user.click(target);
    expect(await screen.findByRole('heading', { name: 'roomy-1' })).toBeVisible();
  });

  it('cancels a drag on Escape', async () => {
    const { platform, user } = setup('one');
    (await screen.findByRole('button', { name: 'Tiny Linux' })).focus();
    await user.keyboard(' {Escape}');
    expect(statusTexts()).toContain('Cancelled. Nothing was started.');
    expect(platform.commands.some(({ name }) => name === 'instance_create')).toBe(false);
  });

  it('starts an instance from the context menu, which shows why a host is refused', async () => {
    const { platform, user } = setup('seven');
    await user.pointer({ keys: '[MouseRight]', target: await screen.findByRole('button', { name: 'big-server' }) });
    const menu = await screen.findByRole('menu');
    const castor = within(menu).getByRole('menuitem', { name: /castor/ });
    expect(castor).toHaveTextContent('needs 8 GiB, castor has 2 GiB free');
    expect(castor).toHaveAttribute('aria-disabled', 'true');
    await user.click(within(menu).getByRole('menuitem', { name: /boreas/ }));
    await waitFor(() =>
      expect(platform.commands.find(({ name }) => name === 'instance_create')).toMatchObject({
        args: { machine: fixtureId(3), request: { spec: { memory_mib: 8192 } } },
      }),
    );
  });

  it('prefers a remote host with capacity over this computer in the “New instance” form', async () => {
    const { platform, user } = setup('two');
    await user.click(screen.getByRole('button', { name: 'New instance' }));
    const form = await screen.findByRole('dialog', { name: 'New instance' });
    expect(await within(form).findByRole('radio', { name: /^Best host: atlas.*this computer ranks last/ })).toBeChecked();
    await user.click(within(form).getByRole('button', { name: 'Start' }));
    await waitFor(() => expect(platform.commands.find(({ name }) => name === 'instance_create')).toMatchObject({ args: { machine: fixtureId(2) } }));
  });

  it('asks before pasting lines that the guest would execute into its console', async () => {
    const { user } = setup('one_running');
    await user.click(await screen.findByRole('button', { name: /^roomy-1, / }));
    await user.click(await screen.findByRole('button', { name: 'Open console' }));
    for (const buttonName of ['Cancel', 'Paste']) {
      await waitFor(() => {
        terminal.onMultilinePaste?.('cd /\nrm -r old\n');
        expect(screen.getByRole('dialog', { name: 'Paste 2 lines?' })).toHaveTextContent('rm -r old');
      });
      expect(terminal.pasted).toEqual([]);
      await user.click(screen.getByRole('button', { name: buttonName }));
    }
    expect(terminal.pasted).toEqual(['cd /\nrm -r old\n']);
  });

  it('focuses a console that is opened from the command palette', async () => {
    const { user } = setup('one_running');
    await screen.findByRole('button', { name: /^tiny-1/ });
    terminal.focusCount = 0;
    for (const times of [1, 2]) {
      await user.keyboard('{Control>}k{/Control}');
      await user.type(await screen.findByRole('combobox'), 'console of tiny-1{Enter}');
      await waitFor(() => expect(terminal.focusCount).toBe(times));
    }
  });

  it('keeps an unavailable action visible and gives the reason', async () => {
    const { platform, user } = setup('one_running');
    await user.click(await screen.findByRole('button', { name: /^build-1, stopped/ }));
    await user.click(await screen.findByRole('button', { name: en['instance.power_menu'] }));
    const restart = screen.getByRole('menuitem', { name: /^Restart/ });
    expect(restart).toHaveTextContent('The instance is stopped.');
    await user.click(restart);
    expect(platform.commands.some(({ name }) => name === 'instance_act')).toBe(false);
    await user.click(screen.getByRole('button', { name: 'Start' }));
    expect(platform.commands.find(({ name }) => name === 'instance_act')).toMatchObject({ args: { action: 'start' } });
  });

  it('shows why an instance failed, with the log tail', async () => {
    const { user } = setup('one_running');
    await user.click(await screen.findByRole('button', { name: /^tiny-3, failed/ }));
    expect(await screen.findByText('QEMU ended with signal 9 while the guest ran.')).toBeVisible();
    expect(screen.getByRole('region', { name: 'Last log lines' })).toHaveTextContent('Cannot allocate');
  });

  it('shows the progress of the disk image copy while an instance is being created', async () => {
    const pool = SCENES['one_running']?.();
    if (!pool) throw new Error('unknown scene');
    const instances = pool.instances.map((placed) =>
      placed.instance.spec.name === 'build-1'
        ? { ...placed, instance: { ...placed.instance, state: 'creating' as const, engine: null, copied_percent: 42 } }
        : placed,
    );
    const { user } = setup('one_running', { pool: { ...pool, instances } });
    await user.click(await screen.findByRole('button', { name: /^build-1, being created/ }));
    expect(await screen.findByText(/^Copying the disk image: 42% · .* elapsed$/)).toBeVisible();
    await user.click(screen.getByRole('button', { name: 'More' }));
    expect(screen.getByRole('menuitem', { name: /^Delete/ })).toHaveAttribute('aria-disabled', 'false');
  });

  it('shows the guest’s status text verbatim', async () => {
    const pool = SCENES['one_running']?.();
    if (!pool) throw new Error('unknown scene');
    const guestStatus = 'cloud-init: <b>done</b>';
    const instances = pool.instances.map((placed) =>
      placed.instance.spec.name === 'tiny-1' ? { ...placed, instance: { ...placed.instance, guest_status: guestStatus } } : placed,
    );
    const { user } = setup('one_running', { pool: { ...pool, instances } });
    await user.click(await screen.findByRole('button', { name: /^build-1/ }));
    expect(await screen.findByRole('region', { name: 'Details' })).toBeVisible();
    expect(screen.queryByText('Guest status')).toBeNull();
    await user.click(screen.getByRole('link', { name: 'Pool' }));
    await user.click(await screen.findByRole('button', { name: /^tiny-1/ }));
    expect(await screen.findByText(guestStatus)).toBeVisible();
    expect(screen.getByText('Guest status')).toBeVisible();
  });

  it('starts a cloud image with the user’s SSH key and shows how to log in', async () => {
    const { user, platform } = setup('seven');
    await user.click(screen.getByRole('button', { name: 'New instance' }));
    const form = await screen.findByRole('dialog', { name: 'New instance' });
    await user.selectOptions(within(form).getByLabelText('Image'), 'Debian 12');
    await waitFor(() => expect(within(form).getByLabelText('User')).toHaveValue('ada'));
    await user.click(within(form).getByRole('button', { name: 'Start' }));
    await waitFor(() => expect(platform.commands.some(({ name }) => name === 'instance_create')).toBe(true));
    expect(platform.commands.find(({ name }) => name === 'instance_create')).toMatchObject({
      args: {
        request: { spec: { image: 'debian-12', ports: [{ guest: 22 }], first_boot: { user: 'ada', ssh_keys: [expect.stringMatching(/^ssh-ed25519 /)] } } },
      },
    });

    await user.click(await screen.findByRole('button', { name: /^dns, / }));
    const panel = await screen.findByRole('region', { name: 'Instance' });
    expect(within(panel).getByText(/^ssh -J admin@atlas .* ada@10\.77\.1\.\d+$/)).toBeVisible();
    await user.click(within(panel).getByRole('checkbox', { name: /^Enable SSH login by name.*adds one Include line to ~\/\.ssh\/config/ }));
    expect(await within(panel).findByText('ssh dns')).toBeVisible();
    expect(platform.commands.findLast(({ name }) => name === 'settings_set')).toMatchObject({ args: { settings: { ssh_names: true } } });
    await user.click(within(panel).getByRole('button', { name: 'Show console password' }));
    expect(await within(panel).findByText('k7mpx3rq9tdw')).toBeVisible();
  });

  it('validates custom cloud-init user data and saves it in a template', async () => {
    const { user, platform } = setup('seven');
    await user.click(screen.getByRole('button', { name: 'New instance' }));
    const form = await screen.findByRole('dialog', { name: 'New instance' });
    expect(within(form).queryByLabelText('Install at first boot')).toBeNull();
    await user.selectOptions(within(form).getByLabelText('Image'), 'Debian 12');
    await waitFor(() => expect(within(form).getByLabelText('User')).toHaveValue('ada'));
    await user.selectOptions(within(form).getByLabelText('Install at first boot'), 'Custom cloud-init…');
    const userData = within(form).getByLabelText('cloud-init user data');
    await user.click(userData);
    await user.paste('packages: [nginx]');
    expect(userData).toBeInvalid();
    await user.clear(userData);
    await user.paste('#cloud-config\npackages: [nginx]\n');
    await user.click(within(form).getByRole('button', { name: 'Save as template…' }));
    await user.type(within(form).getByLabelText('Template title'), 'Web server');
    await user.click(within(form).getByRole('button', { name: 'Save template' }));
    expect(await within(form).findByText('Template “Web server” saved.')).toBeVisible();
    expect(platform.commands.find(({ name }) => name === 'template_save')).toMatchObject({
      args: { request: { spec: { first_boot: { user_data: '#cloud-config\npackages: [nginx]\n' } } } },
    });
  });

  it('sets an instance’s start priority after a host reboot', async () => {
    const { user } = setup('seven');
    await user.click(await screen.findByRole('button', { name: /^files, / }));
    await user.click(await screen.findByRole('tab', { name: 'Hardware' }));
    const panel = screen.getByRole('region', { name: 'Instance' });
    expect(within(panel).getByText('Yes, default order')).toBeVisible();
    await user.click(within(panel).getByRole('button', { name: /^Edit.*Start at boot/ }));
    const priority = await screen.findByLabelText('Priority');
    await user.clear(priority);
    await user.type(priority, '101');
    expect(priority).toBeInvalid();
    await user.clear(priority);
    await user.type(priority, '20{Enter}');
    expect(await within(panel).findByText('Yes, before instances with a priority below 20')).toBeVisible();
  });

  it('allows LAN access from a dialog that asks for nothing else', async () => {
    const { user, platform } = setup('seven');
    await screen.findByRole('button', { name: /^files, / });
    const forwarded = [...session.pool.getState().pool.instances.values()]
      .flat()
      .find(({ ports }) => ports.some(({ guest, open: isOpen }) => guest !== 22 && isOpen !== true));
    if (!forwarded) throw new Error('no instance has a private port forward other than SSH');
    act(() => session.view.getState().navigate({ page: 'instance', id: forwarded.id, tab: 'network' }));
    await user.click(await screen.findByRole('button', { name: /^Edit.*LAN access/ }));
    const form = await screen.findByRole('dialog', { name: `Edit LAN access to ${forwarded.spec.name}` });
    expect(within(form).queryByLabelText('Name')).toBeNull();
    await user.selectOptions(within(form).getByLabelText('Network access'), 'network');
    await user.click(within(form).getByRole('button', { name: /^(Save|Restart)/ }));
    await waitFor(() =>
      expect(platform.commands.find(({ name }) => name === 'instance_update')).toMatchObject({ args: { change: { ports: [{ open: true }] } } }),
    );
  });

  it('shows a bridged instance’s own URL and warns about a duplicate address', async () => {
    const pool = SCENES['one_running']?.() ?? { version: 1, machines: [], instances: [] };
    const instances = pool.instances.slice(0, 1).map(({ machine: host, instance }) => ({
      machine: host,
      instance: { ...instance, lan_address: '192.168.1.115', ports: [{ guest: 80, host: 23_164 }], spec: { ...instance.spec, networks: [{}, { lan: {} }] } },
    }));
    const app = openScene('one_running', { pool: { ...pool, instances } });
    session = app.session;
    await app.user.click(await screen.findByRole('button', { name: /^tiny-1, / }));
    expect(await screen.findByText('http://192.168.1.115')).toBeVisible();
    expect(screen.queryByText(/has the same address/)).toBeNull();
    const duplicates = instances.map(({ machine: host, instance }) => ({
      machine: host,
      instance: { ...instance, id: fixtureId(999), spec: { ...instance.spec, name: 'twin' } },
    }));
    act(() => app.platform.updatePool({ instances: duplicates }));
    expect(await screen.findByText(/^twin has the same address/)).toBeVisible();
  });

  it('distinguishes instances with the same name by host in the command palette', async () => {
    const hosts = [1, 2].map((number) => ({ number, name: ['atlas', 'boreas'][number - 1] ?? '', gib: 16 }));
    const instances = hosts.map(({ number }) => ({ number, host: number, name: 'tiny-1', mib: 128 }));
    const { user } = setup('one', { pool: buildPool(hosts, instances) });
    await screen.findByRole('button', { name: /^atlas/ });
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), 'delete tiny-1');
    const options = (await screen.findAllByRole('option')).map((option) => option.textContent);
    expect(options).toEqual(['Delete tiny-1on atlas', 'Delete tiny-1on boreas']);
  });

  it('runs an action from the command palette', async () => {
    const { user, platform } = setup('one_running');
    await screen.findByRole('button', { name: /^tiny-1/ });
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), 'start build-1{Enter}');
    expect(platform.commands.find(({ name }) => name === 'instance_act')).toMatchObject({ args: { action: 'start' } });
    await waitFor(() => expect(screen.queryByRole('combobox')).toBeNull());
  });

  it('ignores the Enter that commits an IME composition', async () => {
    const { user } = setup('one_running');
    await screen.findByRole('button', { name: /^tiny-1/ });
    await user.keyboard('{Control>}k{/Control}');
    const field = await screen.findByRole('combobox');
    for (const composing of [{ isComposing: true }, { keyCode: 229 }]) {
      expect(fireEvent.keyDown(field, { key: 'Enter', ...composing })).toBe(false);
      expect(field).toBeVisible();
    }
    fireEvent.keyDown(field, { key: 'Enter' });
    await waitFor(() => expect(screen.queryByRole('combobox')).toBeNull());
  });

  it('navigates the map with the arrow keys and a single Tab stop', async () => {
    const { user } = setup('seven');
    const first = await screen.findByRole('button', { name: /^This computer: / });
    first.focus();
    await user.keyboard('{ArrowRight}');
    expect(screen.getByRole('button', { name: /^atlas: / })).toHaveFocus();
    await user.keyboard('{ArrowDown}');
    expect(document.activeElement).toHaveAttribute('data-instance-name', 'build-1');
    await user.keyboard('{Escape}');
    expect(screen.getByRole('button', { name: /^atlas: / })).toHaveFocus();
    const map = screen.getByRole('region', { name: 'Pool map' });
    expect(map.querySelectorAll('[data-map-stop][tabindex="0"]')).toHaveLength(1);
  });

  it('switches to Chinese without a restart', async () => {
    const { platform, user } = setup('one');
    await user.keyboard('{Control>}k{/Control}');
    await user.type(await screen.findByRole('combobox'), '简体中文{Enter}');
    expect(await screen.findByText('本机')).toBeVisible();
    expect(document.documentElement.lang).toBe('zh-CN');
    expect(platform.commands.find(({ name }) => name === 'settings_set')).toMatchObject({ args: { settings: { language: 'zh-CN' } } });
  });
});

describe('adding a host', () => {
  const hostKeyPrompt = {
    outcome: 'confirm_host_key',
    question: { address: 'atlas:22', key_type: 'ssh-ed25519', fingerprint: 'SHA256:abcdefghijkl' },
  } as const;

  async function connect(script: Partial<Script>) {
    const app = setup('one', script);
    await app.user.click(await screen.findByRole('button', { name: /^Add host/ }));
    const dialog = await screen.findByRole('dialog');
    await app.user.type(within(dialog).getByLabelText('Host'), 'atlas');
    await app.user.click(within(dialog).getByRole('button', { name: 'Connect' }));
    return { ...app, dialog };
  }

  it('asks to verify the fingerprint and then for the password', async () => {
    const { user, dialog, platform } = await connect({
      addHostResults: [hostKeyPrompt, { outcome: 'password_needed', login: 'admin@atlas:22', refused: false, left: [] }],
    });
    expect(await within(dialog).findByText('abcdefgh')).toBeVisible();
    expect(within(dialog).getByText(/ssh-keygen -lf .*ed25519/)).toBeVisible();
    await user.click(within(dialog).getByRole('button', { name: /Trust host key/ }));
    await user.type(await within(dialog).findByLabelText('Password'), 'secret');
    await user.click(within(dialog).getByRole('button', { name: 'Continue' }));
    expect(await within(dialog).findByRole('heading', { name: 'newcomer joined the pool' })).toBeVisible();
    expect(platform.commands.filter(({ name }) => name === 'host_add').at(-1)).toMatchObject({
      // The host name that was typed becomes the display name.
      args: {
        request: {
          name: 'atlas',
          answers: { accepted_fingerprints: ['SHA256:abcdefghijkl'], secrets: { 'admin@atlas:22': 'secret' } },
        },
      },
    });
  });

  it('shows the SSH server’s prompts verbatim and sends the answers to the pending login', async () => {
    const questions = {
      id: 'q1',
      login: 'ada@gate:22',
      instructions: 'Code sent to your phone',
      prompts: [
        { text: 'Verification code: ', echo: false },
        { text: 'Which room? ', echo: true },
      ],
    };
    const { user, dialog, platform } = await connect({ addHostResults: [{ outcome: 'questions_asked', questions }] });
    expect(await within(dialog).findByRole('heading', { name: 'Authentication for ada@gate' })).toBeVisible();
    expect(within(dialog).getByText('Code sent to your phone')).toBeVisible();
    expect(within(dialog).getByLabelText('Which room?')).toHaveAttribute('type', 'text');
    await user.type(within(dialog).getByLabelText('Verification code'), '123456');
    await user.click(within(dialog).getByRole('button', { name: 'Continue' }));
    expect(await within(dialog).findByRole('heading', { name: 'newcomer joined the pool' })).toBeVisible();
    expect(platform.commands.find(({ name }) => name === 'login_answer')).toMatchObject({ args: { questions: 'q1', answers: ['123456', ''] } });
  });

  it('returns to the first step without an error when the user stops waiting for an installation', async () => {
    const { user, dialog } = await connect({ addHostResults: [INSTALL_PROMPT] });
    await user.type(await within(dialog).findByLabelText(/^sudo password for/), 'secret{Enter}');
    const stopWaiting = await within(dialog).findByRole('button', { name: 'Stop waiting' });
    const later = Date.now() + 20_000;
    const clock = vi.spyOn(Date, 'now').mockImplementation(() => later);
    expect(await within(dialog).findByText(/^No progress for (19|20) s: /, undefined, { timeout: 3000 })).toBeVisible();
    clock.mockRestore();
    await user.click(stopWaiting);
    expect(await within(dialog).findByText('Stopped waiting. The host still completes the work it has started.')).toBeVisible();
    expect(within(dialog).getByLabelText('Host')).toHaveValue('atlas');
    expect(screen.queryByRole('alert')).toBeNull();
  });

  it('rejects a changed host key and offers no override', async () => {
    const { dialog } = await connect({
      addHostResults: [
        {
          code: 'host_key_changed',
          message: 'changed',
          details: { address: 'atlas:2222', key_type: 'ssh-ed25519', fingerprint: 'SHA256:xyz', known_hosts_line: 3 },
        },
      ],
    });
    expect(await within(dialog).findByText('The SSH host key has changed')).toBeVisible();
    expect(within(dialog).getByText("ssh-keygen -R '[atlas]:2222'")).toBeVisible();
    const buttons = within(dialog).getAllByRole('button');
    expect(buttons.map((button) => button.getAttribute('aria-label') ?? button.textContent)).toEqual(['Close', 'Close']);
  });

  it('uses the host’s own name if an IP address was entered', async () => {
    const { platform, user } = setup('one', { addHostResults: [hostKeyPrompt] });
    await user.click(await screen.findByRole('button', { name: /^Add host/ }));
    const dialog = await screen.findByRole('dialog');
    await user.type(within(dialog).getByLabelText('Host'), '192.0.2.7');
    await user.click(within(dialog).getByRole('button', { name: 'Connect' }));
    await waitFor(() => expect(platform.commands.at(-1)).toMatchObject({ args: { request: { name: null } } }));
  });

  it('splits a pasted SSH URL into the host, user and port fields', async () => {
    const { user } = setup('one');
    await user.click(await screen.findByRole('button', { name: /^Add host/ }));
    const dialog = await screen.findByRole('dialog');
    await user.click(within(dialog).getByLabelText('Host'));
    await user.paste('ssh://ada@atlas:2222');
    expect(within(dialog).getByLabelText('Host')).toHaveValue('atlas');
    expect(within(dialog).getByLabelText('User')).toHaveValue('ada');
    expect(within(dialog).getByLabelText('Port')).toHaveValue('2222');
  });

  it('stays on the login step, with the password field focused, when the password is rejected', async () => {
    const rejected: AddHostOutcome = { outcome: 'password_needed', login: 'ada@atlas:22', refused: true, left: [] };
    const { user, dialog } = await connect({
      addHostResults: [{ ...rejected, refused: false }, rejected, { code: 'authentication_failed', message: '', details: { user: 'ada' } }],
    });
    const currentStep = () => within(dialog).getByRole('list', { name: 'Steps' }).querySelector('[aria-current]')?.textContent;
    for (const problem of [undefined, 'The password was rejected.']) {
      if (problem !== undefined) expect(await within(dialog).findByText(problem)).toBeVisible();
      await waitFor(() => expect(within(dialog).getByLabelText('Password')).toHaveFocus());
      expect(currentStep()).toBe('Login');
      await user.keyboard('secret{Enter}');
    }
    expect(await within(dialog).findByText('Login failed for ada.')).toBeVisible();
    expect(currentStep()).toBe('Login');
  });

  it('shows how to start the agent if it is not running', async () => {
    const { dialog } = await connect({ addHostResults: [{ code: 'agent_missing', message: 'no agent', details: {} }] });
    expect(await within(dialog).findByText(/host-runner serve/)).toBeVisible();
  });
});

function statusTexts(): string[] {
  return screen.getAllByRole('status').map((status) => status.textContent);
}
