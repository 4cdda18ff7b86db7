import type {
  AddMachine,
  AddMachineOutcome,
  ApiError,
  HostKeyQuestion,
  Installing,
  InstallQuestion,
  InstallStep,
  LoginAnswers,
  LoginQuestions,
  MachineAddress,
  PoolMachine,
} from '../../api/generated/contract';

/** The address as typed. */
export interface AddressForm {
  readonly host: string;
  /** Undefined until somebody types one: then it follows the host. */
  readonly name: string | undefined;
  readonly user: string;
  readonly port: string;
  readonly key: string;
}

/** Where adding a machine stands. */
export type AddStage =
  | { readonly at: 'address'; readonly isGivenUp?: true }
  | { readonly at: 'connecting'; readonly after: AddStep }
  | { readonly at: 'identity'; readonly question: HostKeyQuestion }
  | { readonly at: 'password'; readonly login: string; readonly refused: boolean; readonly left: readonly string[] }
  | { readonly at: 'questions'; readonly questions: LoginQuestions }
  | { readonly at: 'passphrase'; readonly path: string; readonly refused: boolean }
  | { readonly at: 'install'; readonly question: InstallQuestion; readonly loginPassword: string | undefined }
  | { readonly at: 'installing'; readonly question: InstallQuestion }
  | { readonly at: 'changed'; readonly error: ApiError }
  | { readonly at: 'failed'; readonly error: ApiError; readonly during: AddStep }
  | { readonly at: 'added'; readonly machine: PoolMachine };

/** The steps that a person sees. */
export const ADD_STEPS = ['address', 'identity', 'login', 'look', 'install', 'agent'] as const;
export type AddStep = (typeof ADD_STEPS)[number];

/** The step that a stage belongs to. */
export function stepOf(stage: AddStage): AddStep {
  switch (stage.at) {
    case 'address':
      return 'address';
    case 'failed':
      return stage.during;
    case 'identity':
    case 'changed':
      return 'identity';
    case 'password':
    case 'questions':
    case 'passphrase':
      return 'login';
    case 'install':
      return 'look';
    case 'installing':
      return 'install';
    case 'connecting':
      return stage.after;
    case 'added':
      return 'agent';
  }
}

/** The stage that an answer leads to. `sudo` is offered the password that was `given` for that very login, until it refuses one. */
export function stageAfter(outcome: AddMachineOutcome, given: LoginAnswers | undefined): AddStage {
  switch (outcome.outcome) {
    case 'added':
      return { at: 'added', machine: outcome.machine };
    case 'confirm_host_key':
      return { at: 'identity', question: outcome.question };
    case 'password_needed':
      return { at: 'password', login: outcome.login, refused: outcome.refused, left: outcome.left };
    case 'questions_asked':
      return { at: 'questions', questions: outcome.questions };
    case 'install_needed': {
      const { question } = outcome;
      return { at: 'install', question, loginPassword: question.refused === null ? given?.secrets[question.login] : undefined };
    }
    case 'passphrase_needed':
      return { at: 'passphrase', path: outcome.path, refused: outcome.refused };
  }
}

/**
 * The stage that an error leads to. A changed key has a stage of its own, which no answer leads out of; what somebody has given up has not
 * failed.
 */
export function stageAfterError(error: ApiError): AddStage {
  if (error.code === 'cancelled') return { at: 'address', isGivenUp: true };
  return error.code === 'host_key_changed' ? { at: 'changed', error } : { at: 'failed', error, during: stepOfError(error) };
}

/** From where to where each step of an installation fills its bar, in hundredths: the packages take longest. */
const INSTALL_SPANS: Record<InstallStep, readonly [number, number]> = {
  sending: [0, 20],
  packages: [20, 80],
  agent: [80, 90],
  start: [90, 95],
  check: [95, 100],
};

/** How much of a whole installation is done, in hundredths. */
export function installedPercent({ step, percent }: Installing): number {
  const [from, to] = INSTALL_SPANS[step];
  return from + ((to - from) * (percent ?? 0)) / 100;
}

/** What a look at a machine finds to be in the way of an agent. */
const LOOKING: readonly string[] = ['system', 'arch', 'libc', 'disk', 'no_programs', 'no_answer'];

