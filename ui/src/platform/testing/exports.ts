// The export commands of the scripted platform.

import type { Command, ExportProgress } from '../../api/generated/contract';

type ExportCommand = Extract<Command, { name: `export_${string}` }>;

/** Like the backend's, a step takes time. */
const STEP_MS = 50;

export function isExportCommand(command: Command): command is ExportCommand {
  return command.name.startsWith('export_');
}

/** Completes each export in three steps. */
export class ScriptedExports {
  private steps: ExportProgress[] = [];

  handle(command: ExportCommand): Promise<ExportProgress | undefined> | null {
    if (command.name === 'export_step') return new Promise((resolve) => setTimeout(() => resolve(this.steps.shift()), STEP_MS));
    if (command.name === 'export_start') {
      const isOva = command.args.request.format === 'ova';
      const files = isOva ? ['web.ova'] : ['web-disk1.qcow2', 'web.xml'];
      const caveats: ExportProgress['caveats'] = isOva ? ['disk_bus', 'nic_model', 'networks'] : ['networks'];
      this.steps = [
        { stage: 'converting', percent: 40, files: [], caveats },
        { stage: 'downloading', percent: 60, files, caveats },
        { stage: 'saved', percent: 100, files, caveats },
      ];
    }
    return null;
  }
}
