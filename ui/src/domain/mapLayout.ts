// Geometry of the pool map. Each host is drawn as a tank that is sized by its memory and filled to its allocation;
// each instance is a block inside a tank.

import type { Mib } from '../api/generated/contract';

/** Drawing sizes in CSS pixels. The fewer the hosts, the larger they are drawn. */
export interface MapScale {
  readonly name: 'hero' | 'roomy' | 'cosy' | 'snug' | 'dense';
  readonly tankWidth: number;
  readonly heightMax: number;
  readonly heightMin: number;
  readonly gap: number;
  readonly block: MinBlockSize;
  /** Width reserved for tick marks on the right of a tank; 0 hides them. */
  readonly tickGutter: number;
}

/** The smallest size of a block, so that a small instance stays visible and clickable. */
export interface MinBlockSize {
  readonly width: number;
  readonly height: number;
}

/** A size in CSS pixels. */
export interface Size {
  readonly width: number;
  readonly height: number;
}

/** Space around the tanks: the margins and the captions below each row. */
const MAP_INSETS = { sides: 40, top: 10, caption: 96 } as const;

/** A scale whose tanks grow with the map, starting at `tankWidth`. */
interface FluidScale extends Omit<MapScale, 'heightMax'> {
  /** With more hosts, this scale is too large for an overview on any screen. */
  readonly hostsMax: number;
  /** Limit on a tank's width relative to its height. */
  readonly widthPerHeight: number;
}

const COSY: FluidScale = {
  name: 'cosy',
  hostsMax: 32,
  widthPerHeight: 1.1,
  tankWidth: 132,
  heightMin: 72,
  gap: 20,
  block: { width: 60, height: 25 },
  tickGutter: 0,
};
const ROOMY: FluidScale = { ...COSY, name: 'roomy', hostsMax: 16, tankWidth: 170, gap: 24, block: { width: 62, height: 26 } };
/** Narrow or low tanks, as a last resort before hosts scroll out of view. */
const SLIM: FluidScale = { ...COSY, hostsMax: 12, tankWidth: 98, heightMin: 60, gap: 14, block: { width: 60, height: 22 }, widthPerHeight: 2 };
const HERO: FluidScale = {
  name: 'hero',
  hostsMax: 4,
  widthPerHeight: 1.1,
  tankWidth: 204,
  heightMin: 150,
  gap: 32,
  block: { width: 82, height: 34 },
  tickGutter: 44,
};

/** A larger tank shows no more information and only lengthens drags. */
const MAX_TANK_SIZE: Size = { width: 460, height: 560 };
/** Limit on a tank's height relative to its width. */
const MAX_HEIGHT_PER_WIDTH = 2.4;

/** Up to this many hosts are centred on the map. */
export const MAX_CENTRED_HOSTS = 3;

/** Fixed small scales. The map scrolls if the hosts do not all fit. */
const SNUG: MapScale = {
  name: 'snug',
  tankWidth: 132,
  heightMax: 150,
  heightMin: 56,
  gap: 18,
  block: { width: 40, height: 20 },
  tickGutter: 0,
};
const DENSE: MapScale = {
  name: 'dense',
  tankWidth: 92,
  heightMax: 92,
  heightMin: 36,
  gap: 12,
  block: { width: 15, height: 11 },
  tickGutter: 0,
};

/** Up to the guaranteed number of hosts, a scale is kept even if the map has to scroll. */
const COSY_GUARANTEED_HOSTS = 12;
const SNUG_GUARANTEED_HOSTS = 40;
const SNUG_MAX_HOSTS = 80;

