// Tests for the message catalogues, error descriptions and language selection, and a check for untranslated text.

import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';
import { beforeAll, describe, expect, it } from 'vitest';

import type { ApiError } from '../api/generated/contract';
import { describeError, type MessageLookup } from '../domain/errors';
import { resolveLanguage, initI18n, type LanguageTag } from '.';
import { en } from './en';
import { zhCN } from './zh-CN';

const SOURCE_ROOT = join(dirname(fileURLToPath(import.meta.url)), '..');

function placeholders(text: string): string[] {
  return [...text.matchAll(/\{\{(\w+)(?:, \w+)?\}\}/g)].map((match) => match[1] ?? '').sort();
}

describe('message catalogues', () => {
  it('have the same keys', () => expect(Object.keys(zhCN).sort()).toEqual(Object.keys(en).sort()));

  it.each(['en', 'zh-CN'])('define each key in exactly one file: %s', (language) => {
    const directory = join(SOURCE_ROOT, 'i18n', language);
    const keys = readdirSync(directory).flatMap((file) =>
      [...readFileSync(join(directory, file), 'utf8').matchAll(/^ {2}'([^']+)':/gm)].map((match) => match[1]),
    );
    expect(keys.sort()).toEqual(Object.keys(en).sort());
  });

  it('use the same placeholders in each message', () => {
    for (const key of Object.keys(en) as (keyof typeof en)[]) {
      // A language may express the count through its plural forms alone.
      const requiredPlaceholders = (text: string) => placeholders(text).filter((name) => name !== 'count');
      expect(requiredPlaceholders(zhCN[key]), key).toEqual(requiredPlaceholders(en[key]));
    }
  });

  // Chinese has no singular form, so its `_other` is also said about one instance.
  it('do not say “these instances” in Chinese where there may be one', () => {
    expect(Object.entries(zhCN).filter(([key, text]) => key.endsWith('_other') && text.includes('这些实例'))).toEqual([]);
  });

  it('have no empty message', () => {
    for (const [key, text] of [...Object.entries(en), ...Object.entries(zhCN)]) expect(text.trim(), key).not.toBe('');
  });

  it('reserve “server” for programs such as SSH, and never use it for an instance', () => {
    // Search synonyms may use terms that the UI does not display. Mail servers and those of backup targets are such programs.
    const displayed = [...Object.entries(en), ...Object.entries(zhCN)].filter(
      ([key]) => !['palette.also.', 'backup_targets.', 'notify.'].some((prefix) => key.startsWith(prefix)),
    );
    expect(displayed.filter(([, text]) => /(?<!文件|(?:file|SSH|LDAP|web|time) )(?:\bservers?\b(?! 20\d\d)|服务器)|台实例/i.test(text))).toEqual([]);
  });

  it('leave only proper names and units untranslated', () => {
    const allowed = [
      'Millpond',
      'NFS',
      'SMB',
      'Ceph',
      'RBD',
      'Tiny',
      'Linux',
      'QEMU',
      'microVM',
      'CPU',
      'vCPU',
      'GiB',
      'W',
      'Docker',
      'Windows',
      'UEFI',
      'TPM',
      'VirtIO',
      'SCSI',
      'SATA',
      'IDE',
      'USB',
      'PCI',
      'TCP',
      'UDP',
      'ICMP',
      'DHCP',
      'DNS',
      'Prometheus',
      'Microsoft',
      'OAuth',
      'STARTTLS',
      'Cloudflare',
      'TLS',
    ];
    for (const [key, text] of Object.entries(zhCN)) {
      if (/\p{Script=Han}/u.test(text)) continue;
      const latinWords = text.replace(/\{\{.*?\}\}/g, '').match(/\p{Letter}+/gu) ?? [];
      expect(allowed, key).toEqual(expect.arrayContaining(latinWords));
    }
  });
});

