import { describe, expect, it } from 'vitest';

import { choiceOf, dockerOn, installsOn, userDataOf, userDataProblem } from './userData';

const own = (userData: string) => ({ install: 'own', userData }) as const;

describe('what a server installs at its first start', () => {
  it('is Docker by the names of its own distribution, for whoever has logged in', () => {
    expect(dockerOn('debian-13')).toBe(`\
#cloud-config
package_update: true
packages:
  - docker.io
  - docker-cli
  - docker-compose
runcmd:
  - systemctl enable --now docker
  - |
    while IFS=: read -r user _ id _; do
      if [ "$id" -ge 1000 ] && [ "$id" -lt 60000 ]; then usermod -aG docker "$user"; fi
    done < /etc/passwd
`);
    expect(dockerOn('fedora')).toContain('  - moby-engine\n');
  });

  it('is started by OpenRC on Alpine Linux', () => {
    expect(dockerOn('alpine')).toContain('runcmd:\n  - rc-update add docker default\n  - rc-service docker start\n  - |\n');
    expect(dockerOn('alpine')).not.toContain('systemctl');
  });

  it('is Docker only where the distribution has it', () => {
    expect(installsOn('ubuntu-24-04')).toEqual(['nothing', 'docker', 'own']);
    for (const image of ['almalinux-9', 'rocky-9', 'web-server', 'constructor']) expect(installsOn(image)).toEqual(['nothing', 'own']);
  });

  it('is told from what a template keeps', () => {
    expect(choiceOf(undefined, 'alpine')).toEqual({ install: 'nothing', userData: '' });
    expect(choiceOf(dockerOn('alpine'), 'alpine')).toEqual({ install: 'docker', userData: '' });
    expect(choiceOf(dockerOn('alpine'), 'fedora')).toEqual(own(dockerOn('alpine') ?? ''));
    expect(choiceOf('#!/bin/sh\n', 'alpine')).toEqual(own('#!/bin/sh\n'));
  });

  it('is nothing while nothing is written', () => {
    expect(userDataOf(own(' \n'), 'alpine')).toBeUndefined();
    expect(userDataProblem(own(' \n'))).toBeUndefined();
    expect(userDataOf({ ...own('#!/bin/sh\n'), install: 'nothing' }, 'alpine')).toBeUndefined();
  });

  it('begins as cloud-init wants it, and is no longer than a machine takes', () => {
    for (const text of ['#cloud-config\npackages: [nginx]\n', '\n#cloud-config\n', '#!/bin/sh\n', '## template: jinja\n', 'Content-Type: multipart/mixed\n']) {
      expect(userDataProblem(own(text)), text).toBeUndefined();
    }
    for (const text of ['packages: [nginx]\n', '# My server\n#cloud-config\n']) {
      expect(userDataProblem(own(text)), text).toEqual({ key: 'start.user_data.bad' });
    }
    const most = `#!${'x'.repeat(64 * 1024 - 2)}`;
    expect(userDataProblem(own(most))).toBeUndefined();
    // Counted as it is sent: one character more is three bytes here.
    expect(userDataProblem(own(`${most.slice(0, -1)}云`))).toEqual({ key: 'start.user_data.long' });
    expect(userDataProblem({ install: 'nothing', userData: 'packages:' })).toBeUndefined();
  });
});
