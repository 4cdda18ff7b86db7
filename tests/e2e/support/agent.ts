import { cpSync, mkdirSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';

import { IMAGES_ENV_VAR } from './image.ts';
import { eventually, binaryPath, TestProcess } from './process.ts';

/** A real host-runner process with its own state and runtime directories. */
export class Agent {
  private constructor(
    private readonly process: TestProcess,
    readonly socket: string,
  ) {}

  static async start(dir: string, offerMemoryMib: number, env: NodeJS.ProcessEnv = {}): Promise<Agent> {
    const imagesDir = process.env[IMAGES_ENV_VAR];
    if (imagesDir === undefined) throw new Error('the global setup did not build the test images');
    const [stateDir, runtimeDir] = [join(dir, 'state'), join(dir, 'run')];
    mkdirSync(stateDir, { recursive: true });
    cpSync(imagesDir, join(stateDir, 'images'), { recursive: true });
    const socket = join(runtimeDir, 'api.sock');
    const [child] = await TestProcess.start(
      'host-runner',
      binaryPath('host-runner'),
      ['serve', '--state-dir', stateDir, '--runtime-dir', runtimeDir, '--socket', socket, '--offer-memory-mib', String(offerMemoryMib)],
      // With KVM the agent would prefer microVMs, which have no screen.
      { ...process.env, HOST_RUNNER_TEST_HIDE_VMM: '1', ...env },
      async () => ((await get(socket, '/v1/host').catch(() => undefined)) === undefined ? undefined : true),
    );
    return new Agent(child, socket);
  }

  /** Sends a request with an administrator's rights, and returns the response's body. */
  send(method: string, path: string, body?: object): Promise<unknown> {
    return send(this.socket, method, path, body);
  }

  /** Deletes every instance, so that no guest outlives the test, then stops the agent. */
  async stop(): Promise<void> {
    for (const id of await this.instanceIds()) await send(this.socket, 'DELETE', `/v1/instances/${id}`);
    await eventually('all instances to be deleted', async () => ((await this.instanceIds()).length === 0 ? true : undefined));
    await this.process.stop();
  }

  private async instanceIds(): Promise<string[]> {
    const instances = (await get(this.socket, '/v1/instances')) as { id: string }[];
    return instances.map((instance) => instance.id);
  }
}

function get(socketPath: string, path: string): Promise<unknown> {
  return send(socketPath, 'GET', path);
}

function send(socketPath: string, method: string, path: string, payload?: object): Promise<unknown> {
  const headers = payload && { 'content-type': 'application/json' };
  return new Promise((resolve, reject) => {
    const req = request({ socketPath, method, path, headers, timeout: 10_000 }, (response) => {
      let body = '';
      response.on('data', (chunk: Buffer) => (body += chunk.toString()));
      response.on('end', () => resolve(body === '' ? null : JSON.parse(body)));
    });
    req.on('error', reject);
    req.on('timeout', () => req.destroy(new Error(`${method} ${path} timed out`)));
    req.end(payload && JSON.stringify(payload));
  });
}
