import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, connect } from 'node:net';
import { userInfo } from 'node:os';
import { join } from 'node:path';

import { binaryPath, TestProcess } from './process.ts';

/** A real OpenSSH server on loopback. Its forced command connects the client to an agent's socket. */
export class SshServer {
  readonly user = userInfo().username;

  private constructor(
    private process: TestProcess,
    private readonly dir: string,
    private readonly socket: string,
    readonly port: number,
    /** Path of the private key that is authorized to log in. */
    readonly identityFile: string,
    /** Host key fingerprint, as `ssh-keygen -lf` prints it. */
    public fingerprint: string,
  ) {}

  static async start(dir: string, agentSocket: string): Promise<SshServer> {
    mkdirSync(dir, { recursive: true, mode: 0o700 });
    const identityFile = join(dir, 'id_ed25519');
    generateKey(identityFile);
    const port = await findFreePort();
    const [sshd, fingerprint] = await launch(dir, agentSocket, port, 'host_key_1');
    return new SshServer(sshd, dir, agentSocket, port, identityFile, fingerprint);
  }

  async stop(): Promise<void> {
    await this.process.killTree();
  }

  /** Restarts on the same port with a different host key, as an impostor would appear to the client. */
  async restartWithNewHostKey(): Promise<void> {
    await this.process.killTree();
    [this.process, this.fingerprint] = await launch(this.dir, this.socket, this.port, 'host_key_2');
  }
}

async function launch(dir: string, socket: string, port: number, hostKeyName: string): Promise<[TestProcess, string]> {
  const hostKey = join(dir, hostKeyName);
  generateKey(hostKey);
  const config = join(dir, 'sshd_config');
  writeFileSync(
    config,
    [
      `Port ${String(port)}`,
      'ListenAddress 127.0.0.1',
      `HostKey ${hostKey}`,
      `AuthorizedKeysFile ${join(dir, 'id_ed25519.pub')}`,
      `PidFile ${join(dir, 'sshd.pid')}`,
      'StrictModes no',
      'UsePAM no',
      'PasswordAuthentication no',
      'KbdInteractiveAuthentication no',
      'PermitRootLogin yes',
      'AllowStreamLocalForwarding no',
      // Keeps the developer's shell startup files from running.
      `SetEnv HOME=${dir}`,
      `ForceCommand ${binaryPath('host-runner')} --socket ${socket} connect`,
      '',
    ].join('\n'),
  );
  // When run as root, Debian's sshd requires its empty privilege separation directory.
  if (process.getuid?.() === 0) mkdirSync('/run/sshd', { recursive: true });
  const [sshd] = await TestProcess.start('sshd', '/usr/sbin/sshd', ['-D', '-e', '-f', config], process.env, () => probePort(port));
  const output = execFileSync('ssh-keygen', ['-lf', `${hostKey}.pub`]).toString();
  const fingerprint = output.split(' ')[1];
  if (fingerprint === undefined) throw new Error(`ssh-keygen printed no fingerprint: ${output}`);
  return [sshd, fingerprint];
}

function generateKey(path: string): void {
  // Capture stderr so that it appears in the thrown error.
  execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', path], { stdio: ['ignore', 'ignore', 'pipe'] });
  readFileSync(`${path}.pub`);
}

/** Returns a TCP port that is free on loopback at this moment. */
export function findFreePort(): Promise<number> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    server.once('error', reject);
    server.listen(0, '127.0.0.1', () => {
      const address = server.address();
      const port = typeof address === 'object' && address !== null ? address.port : 0;
      server.close(() => resolve(port));
    });
  });
}

function probePort(port: number): Promise<true | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ port, host: '127.0.0.1' });
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', () => resolve(undefined));
  });
}