/** The largest scale at which all hosts fit on the map. If none does, picks a scale by the number of hosts. */
export function chooseMapScale(hostCount: number, mapSize: Size): MapScale {
  const fluidScales = [HERO, ROOMY, COSY, SLIM].filter(({ hostsMax }) => hostCount <= hostsMax);
  // Prefer one row for a few hosts, even if stacking them would make them larger.
  for (const rowsMax of hostCount <= HERO.hostsMax ? [1, hostCount] : [hostCount]) {
    for (const scale of fluidScales) {
      const fitted = fitScale(scale, Math.max(1, hostCount), rowsMax, mapSize);
      if (fitted) return fitted;
    }
  }
  if (hostCount <= COSY_GUARANTEED_HOSTS) return stretchToRow({ ...COSY, heightMax: 186 }, mapSize);
  const snug = stretchToRow(SNUG, mapSize);
  return hostCount <= SNUG_GUARANTEED_HOSTS || (hostCount <= SNUG_MAX_HOSTS && fitsWithoutScrolling(hostCount, snug, mapSize))
    ? snug
    : stretchToRow(DENSE, mapSize);
}

/**
 * Fits all hosts on the map, using the number of rows that makes the tanks largest. Returns undefined if they would
 * be narrower than the scale allows.
 */
function fitScale(scale: FluidScale, hostCount: number, rowsMax: number, mapSize: Size): MapScale | undefined {
  let largest: MapScale | undefined;
  for (let columns = hostCount; Math.ceil(hostCount / columns) <= rowsMax; columns -= 1) {
    const height = (mapSize.height - MAP_INSETS.top) / Math.ceil(hostCount / columns) - MAP_INSETS.caption;
    const width = (mapSize.width - MAP_INSETS.sides + scale.gap) / columns - scale.gap;
    const tankWidth = Math.floor(Math.min(width, height * scale.widthPerHeight, MAX_TANK_SIZE.width));
    if (tankWidth < scale.tankWidth || height < scale.heightMin) continue;
    const heightLimit = Math.min(height, tankWidth * MAX_HEIGHT_PER_WIDTH, MAX_TANK_SIZE.height);
    const heightMax = heightLimit - (heightLimit % 10);
    // Compare by area: an extra row can make tanks one pixel wider but half as high.
    if (!largest || tankWidth * heightMax > largest.tankWidth * largest.heightMax) largest = { ...scale, tankWidth, heightMax };
  }
  return largest;
}

/** Widens the tanks to use the space left at the end of a row. */
function stretchToRow(scale: MapScale, mapSize: Size): MapScale {
  const columns = Math.max(1, columnCount(scale, mapSize));
  const width = Math.floor((mapSize.width - MAP_INSETS.sides + scale.gap) / columns - scale.gap);
  return { ...scale, tankWidth: Math.max(scale.tankWidth, Math.min(width, Math.round(scale.tankWidth * 1.5))) };
}

function columnCount(scale: MapScale, mapSize: Size): number {
  return Math.floor((mapSize.width - MAP_INSETS.sides + scale.gap) / (scale.tankWidth + scale.gap));
}

/** Estimates how many hosts are at least partly visible before the map is scrolled. */
export function estimateHostsInView(scale: MapScale, mapSize: Size): number {
  const rows = Math.ceil(mapSize.height / (scale.heightMin + MAP_INSETS.caption));
  return Math.max(1, columnCount(scale, mapSize)) * rows;
}

function fitsWithoutScrolling(hostCount: number, scale: MapScale, mapSize: Size): boolean {
  const columns = columnCount(scale, mapSize);
  return columns > 0 && Math.ceil(hostCount / columns) * (scale.heightMax + MAP_INSETS.caption) <= mapSize.height - MAP_INSETS.top;
}

/**
 * A tank's height, proportional to the square root of the host's memory relative to the largest host, and at least
 * the scale's minimum. Four times the memory gives twice the height, so a laptop stays visible beside a large server.
 */
export function tankHeight(allocatable: Mib, largest: Mib, scale: MapScale): number {
  if (largest <= 0 || allocatable <= 0) return scale.heightMin;
  const height = Math.round(scale.heightMax * Math.sqrt(Math.min(1, allocatable / largest)));
  return Math.max(scale.heightMin, height);
}

