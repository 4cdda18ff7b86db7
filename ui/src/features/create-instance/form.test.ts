import { describe, expect, it } from 'vitest';

import type { Image } from '../../api/generated/contract';
import { SCENES, TINY as TINY_TEMPLATE } from '../../platform/testing/scenes';
import { accessModeOf, networksForAccessMode, portsForAccessMode, parsePortForwards } from '../../domain/ports';
import { LAN_ONLY, listImageOptions, initialForm, namePrefixForImage, validateField, buildRequest, withImage, type InstanceForm } from './form';

const makeImage = (name: string, memory: number, disk: number): Image => ({
  name,
  title: name,
  summary: '',
  digest: 'a'.repeat(64),
  size_mib: 28,
  memory_min_mib: memory,
  disk_min_mib: disk,
  has_kernel: true,
  state: 'ready',
  problem: null,
  created_at: '2026-01-31T08:00:00Z',
});
const TINY = makeImage('tiny-linux', 64, 0);
const DEBIAN = makeImage('debian', 256, 2048);

describe('new instance form', () => {
  it('gives an installer image a target disk and no cloud-init settings', () => {
    const installer = { ...makeImage('debian-cd', 128, 0), has_kernel: false, is_installer: true };
    const [host] = SCENES['one_running']?.().machines ?? [];
    if (!host) throw new Error('expected the scene to have a host');
    const images = listImageOptions([{ ...host, images: [installer] }], []);
    const form = initialForm(undefined, images);
    expect(form).toMatchObject({ memory: '2048', disk: '32768', ports: '22' });
    expect(buildRequest({ ...form, user: 'ada' }, undefined, images[0])?.spec.first_boot).toBeUndefined();
  });

  it('puts an instance with a fixed address on its LAN network alone', () => {
    const initial = initialForm(undefined, [TINY]);
    const lan = { ...initial.lan, lanNetwork: 'dmz', address: '192.0.2.7/24', gateway: '192.0.2.1' };
    const form = { ...initial, ports: '80', audience: LAN_ONLY, lan };

    const spec = buildRequest(form, undefined, TINY)?.spec;
    expect(spec?.networks).toEqual([{ lan: { network: 'dmz', fixed_address: { address: '192.0.2.7', prefix_len: 24, gateway: '192.0.2.1' } } }]);
    expect(spec?.ports).toEqual([]);
    expect(buildRequest({ ...form, lan: { ...lan, address: '192.0.2.7' } }, undefined, TINY)).toBeUndefined();
  });

  it('gives a custom bootable image enough memory by default', () => {
    const [host] = SCENES['one_running']?.().machines ?? [];
    if (!host) throw new Error('expected the scene to have a host');
    const images = listImageOptions([{ ...host, images: [{ ...makeImage('homebox', 256, 1090), has_kernel: false }] }], []);
    expect(initialForm(undefined, images, 'homebox')).toMatchObject({ memory: '1024', disk: '1090' });
  });

  it('starts with at least the minimum sizes of the image', () => {
    expect(initialForm(undefined, [DEBIAN, TINY])).toMatchObject({ image: 'debian', memory: '256', disk: '2048' });
    expect(initialForm(undefined, [TINY])).toMatchObject({ memory: '128', disk: '0' });
    expect(initialForm(undefined, [DEBIAN, TINY], 'tiny-linux')).toMatchObject({ image: 'tiny-linux', memory: '128' });
    expect(initialForm(undefined, [DEBIAN, TINY], 'gone')).toMatchObject({ image: 'debian' });
  });

  it('matches the built-in template of whichever image is selected', () => {
    const [host] = SCENES['one_running']?.().machines ?? [];
    if (!host) throw new Error('expected the scene to have a host');
    const makeTemplate = (name: string, memory_mib: number, size_mib: number, guest: number) => ({
      ...TINY_TEMPLATE,
      spec: { ...TINY_TEMPLATE.spec, image: name, memory_mib, disks: [{ size_mib }], ports: [{ guest, host: null }] },
    });
    const templates = [makeTemplate('tiny-linux', 128, 256, 80), makeTemplate('tiny-linux', 1024, 1024, 80), makeTemplate('debian', 1024, 10_240, 22)];
    const images = listImageOptions([{ ...host, images: [TINY, DEBIAN] }], [{ ...makeTemplate('tiny-linux', 64, 512, 81), title: 'Mine' }, ...templates]);
    const tiny = initialForm(undefined, images, 'tiny-linux');
    expect(
      buildRequest(
        tiny,
        undefined,
        images.find(({ name }) => name === 'tiny-linux'),
      )?.spec,
    ).toMatchObject(templates[0]?.spec ?? {});
    const debian = withImage(tiny, 'debian', images);
    expect(debian).toMatchObject({ memory: '1024', disk: '10240', ports: '22' });
    expect(withImage(debian, 'tiny-linux', images)).toEqual(tiny);
    expect(withImage({ ...debian, disk: '20480' }, 'tiny-linux', images)).toMatchObject({ memory: '128', disk: '20480' });
    // A user's diskless template stays diskless.
    expect(initialForm(TINY_TEMPLATE, images)).toMatchObject({ disk: '0' });
  });

  it('keeps sizes above the minimum when the image changes', () => {
    const form = { ...initialForm(undefined, [TINY]), memory: '512', disk: '100' };
    expect(withImage(form, 'debian', [DEBIAN, TINY])).toMatchObject({ image: 'debian', memory: '512', disk: '2048' });
  });

  it('reports a size below the minimum of the image as a field error', () => {
    const form = { ...initialForm(undefined, [DEBIAN]), memory: '128', disk: '2047' };
    expect(validateField('memory', form, DEBIAN)).toMatchObject({ key: 'start.size.bad', values: { min: 256 } });
    expect(validateField('disk', form, DEBIAN)).toMatchObject({ values: { min: 2048 } });
    expect(buildRequest(form, undefined, DEBIAN)).toBeUndefined();
    expect(buildRequest(form, undefined, TINY)).toMatchObject({
      spec: { memory_mib: 128, disks: [{ size_mib: 2047 }] },
    });
  });

  it('parses port forwards in container syntax and applies the network access setting', () => {
    expect(parsePortForwards('80, 8080:443')).toEqual([
      { guest: 80, host: null },
      { guest: 443, host: 8080 },
    ]);
    expect(parsePortForwards(' ')).toEqual([]);
    const lanPorts = portsForAccessMode('network', parsePortForwards('22, 80') ?? []);
    expect(lanPorts).toEqual([
      { guest: 22, host: null },
      { guest: 80, host: null, open: true },
    ]);
    const networks = networksForAccessMode('lan', { networks: [{}] });
    expect(networks).toEqual([{}, { lan: {} }]);
    expect(accessModeOf({ ports: lanPorts, networks })).toBe('lan');
    expect(accessModeOf({ ports: lanPorts, networks: networksForAccessMode('network', { networks }) })).toBe('network');
    expect(accessModeOf({ ports: portsForAccessMode('me', lanPorts), networks: [{}] })).toBe('me');
    const withSsh = portsForAccessMode('network_ssh', parsePortForwards('80') ?? []);
    expect(withSsh.filter(({ open }) => open).map(({ guest }) => guest)).toEqual([80, 22]);
    expect(accessModeOf({ ports: withSsh, networks: [{}] })).toBe('network_ssh');
    const existing = {
      ports: [
        { guest: 80, host: null, open: true },
        { guest: 5432, host: null },
      ],
      networks: [{}],
    };
    const updated = portsForAccessMode('network', parsePortForwards('80, 5432, 443') ?? [], existing);
    expect(updated.map(({ open }) => open === true)).toEqual([true, false, true]);
    for (const text of ['http', '0', '65536', '80, 80', '8080:80 8080:81', '80:', '-1']) expect(parsePortForwards(text)).toBeUndefined();
    const template = { ...TINY_TEMPLATE, spec: { ...TINY_TEMPLATE.spec, ports: [{ guest: 80, host: null }] } };
    const form = initialForm(template, [TINY]);
    expect(form.ports).toBe('80');
    expect(buildRequest({ ...form, ports: '' }, template, TINY)?.spec.ports).toEqual([]);
  });

  it('limits disk bandwidth only if a valid limit is entered', () => {
    const form = { ...initialForm(undefined, [TINY]), disk: '100' };
    expect(buildRequest(form, undefined, TINY)?.spec.disks).toEqual([{ size_mib: 100 }]);
    expect(buildRequest({ ...form, diskSpeed: '20' }, undefined, TINY)?.spec.disks[0]?.limit).toEqual({ mib_per_second: 20 });
    for (const diskSpeed of ['0', '1.5', '-1', ' ', '1048577']) {
      expect(validateField('diskSpeed', { ...form, diskSpeed }, TINY)).toMatchObject({ values: { min: 1, max: 1_048_576 } });
    }
  });

  it('limits the network rate only if a valid limit is entered', () => {
    const form = initialForm(undefined, [TINY]);
    expect(buildRequest(form, undefined, TINY)?.spec.networks).toEqual([{}]);
    expect(buildRequest({ ...form, networkSpeed: '100' }, undefined, TINY)?.spec.networks).toEqual([{ limit: { mbit_per_second: 100 } }]);
    for (const networkSpeed of ['0', '1.5', '-1', ' ', '1000001']) {
      expect(validateField('networkSpeed', { ...form, networkSpeed }, TINY)).toMatchObject({ values: { min: 1, max: 1_000_000 } });
    }
  });

  it('rejects a network rate limit for an image that boots from disk and so cannot run as a microVM', () => {
    const image = { ...TINY, has_kernel: false };
    const form = initialForm(undefined, [image]);
    expect(buildRequest(form, undefined, image)).toBeDefined();
    expect(validateField('networkSpeed', { ...form, networkSpeed: '100' }, image)?.key).toBe('start.network_speed.no_kernel');
  });

  describe('with a cloud-init image', () => {
    const CLOUD_IMAGE = { ...DEBIAN, name: 'debian-13', has_kernel: false };
    const images = [CLOUD_IMAGE, TINY, { ...CLOUD_IMAGE, name: 'rocky-9' }];
    const form = { ...initialForm(undefined, images), user: 'ada' };
    const cloudInitOf = (form: InstanceForm, image = CLOUD_IMAGE) => buildRequest(form, undefined, image)?.spec.first_boot;

    it('installs the selected software at first boot', () => {
      expect(cloudInitOf(form)).toEqual({ user: 'ada', ssh_keys: [], time_zone: expect.any(String) as string });
      expect(cloudInitOf({ ...form, install: 'docker' })?.user_data).toContain('docker.io');
      expect(cloudInitOf({ ...form, install: 'own', userData: '#!/bin/sh\n' })?.user_data).toBe('#!/bin/sh\n');
    });

    it('keeps custom user data across image changes, and Docker only if the image supports it', () => {
      const custom = { ...form, install: 'own', userData: 'packages: []' } as const;
      expect(validateField('userData', custom, CLOUD_IMAGE)).toEqual({ key: 'start.user_data.bad' });
      const tiny = withImage(custom, 'tiny-linux', images);
      expect(buildRequest(tiny, undefined, TINY)?.spec.first_boot).toBeUndefined();
      expect(buildRequest(tiny, undefined, TINY)).toBeDefined();
      expect(withImage(tiny, 'debian-13', images)).toMatchObject({ install: 'own', userData: 'packages: []' });
      expect(withImage({ ...form, install: 'docker' }, 'rocky-9', images).install).toBe('nothing');
    });

    it('requires a user if software is to be installed', () => {
      const withoutUser = { ...form, user: '', sshKeys: 'no key' };
      expect(buildRequest(withoutUser, undefined, CLOUD_IMAGE)).toBeDefined();
      expect(validateField('user', { ...withoutUser, install: 'docker' }, CLOUD_IMAGE)).toEqual({ key: 'start.user.needed' });
      expect(validateField('user', { ...withoutUser, install: 'own' }, CLOUD_IMAGE)).toBeUndefined();
    });

    it('restores the install choice from a template', () => {
      for (const choice of [
        { install: 'docker', userData: '' },
        { install: 'own', userData: '#!/bin/sh\n' },
      ] as const) {
        const request = buildRequest({ ...form, ...choice }, undefined, CLOUD_IMAGE);
        if (!request) throw new Error('expected a valid form');
        expect(initialForm({ ...TINY_TEMPLATE, ...request }, images)).toMatchObject(choice);
      }
    });
  });

  it('normalizes sizes and names entered in everyday notation', () => {
    const form = { ...initialForm(undefined, [TINY]), name: 'Büro Ablage', memory: '1 GB', disk: '1.000', vcpus: ' 2 ' };
    expect(buildRequest(form, undefined, TINY)?.spec).toMatchObject({
      name: 'buero-ablage',
      memory_mib: 1024,
      disks: [{ size_mib: 1000 }],
      vcpus: 2,
    });
    // No character is valid, so the name is empty and the instance gets the next free number.
    expect(buildRequest({ ...form, name: '小明' }, undefined, TINY)?.spec.name).toBe('');
  });

  it('accepts only integers in range, and requires an image', () => {
    const form = initialForm(undefined, [TINY]);
    for (const vcpus of ['', '0', '65', '1.5', '1e1', '-1']) {
      expect(validateField('vcpus', { ...form, vcpus }, TINY)).toBeDefined();
    }
    expect(validateField('image', initialForm(undefined, []), undefined)).toEqual({ key: 'start.no_image' });
  });
});

