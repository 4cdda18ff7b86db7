import type { Message } from '../../domain/message';

/** What a new server installs by itself at its first start. */
export type Install = 'nothing' | 'docker' | 'own';

/** The form's choice of that. */
export interface InstallChoice {
  readonly install: Install;
  /** What somebody wrote for cloud-init; kept while something else is chosen. */
  readonly userData: string;
}

/** The most that a machine takes, in bytes. */
const BYTES_MAX = 64 * 1024;

/**
 * How everything begins that cloud-init knows, and more: the machine has the last word. What people forget is the first line, so that theirs
 * begins with a comment or with `packages:`.
 */
const BEGINNING = /^\s*(#\S|Content-Type:|MIME-Version:)/i;

/**
 * The images whose distribution has Docker among its own packages, with their names for it and for Compose. AlmaLinux and Rocky Linux have
 * none, and the Compose of Debian 12 is the one that was given up.
 */
const DOCKER: ReadonlyMap<string, readonly string[]> = new Map([
  ['debian-12', ['docker.io']],
  ['debian-13', ['docker.io', 'docker-cli', 'docker-compose']],
  ['ubuntu-24-04', ['docker.io', 'docker-compose-v2']],
  ['ubuntu-26-04', ['docker.io', 'docker-compose-v2']],
  ['fedora', ['moby-engine', 'docker-compose']],
  ['alpine', ['docker', 'docker-cli-compose']],
]);

/** Alpine Linux has OpenRC, the others systemd. */
const START = ['systemctl enable --now docker'];
const START_ON_ALPINE = ['rc-update add docker default', 'rc-service docker start'];

/**
 * Lets people use Docker without becoming root. It names nobody: a card is for whoever starts it, whose name only the desktop fills in. It
 * takes everybody who is no system user, and not the one with the id 1000: in Alpine's image that is a user of its own.
 */
const LET_PEOPLE_USE_IT = `\
  - |
    while IFS=: read -r user _ id _; do
      if [ "$id" -ge 1000 ] && [ "$id" -lt 60000 ]; then usermod -aG docker "$user"; fi
    done < /etc/passwd
`;

/** What installs Docker in an image; undefined where its distribution has none. */
export function dockerOn(image: string): string | undefined {
  const packages = DOCKER.get(image);
  if (!packages) return undefined;
  const list = (items: readonly string[]) => items.map((item) => `  - ${item}\n`).join('');
  const start = list(image === 'alpine' ? START_ON_ALPINE : START);
  return `#cloud-config\npackage_update: true\npackages:\n${list(packages)}runcmd:\n${start}${LET_PEOPLE_USE_IT}`;
}

/** What can be chosen for an image. */
export function installsOn(image: string): readonly Install[] {
  return dockerOn(image) === undefined ? ['nothing', 'own'] : ['nothing', 'docker', 'own'];
}

/** The choice that a template's user-data stands for. */
export function choiceOf(userData: string | undefined, image: string): InstallChoice {
  if (userData === undefined) return { install: 'nothing', userData: '' };
  return userData === dockerOn(image) ? { install: 'docker', userData: '' } : { install: 'own', userData };
}

/** What cloud-init is told; undefined for nothing. */
export function userDataOf({ install, userData }: InstallChoice, image: string): string | undefined {
  if (install === 'docker') return dockerOn(image);
  return install === 'own' && userData.trim() !== '' ? userData : undefined;
}

/** What is wrong with what somebody wrote, as far as that shows without reading YAML; the machine looks at the rest. */
export function userDataProblem({ install, userData }: InstallChoice): Message | undefined {
  if (install !== 'own' || userData.trim() === '') return undefined;
  if (!BEGINNING.test(userData)) return { key: 'start.user_data.bad' };
  return new TextEncoder().encode(userData).length > BYTES_MAX ? { key: 'start.user_data.long' } : undefined;
}