/** How full a tank is, from 0 to 1. Unlike the tank's height, this is linear in memory. */
export function fillLevel(allocated: Mib, allocatable: Mib): number {
  return allocatable > 0 ? Math.min(1, Math.max(0, allocated / allocatable)) : 0;
}

/** Tick marks for the side of a tank. They divide it into at most four steps of a power of two, as memory sizes are. */
export function tickMarks(allocatable: Mib): readonly { readonly mib: Mib; readonly level: number }[] {
  if (allocatable <= 0) return [];
  const step = 2 ** Math.ceil(Math.log2(allocatable / 4));
  const ticks = [];
  for (let mib = step; mib < allocatable * 0.97; mib += step) ticks.push({ mib, level: mib / allocatable });
  return ticks;
}

/** The layout input for one block. */
export interface BlockSpec {
  readonly id: string;
  /** Sort order among blocks of equal size. */
  readonly rank: number;
  readonly memoryMib: Mib;
  /** Blocks that hold no memory are stacked above those that do. */
  readonly holdsMemory: boolean;
}

/** A block's rectangle, in pixels from the tank's inner bottom left corner. */
export interface PlacedBlock {
  readonly id: string;
  readonly left: number;
  readonly bottom: number;
  readonly width: number;
  readonly height: number;
}

const BLOCK_GAP = 4;
const SHRINK_FACTOR = 0.8;
const MAX_SHRINK_STEPS = 12;
/** Wide enough for most names. */
const NAME_WIDTH = 150;

/**
 * Packs blocks into rows from the bottom of a tank, with areas proportional to memory and at least `minSize`. If
 * space allows, blocks are widened to show their names, up to `maxNameWidth`. If they overflow the tank, they shrink
 * until they fit. The order is deterministic: larger blocks first, then by rank.
 */
export function layoutBlocks(
  blocks: readonly BlockSpec[],
  tank: Size,
  allocatable: Mib,
  minSize: MinBlockSize,
  maxNameWidth = NAME_WIDTH,
): readonly PlacedBlock[] {
  const ordered = [...blocks].sort((a, b) => Number(b.holdsMemory) - Number(a.holdsMemory) || b.memoryMib - a.memoryMib || a.rank - b.rank);
  const areaPerMib = allocatable > 0 ? (tank.width * tank.height) / allocatable : 0;
  // A lone block ignores the limit: widening it cannot add a row.
  for (const width of candidateWidths(tank.width, minSize.width).filter((candidate) => candidate <= maxNameWidth || blocks.length === 1)) {
    const attempt = packRows(ordered, tank, areaPerMib, { ...minSize, width });
    if (attempt.height <= tank.height) return attempt.placed;
  }
  let minimum = minSize;
  let packed = packRows(ordered, tank, areaPerMib, minimum);
  for (let step = 0; packed.height > tank.height && step < MAX_SHRINK_STEPS; step += 1) {
    minimum = { width: minimum.width * SHRINK_FACTOR, height: minimum.height * SHRINK_FACTOR };
    packed = packRows(ordered, tank, areaPerMib, minimum);
  }
  return packed.height > tank.height ? compressToHeight(packed, tank.height) : packed.placed;
}

/** In a lower tank, blocks of the minimum size would hide the water level. */
const LOW_TANK_HEIGHT = 110;
/** The share of a low tank's height by which its blocks may stand out of the water. */
const LOW_TANK_FREEBOARD = 0.3;

/** Like `layoutBlocks`, but keeps the blocks of a low tank near the water level, so that the tank does not look full. */
export function layoutTank(blocks: readonly BlockSpec[], tank: Size, allocatable: Mib, minSize: MinBlockSize, maxNameWidth: number): readonly PlacedBlock[] {
  const level = fillLevel(
    blocks.reduce((sum, { memoryMib }) => sum + memoryMib, 0),
    allocatable,
  );
  const share = tank.height > LOW_TANK_HEIGHT ? 1 : Math.min(1, Math.max(level + LOW_TANK_FREEBOARD, minSize.height / tank.height));
  return layoutBlocks(blocks, { ...tank, height: tank.height * share }, allocatable * share, minSize, maxNameWidth);
}

