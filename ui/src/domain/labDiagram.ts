// Lays a lab out as a bus diagram: instances in a row, each network a line below, and a vertical cable per interface.
// Unlike a graph with free positions, it stays readable for any topology, and does not move when a student adds to it.

import type { LabInstance, LabInterface } from '../api/generated/contract';

/** Room for an address such as 192.168.100.100/24 beside a cable. */
const CABLE_SPACING = 128;
const LABEL_WIDTH = 104;
const NODE_GAP = 12;
const CABLE_INSET = 16;
export const NODE_HEIGHT = 52;
const ROW_HEIGHT = 38;

export interface DiagramNode {
  readonly instance: LabInstance;
  readonly x: number;
  readonly width: number;
}

export interface DiagramNetwork {
  /** `null` for the pool network. */
  readonly name: string | null;
  readonly y: number;
}

export interface DiagramCable extends LabInterface {
  readonly instance: LabInstance;
  /** The interface's position in its instance. */
  readonly index: number;
  readonly x: number;
  /** Where it meets its network. */
  readonly y: number;
}

export interface LabDiagram {
  readonly width: number;
  readonly height: number;
  /** Where the networks' lines begin, after their names. */
  readonly lineStart: number;
  readonly nodes: readonly DiagramNode[];
  readonly networks: readonly DiagramNetwork[];
  readonly cables: readonly DiagramCable[];
}

export function layOutLab(instances: readonly LabInstance[], addedNetworks: readonly string[]): LabDiagram {
  const used = instances.flatMap((instance) => instance.interfaces.map(({ network }) => network));
  const names = [...new Set([...used.filter((name) => name === null || !addedNetworks.includes(name)), ...addedNetworks])];
  const rowOf = (name: string | null) => NODE_HEIGHT + ROW_HEIGHT * (names.indexOf(name) + 1) - 4;

  let right = LABEL_WIDTH;
  const nodes = instances.map((instance) => {
    const x = right;
    right += Math.max(instance.interfaces.length, 1) * CABLE_SPACING;
    return { instance, x, width: right - x - NODE_GAP };
  });

  const cables = nodes.flatMap(({ instance, x }) =>
    instance.interfaces.map((nic, index) => ({ ...nic, instance, index, x: x + CABLE_INSET + index * CABLE_SPACING, y: rowOf(nic.network) })),
  );
  return {
    width: right,
    height: NODE_HEIGHT + ROW_HEIGHT * names.length + 12,
    lineStart: LABEL_WIDTH - 4,
    nodes,
    networks: names.map((name) => ({ name, y: rowOf(name) })),
    cables,
  };
}
