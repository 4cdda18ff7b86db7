import { expect, test } from 'vitest';

import { buildContainerSettings, parseImageReference, toContainerForm, validateContainerForm } from './containers';

test('an image is recognized as registries show it', () => {
  const pinned = `nas.example:5000/a/b:1@sha256:${'0'.repeat(64)}`;
  expect(['nginx', ' docker pull nginx:1.27\n', pinned].map(parseImageReference)).toEqual(['nginx:latest', 'nginx:1.27', pinned]);
  for (const text of ['', 'Nginx', 'two words', 'https://example.com/a', '/tmp/a.tar', 'a:']) expect(parseImageReference(text)).toBeUndefined();
});

test('editing one field keeps what the form cannot show', () => {
  const container = { entrypoint: [], command: ['-g', "it's off;", ''], environment: { KEY: 'a\nb' }, volumes: { '/media': 1 }, stop_signal: 'SIGQUIT' };
  const form = toContainerForm({ image: 'a:1', container });
  expect(buildContainerSettings(form, container)).toEqual(container);
  const edited = { ...form, command: `${form.command} "x \\"y\\" \\d"`, environment: `${form.environment}\r\n# note\r\nURL=a=b`, volumes: '/media/\n/data' };
  expect(buildContainerSettings(edited, container)).toEqual({
    ...container,
    command: [...container.command, 'x "y" \\d'],
    environment: { KEY: 'a\nb', URL: 'a=b' },
    volumes: { '/media': 1, '/data': 0 },
  });
});

test('each mistake is reported at its field', () => {
  const form = { ...toContainerForm({ image: 'a:1' }), environment: 'A: b', volumes: '/srv:/data', command: 'echo "a' };
  expect(Object.keys(validateContainerForm(form))).toEqual(['environment', 'volumes', 'command']);
});
