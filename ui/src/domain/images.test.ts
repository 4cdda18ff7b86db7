import { describe, expect, it } from 'vitest';

import type { Image, Template } from '../api/generated/contract';
import { fitTemplateToImage } from './images';

const TEMPLATE = { id: 'own-1', spec: { image: 'golden', memory_mib: 512, disks: [{ size_mib: 64, storage: 'ssd' }, { size_mib: 16 }] } } as Template;

const image = (name: string, memoryMib: number, diskMib: number) => ({ name, memory_min_mib: memoryMib, disk_min_mib: diskMib }) as Image;

describe('a template', () => {
  it('stays as it is while its image fits', () => {
    expect(fitTemplateToImage(TEMPLATE, [image('golden', 512, 64), image('other', 4096, 4096)])).toBe(TEMPLATE);
  });

  it('grows with its image, and keeps its other settings', () => {
    expect(fitTemplateToImage(TEMPLATE, [image('golden', 128, 64), image('golden', 1024, 128)]).spec).toEqual({
      image: 'golden',
      memory_mib: 1024,
      disks: [{ size_mib: 128, storage: 'ssd' }, { size_mib: 16 }],
    });
  });
});
