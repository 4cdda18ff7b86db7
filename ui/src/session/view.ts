import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { ApiError, InstanceAction, InstanceRequest, MachineAddress, MachineOutcome, PowerAction, StackTemplate, Template } from '../api/generated/contract';
import type { SettingsStore } from './settings';

/** What of a machine can be shown beside its overview. */
export type MachineTab = 'shell' | 'log';

/** What the side panel is about. */
export type Selection =
  | { readonly kind: 'pool' }
  /** A machine: what there is to know of it, or a shell on it, or its agent's log. */
  | { readonly kind: 'machine'; readonly id: string; readonly tab?: MachineTab }
  /** The plan of the session's plan store. */
  | { readonly kind: 'plan' }
  /** The moves that are tried. */
  | { readonly kind: 'trial' }
  | { readonly kind: 'instance'; readonly id: string; readonly tab: 'overview' | 'console' | 'screen' };

/** A dialog over the window. */
export type OpenDialog =
  /** A machine joins; `again` is one of the pool that has lost its host-runner, and `upgrade` one that gets a newer one. */
  | { readonly kind: 'add_machine'; readonly again?: MachineAddress; readonly upgrade?: string }
  /** Who has asked a machine for what. */
  | { readonly kind: 'audit'; readonly machine: string }
  /** Host-runner is to be taken off a machine. */
  | { readonly kind: 'leave'; readonly machine: string }
  /** The pool is to forget a machine. */
  | { readonly kind: 'remove_machine'; readonly machine: string }
  /** A machine is to be switched off, to sleep, or to restart. */
  | { readonly kind: 'power'; readonly machine: string; readonly action: PowerAction }
  /** Machines are to be linked with each other; `from` is a dialog that needs that, and comes back afterwards. */
  | { readonly kind: 'link_machines'; readonly from?: OpenDialog | undefined }
  | { readonly kind: 'begin_failover' }
  | { readonly kind: 'end_failover' }
  | { readonly kind: 'make_service'; readonly id: string }
  /** The same of a template. */
  | { readonly kind: 'make_service_of'; readonly template: Template; readonly machine: string }
  /** A machine is to be a door to the Internet. */
  | { readonly kind: 'be_door'; readonly machine: string }
  /** An instance or a service is to be reached through one. */
  | { readonly kind: 'open_to_internet'; readonly id: string }
  /** A service is to have more members at certain hours. */
  | { readonly kind: 'busy_hours'; readonly id: string }
  /** It is to be said what a service's members cost on rented machines. */
  | { readonly kind: 'rented_machines'; readonly id: string }
  /** It is to be said how many members a service has. */
  | { readonly kind: 'scale_service'; readonly id: string }
  /** A service is to speak TLS. */
  | { readonly kind: 'certificate'; readonly id: string }
  /** All services are to be found at one address. */
  | { readonly kind: 'pool_address' }
  /** A service is to end, with its members. */
  | { readonly kind: 'end_service'; readonly id: string }
  /** A service's members are to be something else. */
  | { readonly kind: 'roll_out'; readonly id: string }
  /** A service whose members keep data is to have one less. */
  | { readonly kind: 'fewer_members'; readonly id: string }
  /** A stack is to start. */
  | { readonly kind: 'start_stack'; readonly template: StackTemplate }
  /** The passwords, or the end, of the stack in which this service has a role. */
  | { readonly kind: 'stack_passwords' | 'end_stack'; readonly id: string }
  /** Who hears of problems while no window is open. */
  | { readonly kind: 'notifications' }
  /** Keys to the pool's interface for programs. */
  | { readonly kind: 'tokens' }
  /** Which version this is, and whether there is a newer one. */
  | { readonly kind: 'about' }
  | { readonly kind: 'palette' }
  /** The question before something is done to instances. */
  | { readonly kind: 'act_on'; readonly action: InstanceAction; readonly ids: readonly string[] }
  /** What was deleted and can be brought back. */
  | { readonly kind: 'deleted' }
  /** The pool's images; with a source, somebody wants to add one. */
  | { readonly kind: 'images'; readonly source: string }
  /** An instance's first disk is to become an image: as it is now, or as it was at a snapshot. */
  | { readonly kind: 'save_image'; readonly id: string; readonly snapshot: string | undefined }
  /** An instance is to go back to a snapshot, or another instance is to begin with it. */
  | { readonly kind: 'go_back' | 'clone'; readonly id: string; readonly snapshot: string }
  /** An instance is to go to another machine, such as the one that it was dropped on. */
  | { readonly kind: 'move'; readonly id: string; readonly to: string | undefined }
  /** A second copy of an instance is to be kept on another machine. */
  | { readonly kind: 'keep_copy'; readonly id: string }
  /** Second copies of several instances are to be kept. */
  | { readonly kind: 'keep_copies'; readonly ids: readonly string[] }
  /** What ran on a lost machine is to start again from its copies. */
  | { readonly kind: 'start_again'; readonly machine: string }
  /** A file is to go to an instance. */
  | { readonly kind: 'send_file'; readonly id: string }
  /** The backups of a machine's servers. */
  | { readonly kind: 'backups'; readonly machine: string; readonly lost?: string }
  /** A new recovery key of the pool's backups, and why a machine may not have taken it. */
  | { readonly kind: 'recovery_key'; readonly machine: string; readonly key: string; readonly problem: ApiError | undefined; readonly others?: readonly MachineOutcome[] }
  /** A machine is to keep disks in another folder, too. */
  | { readonly kind: 'add_storage'; readonly machine: string }
  /** What can still be changed of an instance. */
  /** `share`: only who reaches its ports is asked. */
  | { readonly kind: 'change_instance'; readonly id: string; readonly share?: true }
  | { readonly kind: 'what_if' }
  /** A template is to come from a file. */
  | { readonly kind: 'template_file' }
  | { readonly kind: 'new_instance'; readonly template: Template | undefined; readonly image?: string };

