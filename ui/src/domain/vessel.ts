import type { Mib } from '../api/generated/contract';

/** How large things are drawn, in CSS pixels: few machines are drawn large, many small. */
export interface Scale {
  readonly name: 'hero' | 'roomy' | 'cosy' | 'snug' | 'dense';
  readonly vesselWidth: number;
  readonly heightMax: number;
  readonly heightMin: number;
  readonly gap: number;
  readonly block: BlockMinimum;
  /** Whether the glass has room for marks, in CSS pixels from its right; 0 for none. */
  readonly marks: number;
}

/** The least that a block is drawn with, so that a small instance can still be seen and hit. */
export interface BlockMinimum {
  readonly width: number;
  readonly height: number;
}

/** Room on the screen, in CSS pixels. */
export interface Room {
  readonly width: number;
  readonly height: number;
}

/** What stands around the vessels: the map's margins, its title, and below each row their captions. */
const AROUND = { sides: 56, title: 36, caption: 118 } as const;

/** A scale whose vessels grow with the map, from its `vesselWidth` on. */
interface Growing extends Omit<Scale, 'heightMax'> {
  /** With more machines it is too large to see the pool as a whole, however large the screen. */
  readonly machinesMax: number;
}

const COSY: Growing = {
  name: 'cosy',
  machinesMax: 32,
  vesselWidth: 132,
  heightMin: 72,
  gap: 20,
  block: { width: 60, height: 25 },
  marks: 0,
};
const ROOMY: Growing = { ...COSY, name: 'roomy', machinesMax: 16, vesselWidth: 170, gap: 24, block: { width: 62, height: 26 } };
const HERO: Growing = {
  name: 'hero',
  machinesMax: 4,
  vesselWidth: 204,
  heightMin: 150,
  gap: 32,
  block: { width: 82, height: 34 },
  marks: 44,
};

/** A larger vessel says no more, and is further to drag to. */
const LARGEST: Room = { width: 460, height: 560 };
/** How much wider than high a vessel may be, and how much higher than wide. */
const SHAPE = { wide: 1.1, high: 1.8 } as const;

/** So few machines are drawn in the middle of the map. */
export const FEW = 3;
/** Beside fewer than so many is the place where one is added; its width, and how wide the map must be for it. */
const ADD = { machines: 3, width: 150, from: 480 } as const;

/** Drawn small, and scrolled to where the map cannot show them all. */
const SNUG: Scale = {
  name: 'snug',
  vesselWidth: 132,
  heightMax: 150,
  heightMin: 56,
  gap: 18,
  block: { width: 40, height: 20 },
  marks: 0,
};
const DENSE: Scale = {
  name: 'dense',
  vesselWidth: 92,
  heightMax: 92,
  heightMin: 36,
  gap: 12,
  block: { width: 15, height: 11 },
  marks: 0,
};

/** With so few machines a scale is never left, though some have to be scrolled to. */
const COSY_MIN = 12;
const SNUG_MIN = 40;
const SNUG_MAX = 80;

/** The largest scale at which so many machines can be seen at once; beyond that, one by their number. */
export function scaleFor(machines: number, room: Room): Scale {
  const growing = [HERO, ROOMY, COSY].filter(({ machinesMax }) => machines <= machinesMax);
  // A few stand side by side where they can, though they would be larger one above the other.
  for (const rowsMax of machines <= FEW ? [1, machines] : [machines]) {
    for (const scale of growing) {
      const grown = grow(scale, Math.max(1, machines), rowsMax, room);
      if (grown) return grown;
    }
  }
  if (machines <= COSY_MIN) return stretch({ ...COSY, heightMax: 186 }, room);
  const snug = stretch(SNUG, room);
  return machines <= SNUG_MIN || (machines <= SNUG_MAX && isSeenAtOnce(machines, snug, room)) ? snug : stretch(DENSE, room);
}