describe('describeError', () => {
  const USER_DATA_ERROR = {
    code: 'malformed_request',
    message: 'first_boot.user_data, line 3: did not find expected key',
    details: { field: 'first_boot.user_data', line: 3 },
  } as const;
  const loadCatalogue = async (locale: LanguageTag): Promise<MessageLookup> => {
    const i18n = await initI18n(locale);
    return { locale, find: (key, values) => (i18n.exists(key) ? i18n.t(key, { ...values }) : undefined) };
  };
  let english: MessageLookup;
  beforeAll(async () => {
    english = await loadCatalogue('en');
  });

  it('translates the error and formats its numbers', () => {
    const error = {
      code: 'insufficient_memory',
      message: 'no',
      details: { needed_mib: 8192, free_mib: 2560 },
    } as const;
    expect(describeError(error, english)).toEqual({
      cause: 'Not enough memory: 8 GiB needed, 2.5 GiB free.',
      remedy: 'Stop an instance on that host, request less memory, or choose another host.',
      details: undefined,
    });
  });

  it.each(['host', 'user', 'site', 'source', 'title'])('does not cite the instance naming rule for an invalid %s', (field) => {
    expect(describeError({ code: 'invalid_name', message: 'no', details: { field, rule: 'some' } }, english).remedy).not.toContain('a–z');
  });

  it('does not suggest that the host is off when a migration is waiting for the pool', () => {
    const { cause, remedy } = describeError({ code: 'unreachable', message: 'no', details: { why: 'guarded' } }, english);
    expect([cause, remedy]).toEqual([en['error.unreachable.guarded'], en['error.unreachable.guarded.remedy']]);
  });

  it('does not call a rejected upload a download', () => {
    expect(describeError({ code: 'download_failed', message: 'no', details: { why: 'upload_checksum' } }, english)).toEqual({
      cause: 'The upload was rejected because the file does not match its checksum.',
      remedy: 'Check the file and its checksum, then upload it again.',
      details: 'no',
    });
  });

  it('falls back to the host’s message, as a sentence, if a detail is missing', () => {
    const missing = { code: 'no_engine', message: 'passt is not installed', details: { remedy: 'install passt' } } as const;
    expect(describeError(missing, english)).toEqual({
      cause: en['error.no_engine'],
      remedy: 'passt is not installed; install passt.',
      details: undefined,
    });
    expect(describeError({ code: 'port_taken', message: 'port 80 is taken', details: {} }, english).cause).toBe('Port 80 is taken.');
    // A leading name is not capitalized.
    for (const [message, expected] of [
      ['there is no folder /mnt/nas on this machine', 'There is no folder /mnt/nas on this machine.'],
      ['invalid port number', 'Invalid port number.'],
      ['host-runner is not running', 'host-runner is not running.'],
      ['web-1 has no disk', 'web-1 has no disk.'],
      ['shop has no disk', 'shop has no disk.'],
      ['qemu-img is missing', 'qemu-img is missing.'],
    ] as const) {
      expect(describeError({ code: 'backup_failed', message, details: {} }, english).remedy).toBe(expected);
    }
  });

  it('explains why a host is unreachable and puts the system error in the details', () => {
    const refused = {
      code: 'unreachable',
      message: 'cannot reach atlas:4522: Connection refused (os error 111)',
      details: { address: 'atlas:4522', why: 'refused' },
    } as const;
    expect(describeError(refused, english)).toEqual({
      cause: 'The SSH connection to atlas:4522 was refused.',
      remedy: 'Check the port and that an SSH server is running.',
      details: refused.message,
    });
    expect(describeError({ ...refused, details: { address: 'atlas:4522' } }, english).cause).toBe('atlas:4522 is unreachable.');
  });

  it('locates an error in user input and puts the parser’s message in the details', () => {
    expect(describeError(USER_DATA_ERROR, english)).toEqual({
      cause: 'The cloud-init user data is invalid at line 3.',
      remedy: 'Correct it in “New instance”, under “Install at first boot”.',
      details: USER_DATA_ERROR.message,
    });
    const portsError = { ...USER_DATA_ERROR, message: 'guest port 80 is published twice', details: { field: 'ports' } };
    expect(describeError(portsError, english)).toMatchObject({ cause: en['error.malformed_request'], details: undefined });
  });

  it('blames the agent’s version for an unknown field, and for no refused value', () => {
    const remedyOf = (message: string, details = {}) => describeError({ code: 'malformed_request', message, details }, english).remedy ?? '';
    const reasons = Object.keys(en).flatMap((key) => /^error\.malformed_request\.(.+)(?<!\.remedy)$/.exec(key)?.[1] ?? []);

    expect(remedyOf('invalid request body: unknown field `force`', { field: 'force', why: 'unknown_field' })).toBe(
      en['error.malformed_request.unknown_field.remedy'],
    );
    expect(remedyOf('invalid source 192.0.2.7/24', { field: 'cidr' })).toBe('Invalid source 192.0.2.7/24.');
    expect(reasons.filter((why) => /version|upgrade/i.test(remedyOf('no', { why })))).toEqual(['unknown_field']);
  });

  it('names the owner of another user’s storage directory and suggests a remedy', () => {
    const details = { path: '/mnt/nas', why: 'anothers', owner: 'root', remedy: 'name another folder' };
    expect(describeError({ code: 'storage_unfit', message: 'no', details }, english)).toMatchObject({
      cause: expect.stringContaining('in /mnt/nas are accessible only to the user root') as string,
      remedy: expect.stringContaining('such as a new one in /mnt/nas') as string,
    });
  });

  it('names an instance’s state as the rest of the UI does', () => {
    const error = { code: 'wrong_state', message: 'no', details: { state: 'running' } } as const;
    expect(describeError(error, english).cause).toBe('This operation is not available while the instance is running.');
  });

  it('adds the particulars that only the host knows to the cause of a disk error', () => {
    const error = { code: 'wrong_state', message: 'cannot erase disk S1: it is mounted at /srv', details: { why: 'disk_in_use', disk: 'S1' } } as const;
    expect(describeError(error, english)).toEqual({
      cause: 'The disk S1 is in use, and was not erased.',
      remedy: 'Cannot erase disk S1: it is mounted at /srv.',
      details: undefined,
    });
  });

  it('names what takes the memory that a host does not offer', () => {
    const details = { needed_mib: 8192, free_mib: 1024, why: 'neighbours', amount_mib: 6144 };
    expect(describeError({ code: 'insufficient_memory', message: 'no', details }, english).remedy).toMatch(/^Other programs on that host use 6 GiB/);
  });

  it('keeps the host’s English message out of translated text', async () => {
    const chinese = await loadCatalogue('zh-CN');
    const errors: ApiError[] = [
      { code: 'no_engine', message: 'passt is not installed', details: { remedy: 'install passt' } },
      { code: 'port_taken', message: 'port 80 is taken', details: {} },
      { code: 'engine_failed', message: 'QEMU ended with signal 9', details: {} },
      { code: 'wrong_state', message: 'it is stopped', details: { state: 'stopped' } },
    ];
    for (const error of errors) {
      const { cause, remedy = '', details } = describeError(error, chinese);
      expect(`${cause} ${remedy}`).not.toMatch(/[a-z]{3}/i);
      if (error.code !== 'wrong_state') expect(details).toContain(error.message);
    }
    expect(describeError(USER_DATA_ERROR, chinese)).toMatchObject({ cause: expect.stringContaining('第 3 行') as string, details: USER_DATA_ERROR.message });
  });
});

