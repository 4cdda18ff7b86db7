// The desktop app's part in adding a PC that has booted from the USB stick.

import type { Task } from '../api/generated/contract';
import { STICK_LOGIN } from '../domain/waitingHosts';
import type { Session } from '.';
import { showCommandError } from './instances';

/**
 * Connects the app to the new host once `task` has brought it into the pool, also after its dialog is closed. The web console lists
 * every member by itself. If the window is closed before, **Add host** offers the member.
 */
export function connectOnceJoined(session: Session, task: Task, sshFingerprint: string): void {
  if (session.platform.account) return;

  const connect = async () => {
    const suggestions = await session.platform.call('host_suggest', {});
    const member = suggestions.find(({ source, name }) => source === 'pool' && name === task.target.name);
    if (!member) return;

    // The words have authenticated the fingerprint.
    const address = { kind: 'ssh', host: member.host.replace(`${STICK_LOGIN}@`, ''), user: STICK_LOGIN, port: null, identity_file: null } as const;
    const outcome = await session.platform.call('host_add', {
      request: { address, name: member.name, answers: { accepted_fingerprints: [sshFingerprint], secrets: {} } },
    });
    if (outcome.outcome !== 'added') session.view.getState().openDialog({ kind: 'add_host', again: address });
  };

  const unsubscribe = session.tasks.store.subscribe(({ tasks }) => {
    const state = tasks.get(task.id)?.task.state ?? 'running';
    if (state === 'running') return;

    unsubscribe();
    if (state === 'succeeded') connect().catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  });
}