/** Lays all machines out in the map, in as many rows as make them largest; undefined where they are smaller than the scale then. */
function grow(scale: Growing, machines: number, rowsMax: number, room: Room): Scale | undefined {
  const beside = machines < ADD.machines && room.width > ADD.from ? ADD.width + scale.gap : 0;
  let largest: Scale | undefined;
  for (let across = machines; Math.ceil(machines / across) <= rowsMax; across -= 1) {
    const height = (room.height - AROUND.title) / Math.ceil(machines / across) - AROUND.caption;
    const width = (room.width - AROUND.sides - beside + scale.gap) / across - scale.gap;
    const vesselWidth = Math.floor(Math.min(width, height * SHAPE.wide, LARGEST.width));
    if (vesselWidth < scale.vesselWidth) continue;
    const highest = Math.min(height, vesselWidth * SHAPE.high, LARGEST.height);
    const heightMax = highest - (highest % 10);
    // By area: one more row can make them a pixel wider, and half as high.
    if (!largest || vesselWidth * heightMax > largest.vesselWidth * largest.heightMax) largest = { ...scale, vesselWidth, heightMax };
  }
  return largest;
}

/** Vessels as wide as those of a row may be: what would be free at its end is theirs. */
function stretch(scale: Scale, room: Room): Scale {
  const across = Math.max(1, acrossOf(scale, room));
  const width = Math.floor((room.width - AROUND.sides + scale.gap) / across - scale.gap);
  return { ...scale, vesselWidth: Math.max(scale.vesselWidth, Math.min(width, Math.round(scale.vesselWidth * 1.5))) };
}

function acrossOf(scale: Scale, room: Room): number {
  return Math.floor((room.width - AROUND.sides + scale.gap) / (scale.vesselWidth + scale.gap));
}

function isSeenAtOnce(machines: number, scale: Scale, room: Room): boolean {
  const across = acrossOf(scale, room);
  return across > 0 && Math.ceil(machines / across) * (scale.heightMax + AROUND.caption) <= room.height - AROUND.title;
}

/**
 * A vessel's height: the square root of its memory against the largest machine's, so that four times the memory is twice the
 * height and a laptop beside a server can still be seen. Never below the scale's least height.
 */
export function vesselHeight(offered: Mib, largest: Mib, scale: Scale): number {
  if (largest <= 0 || offered <= 0) return scale.heightMin;
  const height = Math.round(scale.heightMax * Math.sqrt(Math.min(1, offered / largest)));
  return Math.max(scale.heightMin, height);
}

/** How full a vessel stands, 0..=1; within one vessel water is to scale. */
export function waterLevel(promised: Mib, offered: Mib): number {
  return offered > 0 ? Math.min(1, Math.max(0, promised / offered)) : 0;
}

/** Marks on the vessel's side, as on a measuring jug: at most four steps, each a power of two, as memory itself is sold. */
export function marks(offered: Mib): readonly { readonly mib: Mib; readonly level: number }[] {
  if (offered <= 0) return [];
  const step = 2 ** Math.ceil(Math.log2(offered / 4));
  const found = [];
  for (let mib = step; mib < offered * 0.97; mib += step) found.push({ mib, level: mib / offered });
  return found;
}

/** What a block needs to be placed. */
export interface Floating {
  readonly id: string;
  /** Its turn among those of one size. */
  readonly rank: number;
  readonly memoryMib: Mib;
  /** Blocks that hold no memory lie on top of those that do. */
  readonly afloat: boolean;
}

/** A block's place, in pixels from the vessel's inner bottom left. */
export interface PlacedBlock {
  readonly id: string;
  readonly left: number;
  readonly bottom: number;
  readonly width: number;
  readonly height: number;
}

const GAP = 4;
const SHRINK = 0.8;
const SHRINKS_MAX = 12;
/** As wide as most names. */
const NAME_WIDTH = 150;

/**
 * Packs blocks in rows from the bottom, areas in proportion to memory, none below the least size, and as wide as their names where there is
 * room, up to `widest`. What would stand above the rim is drawn smaller until it fits. Pure and stable: large first, then by
 * rank.
 */