/** How far the way had come: who could not log in had found the machine, and its key was right. */
function stepOfError({ code, details }: ApiError): AddStep {
  switch (code) {
    case 'host_key_unknown':
      return 'identity';
    case 'authentication_failed':
    case 'passphrase_needed':
      return 'login';
    case 'agent_missing':
      return LOOKING.includes(String(details['why'])) ? 'look' : 'install';
    case 'version_mismatch':
    case 'protocol_violation':
    case 'machine_known':
      return 'agent';
    default:
      return 'address';
  }
}

/**
 * The form with what was written as one put into its fields: `ada@server:2222`, `ssh://ada@server:2222`, `ssh -p 2222 ada@server`. What
 * is only a host, an IPv6 address included, stays as it is.
 */
export function spread(form: AddressForm): AddressForm {
  const words = form.host.normalize('NFKC').trim().replace(/^ssh\s+/, '');
  const option = /(?:^|\s)-p\s*(\d+)(?=\s|$)/.exec(words);
  const target = words.replace(option?.[0] ?? '', ' ').trim().replace(/^ssh:\/\//i, '').replace(/\/$/, '');
  const match = /^(?:([^@\s:]+)@)?(\[[^\]\s]+\]|[^@\s:]+)(?::(\d{1,5}))?$/.exec(target);
  if (!match) return form;
  const [, user, host = '', port = option?.[1]] = match;
  return { ...form, host: host.replace(/^\[|\]$/g, ''), user: user ?? form.user, port: port ?? form.port };
}

/** What may stand beside others on one line: a name or an address, and no command. */
const PLAIN = /^[^\s,;]+$/;

/** The machines of a list, a line each or between commas; remarks after a `#` and numbers of a list are none. */
export function hostsIn(text: string): readonly string[] {
  const lines = text.split(/[\r\n]+/).map((line) => line.replace(/#.*$/, '').replace(/^\s*(?:[-*•]|\d+[.)])\s+/, ''));
  const each = lines.flatMap((line) => {
    const parts = line.split(/[,;、，；]/).map((part) => part.trim()).filter((part) => part !== '');
    return parts.every((part) => PLAIN.test(part)) ? parts : [line.replace(/[,;]+\s*$/, '').trim()];
  });
  return [...new Set(each.filter((line) => line !== ''))];
}

/** Whether the port can be used; empty leaves it to SSH. */
export function isPort(text: string): boolean {
  return text === '' || (/^\d{1,5}$/.test(text) && Number(text) >= 1 && Number(text) <= 65_535);
}

/** What to call the machine: what was typed, else the host as it was typed. An address is no name; the machine's own is better. */
export function nameIn({ name, host }: Pick<AddressForm, 'name' | 'host'>): string {
  if (name !== undefined) return name;
  const typed = host.trim();
  return /^[\d.]+$|[:,;，；、\s]/.test(typed) ? '' : typed;
}

/** Before anything has been asked. */
export const NO_ANSWERS: LoginAnswers = { accepted_fingerprints: [], secrets: {} };

/** The answers so far and one more secret, for the login or key file that asked. */
export function withSecret(answers: LoginAnswers, asks: string, secret: string): LoginAnswers {
  return { ...answers, secrets: { ...answers.secrets, [asks]: secret } };
}

/** The form as it was filled in for an address. */
export function formOf({ host, user, port, identity_file }: Extract<MachineAddress, { kind: 'ssh' }>): AddressForm {
  return { host, name: undefined, user: user ?? '', port: port === null ? '' : String(port), key: identity_file ?? '' };
}

/** The request's beginning; undefined while the form lacks something. */
export function addressRequest(typed: AddressForm): AddMachine | undefined {
  const form = spread(typed);
  const host = form.host.trim();
  if (host === '' || !isPort(form.port)) return undefined;
  return {
    address: {
      kind: 'ssh',
      host,
      user: form.user.trim() === '' ? null : form.user.trim(),
      port: form.port === '' ? null : Number(form.port),
      identity_file: form.key.trim() === '' ? null : form.key.trim(),
    },
    name: nameIn(form).trim() === '' ? null : nameIn(form).trim(),
    answers: NO_ANSWERS,
  };
}