/** What a person is looking at. */
export interface ViewState {
  readonly selection: Selection;
  readonly dialog: OpenDialog | undefined;
  readonly activityOpen: boolean;
  /** Somebody asked for a console by name, and means to type into it. */
  readonly consoleCalled: boolean;
  /** The sentence that screen readers are told; `turn` makes a repeated sentence new. */
  readonly announced: { readonly text: string; readonly turn: number };
  readonly select: (selection: Selection) => void;
  /** Opens an instance's console, which takes the focus. */
  readonly callConsole: (id: string) => void;
  readonly answerCall: () => void;
  /** Shows what has come of something, unless the details are folded away. */
  readonly follow: (selection: Selection) => void;
  readonly openDialog: (dialog: OpenDialog | undefined) => void;
  readonly showActivity: (open: boolean) => void;
  readonly announce: (text: string) => void;
}

export type ViewStore = UseBoundStore<StoreApi<ViewState>>;

/** What the window shows, apart from the pool itself. */
export function viewStore(settings: SettingsStore): ViewStore {
  return create<ViewState>((set) => ({
    selection: { kind: 'pool' },
    dialog: undefined,
    activityOpen: false,
    consoleCalled: false,
    announced: { text: '', turn: 0 },
    select: (selection) => set({ selection }),
    callConsole: (id) => set({ selection: { kind: 'instance', id, tab: 'console' }, consoleCalled: true }),
    answerCall: () => set({ consoleCalled: false }),
    follow: (selection) => {
      if (!settings.getState().settings.panel_folded) set({ selection });
    },
    openDialog: (dialog) => set({ dialog }),
    showActivity: (activityOpen) => set({ activityOpen }),
    announce: (text) => set(({ announced }) => ({ announced: { text, turn: announced.turn + 1 } })),
  }));
}

/** What a template asks for when it is dropped. */
export function requestOf({ name_prefix, spec }: Template): InstanceRequest {
  return { name_prefix, spec };
}