it('keeps spaces around a Latin name in Chinese text and removes them around a Chinese name', async () => {
  const i18n = await initI18n('zh-CN');
  const messageFor = (hostName: string) => i18n.t('recovery.stranding', { host: hostName, count: 2 });
  expect(messageFor('atlas')).toBe('如果 atlas 故障，2 个实例将无可用容量');
  expect(messageFor(i18n.t('host.this_computer.within'))).toBe('如果本机故障，2 个实例将无可用容量');
  expect(messageFor('书房 电脑')).toContain('书房 电脑');
});

it('prefers the chosen language, then the system language, then English', () => {
  expect(resolveLanguage('zh-CN', ['en'])).toBe('zh-CN');
  expect(resolveLanguage(null, ['de-DE', 'zh-Hans-CN'])).toBe('zh-CN');
  expect(resolveLanguage(null, ['de-DE'])).toBe('en');
  expect(resolveLanguage('xx', [])).toBe('en');
});

describe('components', () => {
  const files = readdirSync(SOURCE_ROOT, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.tsx'));

  it('are found in the source tree', () => expect(files.length).toBeGreaterThan(20));

  it.each(files)('%s contains no hard-coded text', (file) => {
    expect(findHardCodedText(join(SOURCE_ROOT, file))).toEqual([]);
  });
});

/** JSX attributes whose values are displayed or read aloud. */
const TEXT_ATTRIBUTES = new Set(['aria-label', 'aria-description', 'title', 'alt', 'label', 'line', 'hint', 'problem']);

function findHardCodedText(path: string): string[] {
  const source = ts.createSourceFile(path, readFileSync(path, 'utf8'), ts.ScriptTarget.Latest, true, ts.ScriptKind.TSX);
  const texts: string[] = [];
  const visit = (node: ts.Node) => {
    if (ts.isJsxText(node) && /\p{Letter}/u.test(node.text)) texts.push(node.text.trim());
    if (ts.isJsxAttribute(node) && TEXT_ATTRIBUTES.has(node.name.getText()) && node.initializer && ts.isStringLiteral(node.initializer)) {
      texts.push(node.getText());
    }
    ts.forEachChild(node, visit);
  };
  visit(source);
  return texts;
}

it('surrounds host names, which are usually Latin, with spaces in Chinese messages', () => {
  const missingSpace = /\p{Script=Han}\{\{hosts?\}\}|\{\{hosts?\}\}\p{Script=Han}/u;
  expect(Object.values(zhCN).filter((text) => missingSpace.test(text))).toEqual([]);
});
