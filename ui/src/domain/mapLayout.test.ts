import { describe, expect, it } from 'vitest';

import {
  layoutBlocks,
  layoutTank,
  tickMarks,
  chooseMapScale,
  estimateHostsInView,
  tankHeight,
  fillLevel,
  type BlockSpec,
  type Size,
  maxBlockWidthFor,
} from './mapLayout';

/** The map's size in a 1280 × 800 window. */
const MAP = { width: 700, height: 400 };
const TANK = { width: 180, height: 220 };
const MIN_BLOCK = { width: 60, height: 26 };

function makeBlocks(count: number, memoryMib: number): BlockSpec[] {
  return Array.from({ length: count }, (_, index) => ({
    id: `i${String(index).padStart(3, '0')}`,
    rank: index,
    memoryMib,
    holdsMemory: true,
  }));
}

describe('hosts in view', () => {
  const inView = (hosts: number) => estimateHostsInView(chooseMapScale(hosts, MAP), MAP);
  it.each([1, 2, 4, 7, 12])('include all of %i hosts, which fit on the map', (hosts) => expect(inView(hosts)).toBeGreaterThanOrEqual(hosts));
  it('are a fraction of a large pool', () => expect(inView(200)).toBeLessThan(25));
});

describe('tank height', () => {
  const scale = chooseMapScale(5, MAP);
  it('is the maximum for the largest host', () => expect(tankHeight(65_536, 65_536, scale)).toBe(scale.heightMax));
  it('is half the maximum for a quarter of the memory', () => expect(tankHeight(16_384, 65_536, scale)).toBe(scale.heightMax / 2));
  it('has a minimum, even for a host that has never connected', () => {
    expect(tankHeight(128, 1_048_576, scale)).toBe(scale.heightMin);
    expect(tankHeight(0, 0, scale)).toBe(scale.heightMin);
  });
});

describe('map scale', () => {
  const names = (area: Size, counts: number[]) => counts.map((count) => chooseMapScale(count, area).name);
  it('is large for few hosts and small for many', () =>
    expect(names(MAP, [0, 1, 2, 3, 7, 12, 30, 200])).toEqual(['hero', 'hero', 'hero', 'roomy', 'cosy', 'cosy', 'snug', 'dense']));
  it.each([5, 6, 7, 12])('shows %i hosts without scrolling', (count) => {
    const { tankWidth, gap, heightMax } = chooseMapScale(count, MAP);
    const rows = Math.ceil(count / Math.floor((MAP.width - 40 + gap) / (tankWidth + gap)));
    expect(rows * (heightMax + 96)).toBeLessThanOrEqual(MAP.height);
  });
  it('grows with the map', () => {
    expect(chooseMapScale(1, { width: 1352, height: 967 }).heightMax).toBeGreaterThan(chooseMapScale(1, MAP).heightMax);
    expect(names({ width: 1352, height: 967 }, [2, 10, 20])).toEqual(['hero', 'roomy', 'cosy']);
  });
  it('fits two hosts side by side, even on a narrow map', () => {
    const rowWidth = (area: Size) => {
      const { tankWidth, gap } = chooseMapScale(2, area);
      return 2 * tankWidth + gap + 40;
    };
    expect(rowWidth(MAP)).toBeLessThanOrEqual(MAP.width);
    expect(rowWidth({ width: 356, height: 687 })).toBeLessThanOrEqual(356);
  });
  it('gives three hosts the full width of the map', () => {
    const { tankWidth, gap } = chooseMapScale(3, MAP);
    expect(3 * tankWidth + 2 * gap + 40).toBeGreaterThan(MAP.width - 20);
  });
  it('uses the full height of a short map for a row of four hosts', () => {
    const shortMap = { width: 700, height: 540 };
    const { tankWidth, gap, heightMax } = chooseMapScale(4, shortMap);
    expect(4 * tankWidth + 3 * gap + 40).toBeLessThanOrEqual(shortMap.width);
    expect(heightMax).toBeGreaterThan(250);
  });
  it('shrinks on a narrow map', () => expect(chooseMapScale(1, { width: 300, height: 400 }).tankWidth).toBeLessThan(chooseMapScale(1, MAP).tankWidth));
});

it('computes a proportional fill level, clamped to the tank', () => {
  expect(fillLevel(8, 32)).toBe(0.25);
  expect(fillLevel(64, 32)).toBe(1);
  expect(fillLevel(1, 0)).toBe(0);
});

