// Form model for the processor: vCPU count, topology and CPU model.

import { SPEC_BOUNDS, type HardwareConfig } from '../../../api/generated/contract';
import { validateInteger } from '../../../domain/bounds';
import type { Message } from '../../../domain/message';
import { parseInteger } from '../../../domain/userInput';
import { withHardware, type HardwareContext } from './edits';

/** The fields, as entered. */
export interface ProcessorInput {
  readonly vcpus: string;
  readonly sockets: string;
  readonly threads: string;
  /** Empty for the default. */
  readonly model: string;
}

export function processorInput({ vcpus, hardware: { cpu_topology: topology, cpu_model: model = '' } }: HardwareConfig): ProcessorInput {
  return { vcpus: String(vcpus), sockets: String(topology?.sockets ?? 1), threads: String(topology?.threads_per_core ?? 1), model };
}

/** The cores per socket, or undefined if the vCPUs cannot be divided evenly. */
export function coresPerSocket({ vcpus, sockets, threads }: ProcessorInput): number | undefined {
  const cores = (parseInteger(vcpus) ?? 0) / (parseInteger(sockets) ?? 0) / Number(threads);
  return Number.isInteger(cores) && cores > 0 ? cores : undefined;
}

export function validateProcessor({ host }: HardwareContext, input: ProcessorInput): { readonly vcpus?: Message; readonly sockets?: Message } {
  const vcpus = validateInteger(input.vcpus, { ...SPEC_BOUNDS.vcpus, max: Math.min(SPEC_BOUNDS.vcpus.max, host.host?.threads ?? Infinity) });
  if (vcpus) return { vcpus };
  return coresPerSocket(input) === undefined ? { sockets: { key: 'hardware.sockets.bad' } } : {};
}

/** Returns the configuration that the form describes, or undefined if a field is invalid. */
export function applyProcessor(context: HardwareContext, input: ProcessorInput): HardwareConfig | undefined {
  const { config } = context;
  const [vcpus, sockets, threads] = [parseInteger(input.vcpus), parseInteger(input.sockets), Number(input.threads)];
  if (vcpus === undefined || sockets === undefined || Object.keys(validateProcessor(context, input)).length > 0) return undefined;
  const isDefaultTopology = sockets === 1 && threads === 1 && config.hardware.cpu_topology === undefined;
  const topology = isDefaultTopology ? undefined : { sockets, threads_per_core: threads };
  return { ...withHardware(config, { cpu_topology: topology, cpu_model: input.model || undefined }), vcpus };
}