/** Narrower blocks are identified only by their position. */
const MIN_LABELLED_WIDTH = 50;

/** Block widths to try, widest first: one block per row, then two, and so on down to `minWidth`. */
function candidateWidths(tankWidth: number, minWidth: number): number[] {
  if (minWidth < MIN_LABELLED_WIDTH) return [];
  const widths = [];
  for (let columns = 1, width = tankWidth; width > minWidth; columns += 1, width = (tankWidth + BLOCK_GAP) / columns - BLOCK_GAP) {
    if (columns === 1 || width < NAME_WIDTH) widths.push(Math.min(width, NAME_WIDTH));
  }
  return widths;
}

/**
 * The widest that small blocks can be in a tank with `count` of them. All tanks use the width of the fullest;
 * otherwise a tank with fewer blocks could be stacked higher.
 */
export function maxBlockWidthFor(count: number, tank: Size, minSize: MinBlockSize): number {
  const blocks = Array.from({ length: count }, (_, rank) => ({ id: '', rank, memoryMib: 0, holdsMemory: true }));
  return candidateWidths(tank.width, minSize.width).find((width) => packRows(blocks, tank, 0, { ...minSize, width }).height <= tank.height) ?? minSize.width;
}

/** With less space than this above the blocks, no ghosts are drawn. */
const MIN_GHOST_HEIGHT = 8;

/**
 * Lays out ghosts (previews of incoming instances) above the existing blocks, which stay in place. Returns none if
 * there is no space to draw them.
 */
export function layoutGhosts(
  arriving: readonly BlockSpec[],
  placed: readonly PlacedBlock[],
  tank: Size,
  allocatable: Mib,
  minSize: MinBlockSize,
): readonly PlacedBlock[] {
  const top = placed.length === 0 ? 0 : Math.max(...placed.map(({ bottom, height }) => bottom + height)) + BLOCK_GAP;
  const height = tank.height - top;
  if (arriving.length === 0 || height < MIN_GHOST_HEIGHT) return [];
  // Scale the memory to the remaining height, so that areas stay proportional.
  const ghosts = layoutBlocks(arriving, { width: tank.width, height }, (allocatable * height) / tank.height, minSize);
  return ghosts.map((ghost) => ({ ...ghost, bottom: ghost.bottom + top }));
}

interface PackedRows {
  readonly placed: PlacedBlock[];
  readonly height: number;
}

function packRows(blocks: readonly BlockSpec[], tank: Size, areaPerMib: number, minSize: MinBlockSize): PackedRows {
  const gap = Math.min(BLOCK_GAP, minSize.height / 5);
  const placed: PlacedBlock[] = [];
  let left = 0;
  let bottom = 0;
  let rowHeight = 0;
  for (const block of blocks) {
    const area = block.memoryMib * areaPerMib;
    const width = Math.min(tank.width, Math.max(minSize.width, area / minSize.height));
    const height = Math.max(minSize.height, area / width);
    if (left > 0 && left + width > tank.width + 0.01) {
      bottom += rowHeight + gap;
      left = 0;
      rowHeight = 0;
    }
    placed.push({ id: block.id, left, bottom, width, height });
    left += width + gap;
    rowHeight = Math.max(rowHeight, height);
  }
  return { placed, height: bottom + rowHeight };
}

function compressToHeight(packed: PackedRows, height: number): PlacedBlock[] {
  const factor = height / packed.height;
  return packed.placed.map((block) => ({
    ...block,
    bottom: block.bottom * factor,
    height: block.height * factor,
  }));
}
