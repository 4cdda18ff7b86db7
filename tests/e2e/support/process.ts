// Child processes for the end-to-end tests, and a polling helper.

import { spawn, type ChildProcess } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const REPO_ROOT = fileURLToPath(new URL('../../..', import.meta.url));

/** Returns the path of a workspace binary in cargo's debug build. Throws if it has not been built. */
export function binaryPath(name: string): string {
  const target = process.env['CARGO_TARGET_DIR'] ?? join(REPO_ROOT, 'target');
  const path = join(target, 'debug', name);
  if (!existsSync(path)) {
    throw new Error(`${path} is not built: cargo build -p host-runner -p millpond --bins`);
  }
  return path;
}

/** How much of a process's most recent output is retained for error messages. */
const LOG_CHARS_MAX = 16_384;

/** A child process that a test starts and stops. */
export class TestProcess {
  private log = '';
  private readonly child: ChildProcess;

  private constructor(
    readonly name: string,
    program: string,
    args: readonly string[],
    env: NodeJS.ProcessEnv,
  ) {
    this.child = spawn(program, args, { env, stdio: ['ignore', 'pipe', 'pipe'] });
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream?.on('data', (chunk: Buffer) => {
        this.log = (this.log + chunk.toString()).slice(-LOG_CHARS_MAX);
      });
    }
  }

  /** Starts a program and polls `ready` until it returns a value. */
  static async start<Ready>(
    name: string,
    program: string,
    args: readonly string[],
    env: NodeJS.ProcessEnv,
    ready: (log: string) => Ready | undefined | Promise<Ready | undefined>,
  ): Promise<[TestProcess, Ready]> {
    const started = new TestProcess(name, program, args, env);
    const readyValue = await eventually(`${name} to be ready`, async () => {
      if (started.child.exitCode !== null) throw new Error(`${name} exited:\n${started.log}`);
      return ready(started.log);
    });
    return [started, readyValue];
  }

  /** Stops the process and kills all its descendants, to simulate a host losing power. */
  async killTree(): Promise<void> {
    const pids = this.child.pid === undefined ? [] : descendants(this.child.pid);
    await this.stop();
    for (const pid of pids) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // The process has already exited with its parent.
      }
    }
  }

  /** Sends SIGTERM, then SIGKILL if the process has not exited after ten seconds. */
  async stop(): Promise<void> {
    if (this.child.exitCode !== null || this.child.signalCode !== null) return;
    const exited = new Promise<void>((resolve) => this.child.once('exit', () => resolve()));
    this.child.kill('SIGTERM');
    const killTimer = setTimeout(() => this.child.kill('SIGKILL'), 10_000);
    await exited;
    clearTimeout(killTimer);
  }
}

/** Returns the PIDs of all descendants of a process, read from /proc. */
function descendants(pid: number): number[] {
  const processes = readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .flatMap((name) => {
      try {
        // The command name in parentheses may contain any character; the parent PID is the second field after it.
        const stat = readFileSync(`/proc/${name}/stat`, 'utf8');
        return [{ pid: Number(name), parent: Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[1]) }];
      } catch {
        return [];
      }
    });
  const collect = (parentPid: number): number[] =>
    processes.filter((entry) => entry.parent === parentPid).flatMap((entry) => [entry.pid, ...collect(entry.pid)]);
  return collect(pid);
}

/** Polls until `poll` returns a value. On timeout, throws an error that includes `description`. */
export async function eventually<Value>(description: string, poll: () => Promise<Value | undefined> | Value | undefined, timeoutMs = 30_000): Promise<Value> {
  const deadline = Date.now() + timeoutMs;
  for (;;) {
    const value = await poll();
    if (value !== undefined) return value;
    if (Date.now() > deadline) throw new Error(`waited ${String(timeoutMs)} ms for ${description}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}