export function layBlocks(
  blocks: readonly Floating[],
  room: Room,
  offered: Mib,
  least: BlockMinimum,
  widest = NAME_WIDTH,
): readonly PlacedBlock[] {
  const ordered = [...blocks].sort(
    (a, b) =>
      Number(b.afloat) - Number(a.afloat) ||
      b.memoryMib - a.memoryMib ||
      a.rank - b.rank,
  );
  const areaPerMib = offered > 0 ? (room.width * room.height) / offered : 0;
  // One alone stands no higher for being wide.
  for (const width of nameWidths(room.width, least.width).filter((one) => one <= widest || blocks.length === 1)) {
    const named = pack(ordered, room, areaPerMib, { ...least, width });
    if (named.height <= room.height) return named.placed;
  }
  let minimum = least;
  let packed = pack(ordered, room, areaPerMib, minimum);
  for (let tries = 0; packed.height > room.height && tries < SHRINKS_MAX; tries += 1) {
    minimum = { width: minimum.width * SHRINK, height: minimum.height * SHRINK };
    packed = pack(ordered, room, areaPerMib, minimum);
  }
  return packed.height > room.height ? squeeze(packed, room.height) : packed.placed;
}

/** Narrower than this, blocks are told apart by their place alone. */
const NAMED_FROM = 50;

/** From a whole name's width down to the least: as wide as two blocks of a row may be, three, and so on. */
function nameWidths(room: number, least: number): number[] {
  if (least < NAMED_FROM) return [];
  const widths = [];
  for (let across = 1, width = room; width > least; across += 1, width = (room + GAP) / across - GAP) {
    if (across === 1 || width < NAME_WIDTH) widths.push(Math.min(width, NAME_WIDTH));
  }
  return widths;
}

/** How wide small blocks may be where a vessel has so many. All vessels keep to that of the fullest, or one with fewer would stand higher. */
export function widestAmong(count: number, room: Room, least: BlockMinimum): number {
  const blocks = Array.from({ length: count }, (_, rank) => ({ id: '', rank, memoryMib: 0, afloat: true }));
  return nameWidths(room.width, least.width).find((width) => pack(blocks, room, 0, { ...least, width }).height <= room.height) ?? least.width;
}

/** Less room than this above the blocks is none. */
const GHOST_PX_MIN = 8;

/**
 * Where blocks that are only thought of would lie: above those that are there, which do not move for them. None where there is no room
 * to draw in.
 */
export function layGhosts(
  arriving: readonly Floating[],
  placed: readonly PlacedBlock[],
  room: Room,
  offered: Mib,
  least: BlockMinimum,
): readonly PlacedBlock[] {
  const top = placed.length === 0 ? 0 : Math.max(...placed.map(({ bottom, height }) => bottom + height)) + GAP;
  const height = room.height - top;
  if (arriving.length === 0 || height < GHOST_PX_MIN) return [];
  // The part of the offer that this part of the vessel stands for, so that areas stay in proportion.
  const ghosts = layBlocks(arriving, { width: room.width, height }, (offered * height) / room.height, least);
  return ghosts.map((ghost) => ({ ...ghost, bottom: ghost.bottom + top }));
}

interface Packed {
  readonly placed: PlacedBlock[];
  readonly height: number;
}

function pack(blocks: readonly Floating[], room: Room, areaPerMib: number, least: BlockMinimum): Packed {
  const gap = Math.min(GAP, least.height / 5);
  const placed: PlacedBlock[] = [];
  let left = 0;
  let bottom = 0;
  let rowHeight = 0;
  for (const block of blocks) {
    const area = block.memoryMib * areaPerMib;
    const width = Math.min(room.width, Math.max(least.width, area / least.height));
    const height = Math.max(least.height, area / width);
    if (left > 0 && left + width > room.width + 0.01) {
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

function squeeze(packed: Packed, height: number): PlacedBlock[] {
  const factor = height / packed.height;
  return packed.placed.map((block) => ({
    ...block,
    bottom: block.bottom * factor,
    height: block.height * factor,
  }));
}