describe('tick marks', () => {
  it('are spaced by a power of two', () => {
    expect(tickMarks(23_347).map((tick) => tick.mib / 1024)).toEqual([8, 16]);
    expect(tickMarks(65_536).map((tick) => tick.mib / 1024)).toEqual([16, 32, 48]);
    expect(tickMarks(4000).map((tick) => tick.mib)).toEqual([1024, 2048, 3072]);
    expect(tickMarks(2048).map((tick) => tick.mib)).toEqual([512, 1024, 1536]);
    expect(tickMarks(600).map((tick) => tick.mib)).toEqual([256, 512]);
  });
  it('are absent for a host without memory', () => expect(tickMarks(0)).toEqual([]));
});

describe('instance blocks', () => {
  it('have areas proportional to memory above the minimum size', () => {
    const [large, small] = layoutBlocks(
      [
        { id: 'a', rank: 0, memoryMib: 16_384, holdsMemory: true },
        { id: 'b', rank: 1, memoryMib: 8192, holdsMemory: true },
      ],
      TANK,
      32_768,
      MIN_BLOCK,
    );
    const area = (block: typeof large) => (block ? block.width * block.height : 0);
    expect(area(large) / area(small)).toBeCloseTo(2);
  });

  it.each([1, 7, 20, 100, 500])('stay inside the tank and never overlap with %d instances', (count) => {
    const placed = layoutBlocks(makeBlocks(count, 512), TANK, 32_768, MIN_BLOCK);
    expect(placed).toHaveLength(count);
    const outside = placed.filter((block) => block.left + block.width > TANK.width + 0.01 || block.bottom + block.height > TANK.height + 0.01);
    expect(outside).toEqual([]);
    const overlapping = placed.filter((block, index) =>
      placed
        .slice(index + 1)
        .some(
          (other) =>
            block.left + block.width > other.left + 0.01 &&
            other.left + other.width > block.left + 0.01 &&
            block.bottom + block.height > other.bottom + 0.01 &&
            other.bottom + other.height > block.bottom + 0.01,
        ),
    );
    expect(overlapping).toEqual([]);
  });

  it('are wide enough for a name if space allows, and shrink otherwise', () => {
    const narrowest = (count: number) =>
      Math.min(...layoutBlocks(makeBlocks(count, 512), { width: 180, height: 300 }, 32_768, MIN_BLOCK).map(({ width }) => width));
    expect(narrowest(7)).toBe(150);
    expect(narrowest(12)).toBe(88);
    expect(narrowest(40)).toBeLessThanOrEqual(MIN_BLOCK.width);
  });

  it('of stopped instances lie above those that hold memory', () => {
    const placed = layoutBlocks(
      [
        { id: 'stopped', rank: 0, memoryMib: 8192, holdsMemory: false },
        { id: 'running', rank: 1, memoryMib: 1024, holdsMemory: true },
      ],
      TANK,
      32_768,
      MIN_BLOCK,
    );
    expect(placed.map((block) => block.id)).toEqual(['running', 'stopped']);
  });

  it('are laid out independently of input order', () => {
    const mixed = [...makeBlocks(5, 512), ...makeBlocks(2, 4096).map((block) => ({ ...block, id: `${block.id}x` }))];
    expect(layoutBlocks([...mixed].reverse(), TANK, 32_768, MIN_BLOCK)).toEqual(layoutBlocks(mixed, TANK, 32_768, MIN_BLOCK));
  });
});

it('never stacks a tank higher than one with more instances of the same size', () => {
  const [area, minBlock] = [
    { width: 130, height: 246 },
    { width: 60, height: 25 },
  ];
  for (let maxCount = 2; maxCount <= 16; maxCount += 1) {
    const tops = Array.from({ length: maxCount }, (_, index) => {
      const blocks = Array.from({ length: index + 1 }, (__, rank) => ({ id: String(rank), rank, memoryMib: 128, holdsMemory: true }));
      return Math.max(...layoutBlocks(blocks, area, 21_000, minBlock, maxBlockWidthFor(maxCount, area, minBlock)).map(({ bottom }) => bottom));
    });
    expect(tops).toEqual([...tops].sort((a, b) => a - b));
  }
});

it('keeps a lone block wide enough for its name, however full other tanks are', () => {
  const [block] = layoutBlocks(
    [{ id: 'printer', rank: 0, memoryMib: 128, holdsMemory: true }],
    { width: 130, height: 246 },
    21_000,
    { width: 60, height: 25 },
    60,
  );
  expect(block?.width).toBe(130);
});

it('keeps a low tank that is a quarter full from looking full', () => {
  const blocks = [0, 1, 2, 3].map((rank) => ({ id: String(rank), rank, memoryMib: 2048, holdsMemory: true }));
  const placed = layoutTank(blocks, { width: 98, height: 70 }, 32_768, MIN_BLOCK, 150);
  expect(placed).toHaveLength(4);
  expect(Math.max(...placed.map(({ bottom, height }) => bottom + height))).toBeLessThan(70 * 0.6);
});