it('offers Tiny Linux before any host has built it', () => {
  const hostsWithoutImages = (SCENES['rack']?.().machines ?? []).map((host) => ({ ...host, images: [], fetches: ['tiny-linux'] }));
  expect(listImageOptions(hostsWithoutImages, []).map(({ name }) => name)).toEqual(['tiny-linux']);
});

it('uses the first non-numeric word of the image name as the name prefix', () => {
  expect(['debian-13', '5-uefi', '2024'].map(namePrefixForImage)).toEqual(['debian', 'uefi', 'instance']);
});

describe('hardware of a new instance', () => {
  const scene = SCENES['hardware']?.();
  const images = listImageOptions(scene?.machines ?? [], []);
  const templateOf = (name: string, image: string) => ({
    ...TINY_TEMPLATE,
    spec: { ...TINY_TEMPLATE.spec, ...scene?.instances.find(({ instance }) => instance.spec.name === name)?.instance.spec, image },
  });
  const specOf = (form: InstanceForm, template?: typeof TINY_TEMPLATE) =>
    buildRequest(
      form,
      template,
      images.find(({ name }) => name === form.image),
    )?.spec;

  it('does not offer a data CD as the image', () => expect(images.map(({ name }) => name)).toEqual(['debian-12', 'tiny-linux', 'win11-24h2']));

  it('follows the Windows preset for a Windows 11 installer, and not after a switch to another image', () => {
    const form = initialForm(undefined, images, 'win11-24h2');
    const hardware = { firmware: 'secure_boot', tpm: true, os: 'windows', clock: 'local', cd_drives: [{ image: 'win11-24h2' }, { image: 'virtio-win' }] };
    expect(specOf(form)).toMatchObject({ vcpus: 2, memory_mib: 4096, disks: [{ size_mib: 65_536 }] });
    expect(specOf(form)?.hardware).toEqual(hardware);
    expect(specOf({ ...form, hasDriverCd: false, isUnattended: true })?.hardware).toEqual({
      ...hardware,
      clock: 'utc',
      cd_drives: [{ image: 'win11-24h2' }],
      windows_setup: { user: 'admin', locale: 'en-US' },
    });
    expect(specOf({ ...form, isUnattended: true, windowsUser: 'Administrator' })).toBeUndefined();
    expect(specOf(withImage(form, 'debian-12', images))).not.toHaveProperty('hardware');
  });

  it('keeps the NICs and hardware of a template that the form does not show', () => {
    for (const template of [templateOf('router', 'debian-12'), templateOf('desktop', 'win11-24h2')]) {
      const { networks, hardware } = template.spec;
      expect(specOf(initialForm(template, images), template)).toMatchObject({ networks, hardware });
    }
  });

  it('suggests no port forward without a NIC on the pool network', () => expect(initialForm(templateOf('router', 'debian-12'), images).ports).toBe(''));

  it('drops the settings of a template that do not fit another image or vCPU count', () => {
    const template = templateOf('desktop', 'win11-24h2');
    const form = { ...withImage(initialForm(template, images), 'debian-12', images), vcpus: '3' };
    expect(Object.keys(specOf(form, template)?.hardware ?? {})).toEqual(['devices', 'shared_folders']);
  });
});
