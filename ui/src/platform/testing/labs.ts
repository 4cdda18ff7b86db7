// The lab commands of the scripted platform, and a lab for the portal's tests.

import type {
  ClassLab,
  Command,
  Lab,
  LabAssignment,
  LabCapacity,
  LabCheckOutcome,
  LabResult,
  LabStudent,
  StudentLab,
  User,
} from '../../api/generated/contract';
import { buildInstance } from './scenes';

const LAB_COMMANDS = [
  'list_labs',
  'get_lab_file',
  'save_lab',
  'delete_lab',
  'capture_lab',
  'get_lab_capacity',
  'assign_lab',
  'withdraw_lab',
  'list_class_labs',
  'act_on_student_lab',
] as const;

type LabCommand = Extract<Command, { name: (typeof LAB_COMMANDS)[number] }>;

export function isLabCommand(command: Command): command is LabCommand {
  return LAB_COMMANDS.some((name) => name === command.name);
}

const text = (english: string, chinese: string) => ({ text: english, translations: { 'zh-CN': chinese } });
const plain = (words: string) => ({ text: words, translations: {} });
const node = (name: string, ...interfaces: [string, string][]) => ({
  name,
  image: 'tiny-linux',
  vcpus: 1,
  memory_mib: 128,
  disk_mib: 64,
  interfaces: interfaces.map(([network, address]) => ({ network, address, is_connected: true })),
});

export const SAMPLE_LAB: Lab = {
  name: 'load-balancer',
  title: text('A front end with two web servers', '一个前端和两台 Web 服务器'),
  instructions: text('Make the site use both servers.\n\n1. Run `cat /data/servers`.', '请让网站同时使用两台服务器。\n\n1. 运行 `cat /data/servers`。'),
  lesson: 'scaling-out',
  is_built_in: true,
  nodes: [
    node('client', ['outside', '10.0.1.10/24']),
    node('front', ['outside', '10.0.1.1/24'], ['inside', '10.0.2.1/24']),
    node('web-1', ['inside', '10.0.2.11/24']),
    node('web-2', ['inside', '10.0.2.12/24']),
  ],
  checks: [
    { name: 'both', title: text('Both web servers get requests', '两台 Web 服务器都收到请求'), hint: plain('') },
    { name: 'without-web-1', title: text('The site answers while web-1 is off', 'web-1 关闭时网站仍能应答'), hint: plain('Read `/data/failover`.') },
  ],
};

/** Returns a result of the sample lab, with one outcome for each of its checks. */
export function buildLabResult(...outcomes: LabCheckOutcome[]): LabResult {
  const now = new Date().toISOString();
  return {
    lab: SAMPLE_LAB.name,
    checked_at: now,
    completed_at: outcomes.every((outcome) => outcome === 'passed') ? now : null,
    checks: SAMPLE_LAB.checks.map(({ name }, index) => ({ name, node: 'client', outcome: outcomes[index] ?? 'failed', output: '' })),
  };
}

/** Returns a running copy of the sample lab. Its instances have the IDs of `buildInstance`'s numbers 1 to 4. */
export function buildStudentLab(): StudentLab {
  return {
    lab: SAMPLE_LAB,
    extra_instances: 1,
    extra_networks: 1,
    instances: SAMPLE_LAB.nodes.map(({ name, interfaces }, index) => ({
      node: name,
      id: buildInstance({ number: index + 1, host: 1, name, mib: 128 }).id,
      state: 'running',
      is_added: false,
      needs_restart: false,
      interfaces,
    })),
    added_networks: [],
    activity: null,
    problem: null,
    result: null,
  };
}

/** Keeps labs in memory. Copies exist as soon as a class has a lab, and a saved file is only its lab's name. */
export class ScriptedLabs {
  /** How many copies the hosts have room for. */
  room = Infinity;
  /** What differs from a complete copy without results, by user name. */
  readonly students = new Map<string, Partial<LabStudent>>();
  private library: readonly Lab[] = [SAMPLE_LAB];
  private readonly assignments = new Map<string, LabAssignment>();

  constructor(private readonly users: () => readonly User[]) {}

  handle(command: LabCommand): unknown {
    switch (command.name) {
      case 'list_labs':
        return this.library;
      case 'get_lab_file':
        return { text: command.args.name };
      case 'save_lab':
        return this.save(command.args.request.text);
      case 'capture_lab':
        return this.save(command.args.name);
      case 'delete_lab':
        this.library = this.library.filter(({ name }) => name !== command.args.name);
        return null;
      case 'get_lab_capacity':
        return this.capacity(command.args.request.class);
      case 'assign_lab': {
        const { class: className, ...extras } = command.args.request;
        this.assignments.set(className, { lab: command.args.name, ...extras });
        return null;
      }
      case 'withdraw_lab':
        this.assignments.delete(command.args.request.class);
        return null;
      case 'list_class_labs':
        return [...new Set(this.users().flatMap(({ spec }) => spec.class ?? []))].map((name) => this.describeClass(name));
      case 'act_on_student_lab':
        return null;
    }
  }

  private save(name: string): Lab {
    const lab = { ...SAMPLE_LAB, name, title: plain(name), is_built_in: false };
    this.library = [...this.library.filter((other) => other.name !== name), lab];
    return lab;
  }

  private capacity(className: string): LabCapacity {
    const needed = this.describeClass(className).students.length;
    const refusal = { code: 'insufficient_memory', message: 'not enough memory', details: { needed_mib: 128, free_mib: 64 } } as const;

    return {
      copies_needed: needed,
      copies_that_fit: Math.min(needed, this.room),
      hosts: 2,
      has_room_for_extras: needed < this.room,
      refusal: needed > this.room ? refusal : null,
      unfit_hosts: [],
      replaced_instances: 0,
      skipped_students: [],
    };
  }

  private describeClass(className: string): ClassLab {
    const assignment = this.assignments.get(className) ?? null;
    const describe = ({ id, spec }: User): LabStudent => ({
      user: id,
      user_name: spec.name,
      display_name: spec.display_name,
      lab: assignment?.lab ?? null,
      state: assignment ? 'complete' : 'missing',
      hosts: assignment ? ['atlas'] : [],
      activity: null,
      problem: null,
      results: [],
      ...this.students.get(spec.name),
    });

    const members = this.users().filter(({ spec }) => spec.class === className);
    return { class: className, assignment, is_updating: false, students: members.map(describe) };
  }
}
