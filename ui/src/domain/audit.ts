import type { AuditAction, AuditEntry } from '../api/generated/contract';
import type { Message } from './message';

/** What has a sentence with a name and one without: a machine notes none of a service or token that it does not know. */
const NAMED = ['service_set', 'service_scale', 'service_end', 'stack_set', 'stack_end', 'token_revoke'] as const satisfies readonly AuditAction[];

/** What somebody did, in words. `unnamed` stands for an instance whose name the machine has not noted. */
export function auditText({ action, subject }: Pick<AuditEntry, 'action' | 'subject'>, unnamed: string): Message {
  const named = NAMED.find((one) => one === action);
  if (named && subject !== null) return { key: `audit.${named}.named`, values: { subject } };
  return { key: `audit.${action}`, values: { subject: subject ?? unnamed } };
}
