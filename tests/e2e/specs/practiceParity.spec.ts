// The page's WebAssembly module and `host-runner simulate` must compute the same result, to the last bit.

import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';

import { expect, test } from '@playwright/test';

import { binaryPath } from '../support/process.ts';

const MODULE = new URL('../../../target/practice/practice.wasm', import.meta.url);
const HOUR_S = 3600;

interface Setup {
  readonly start_s: number;
  readonly hosts: readonly { readonly name: string }[];
}

interface Observation {
  readonly snapshot: unknown;
  readonly events: readonly { readonly kind: { readonly event: string } }[];
}

async function startEngine(): Promise<<Result>(name: string, args?: object) => Result> {
  const { instance } = await WebAssembly.instantiate(readFileSync(MODULE));
  const exports = instance.exports as {
    memory: WebAssembly.Memory;
    reserve_request: (length: number) => number;
    handle_request: () => number;
    response_address: () => number;
  };
  return <Result>(name: string, args = {}) => {
    const request = Buffer.from(JSON.stringify({ name, args }));
    const address = exports.reserve_request(request.length);
    request.copy(Buffer.from(exports.memory.buffer, address));
    const length = exports.handle_request();
    const response = JSON.parse(Buffer.from(exports.memory.buffer, exports.response_address(), length).toString()) as { ok: Result; error?: unknown };
    expect(response.error, name).toBeUndefined();
    return response.ok;
  };
}

for (const seed of [1, 2]) {
  test(`a day with faults and automation replays identically in host-runner, seed ${seed}`, async () => {
    const request = await startEngine();
    const setup = request<Setup>('demo_setup');
    const [first, second] = setup.hosts.map(({ name }) => name);
    request('start', { setup: { ...setup, seed } });
    const script = [
      [1, { kind: 'power_off_host', host: first }],
      [2, { kind: 'power_on_host', host: first }],
      [3, { kind: 'partition', hosts: [second] }],
      [4, { kind: 'partition', hosts: [] }],
      [5, { kind: 'set_automation', automation: { high_availability: true, rebalancing: true, power_saving: true } }],
    ] as const;
    for (const [hour, action] of script) {
      request('advance_to', { at_s: setup.start_s + hour * HOUR_S });
      request('apply', { actions: [action] });
    }
    request('advance_to', { at_s: setup.start_s + 24 * HOUR_S });

    const { snapshot, events } = request<Observation>('observe', { events_seen: 0, samples_seen: null });
    expect(events.map(({ kind }) => kind.event)).toEqual(
      expect.arrayContaining(['failed_over', 'quorum_lost', 'migrated', 'service_scaled', 'host_suspended']),
    );
    const recording = test.info().outputPath('recording.json');
    writeFileSync(recording, JSON.stringify(request('recording')));
    const replayed = execFileSync(binaryPath('host-runner'), ['simulate', recording, '--json'], { encoding: 'utf8' });
    expect(JSON.parse(replayed)).toEqual(snapshot);
  });
}
