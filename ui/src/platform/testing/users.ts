// The user and class commands of the scripted platform.

import type {
  BatchStepStatus,
  ClassPreview,
  ClassSettings,
  Command,
  Enrollment,
  PlacedInstance,
  PoolSnapshot,
  QrSymbol,
  SavedUser,
  Student,
  User,
  UserSpec,
} from '../../api/generated/contract';
import { previewBatch } from './batch';
import { buildInstance, fixtureId } from './scenes';

const USER_COMMANDS = ['users_list', 'users_save', 'user_secret_issue', 'users_remove', 'roster_decode', 'class_preview', 'class_enroll', 'qr_encode'] as const;

type UserCommand = Extract<Command, { name: (typeof USER_COMMANDS)[number] }>;

export function isUserCommand(command: Command): command is UserCommand {
  return USER_COMMANDS.some((name) => name === command.name);
}

interface ScriptedPool {
  readonly pool: () => PoolSnapshot;
  readonly update: (update: { instances?: PlacedInstance[]; removed?: string[] }) => void;
}

/** Keeps users in memory. A roster has one name per line, below an optional header `Name`. */
export class ScriptedUsers {
  /** Display names of the students whose instance cannot be created. */
  readonly failingStudents = new Set<string>();
  private users: readonly User[] = [];
  private serial = 0;

  constructor(private readonly host: ScriptedPool) {}

  list(): readonly User[] {
    return this.users;
  }

  handle(command: UserCommand): unknown {
    switch (command.name) {
      case 'users_list':
        return { users: this.users, server_url: 'https://192.168.1.10:4170' };
      case 'users_save':
        return command.args.request.users.map((spec) => this.save(spec));
      case 'user_secret_issue':
        return { user: this.users.find(({ id }) => id === command.args.id), secret: this.newSecret() };
      case 'users_remove': {
        const removed = this.users.filter(({ id }) => command.args.users.includes(id));
        if (command.args.delete_instances) this.host.update({ removed: removed.flatMap((user) => this.instancesOf(user)) });
        this.users = this.users.filter((user) => !removed.includes(user));
        return command.args.users.map((): BatchStepStatus => ({ state: 'succeeded', error: null }));
      }
      case 'roster_decode': {
        const text = atob(command.args.base64);
        return text.startsWith('PK') ? { outcome: 'not_text' } : { outcome: 'text', text, guessed_encoding: null };
      }
      case 'class_preview':
        return this.preview(command.args.class, command.args.roster);
      case 'class_enroll':
        return command.args.students.map((student) => this.enroll(command.args.class, student));
      case 'qr_encode':
        return command.args.texts.map(checkerboard);
    }
  }

  private save(spec: UserSpec): SavedUser {
    const existing = this.users.find((user) => user.spec.name === spec.name);
    const now = new Date().toISOString();
    const user = { id: fixtureId(800_000 + (this.serial += 1)), group: `${spec.name}-0a1b2c3d`, created_at: now, ...existing, spec, changed_at: now };
    this.users = [...this.users.filter((other) => other !== existing), user];
    return existing ? { user } : { user, secret: this.newSecret() };
  }

  private newSecret(): string {
    return `7KQM-2XWD-9HNE-C4TB-${String(2000 + (this.serial += 1))}-5GJP`;
  }

  private instancesOf({ group }: User): string[] {
    return this.host.pool().instances.flatMap(({ instance }) => (instance.spec.placement?.group === group ? [instance.id] : []));
  }

  private findMember(className: string, name: string): User | undefined {
    return this.users.find(({ spec }) => spec.class === className && spec.display_name === name);
  }

  private preview(settings: ClassSettings, roster: string): ClassPreview {
    const lines = roster
      .split('\n')
      .map((line) => line.trim())
      .filter((line) => line !== '' && line !== 'Name');
    const names = lines.filter((line) => /\p{Letter}/u.test(line));
    if (names.length === 0) return { outcome: 'unreadable', problem: { kind: 'no_names' } };
    const ids = names.map(() => fixtureId(810_000 + (this.serial += 1)));
    const placement = previewBatch({ ids, names: [], notes: [], apart: false, request: { name_prefix: 'student', spec: settings.template } }, this.host.pool());
    const students = names.map((name, index): Student => {
      const member = this.findMember(settings.name, name);
      const userName = member?.spec.name ?? (name.toLowerCase().replace(/[^a-z0-9]/g, '') || `student${String(index + 1)}`);
      const instance = { id: ids[index] ?? '', name: `${userName}-lab`, host: placement.outcome === 'places' ? (placement.machines[index] ?? null) : null };
      return {
        user_name: userName,
        display_name: name,
        is_namesake: false,
        is_member: member !== undefined,
        instance: member && this.instancesOf(member).length > 0 ? null : instance,
      };
    });
    return {
      outcome: 'read',
      students,
      skipped: lines.filter((line) => !names.includes(line)),
      withheld: settings.template.ports.length > 0 ? ['port_forwards'] : [],
      refusal: placement.outcome === 'refused' ? placement.failure : null,
    };
  }

  private enroll({ name: className, template, ends_at: end }: ClassSettings, { user_name: name, display_name, instance: planned }: Student): Enrollment {
    const member = this.findMember(className, display_name);
    const quota = { instances: 1, vcpus: template.vcpus, memory_mib: template.memory_mib };
    const saved = member ? { user: member } : this.save({ name, display_name, role: 'owner', quota, class: className, ...(end !== null && { ends_at: end }) });
    if (this.failingStudents.has(display_name))
      return { saved, error: { code: 'insufficient_memory', message: 'not enough memory', details: { needed_mib: template.memory_mib, free_mib: 64 } } };
    if (planned?.host) {
      const built = buildInstance({ number: 0, host: 0, name: planned.name, mib: template.memory_mib });
      const placement = { affinities: [], priority: 0, mobility: 'live' as const, hint: null, pin: null, group: saved.user.group };
      this.host.update({
        instances: [{ machine: planned.host, instance: { ...built, id: planned.id, spec: { ...built.spec, note: display_name, placement } } }],
      });
    }
    return { saved, error: null };
  }
}

/** A pattern of a typical QR code's size that encodes nothing. */
function checkerboard(): QrSymbol {
  const size = 33;
  const modules = Array.from({ length: size * size }, (_, index) =>
    index % 2 === 0 ? `M${String(index % size)} ${String(Math.floor(index / size))}h1v1h-1z` : '',
  );
  return { size, path: modules.join('') };
}
