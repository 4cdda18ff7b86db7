import styles from './OsIcon.module.css';

/** Simplified emblems on a 24 px grid. `fill` is a solid path and `stroke` an outlined one. */
const EMBLEMS = {
  ubuntu: {
    stroke: 'M8.6 6.9a6.5 6.5 0 0 1 3.9-1.4M18.6 9a6.5 6.5 0 0 1 0 6M12.5 18.5a6.5 6.5 0 0 1-3.9-1.4',
    fill: 'M5.6 9a3 3 0 1 0 0 6 3 3 0 0 0 0-6ZM17 2.6a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4ZM17 16a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4Z',
  },
  debian: { stroke: 'M11.5 21.5C7 20 4 16 4 11.5 4 6.5 8 3 12.5 3S20 6 20 10c0 3.5-2.7 6-6 6-2.7 0-4.7-2-4.7-4.5 0-2.2 1.7-3.7 3.7-3.7 1.5 0 2.5 1 2.7 2.2' },
  fedora: { stroke: 'M9 12.5H8a4 4 0 1 0 4 4V8a4 4 0 1 1 6.5 3.1M12 12.5h3.2' },
  alpine: { stroke: 'M7 3.5h10l5 8.5-5 8.5H7L2 12ZM6.5 14.5l4-4.5 4 4.5M13.5 12l1.2-1.2 3 3.7' },
  rocky: { fill: 'M21.4 15.4A10 10 0 1 0 4.2 18.2L15.2 9ZM19.4 18.7l-4.3-4.5-7.9 6.6a10 10 0 0 0 12.2-2.1Z' },
  alma: {
    fill: 'M12 2a2.6 2.6 0 1 0 0 5.2A2.6 2.6 0 0 0 12 2ZM19.6 7.5a2.6 2.6 0 1 0 0 5.2 2.6 2.6 0 0 0 0-5.2ZM16.7 16.5a2.6 2.6 0 1 0 0 5.2 2.6 2.6 0 0 0 0-5.2ZM7.3 16.5a2.6 2.6 0 1 0 0 5.2 2.6 2.6 0 0 0 0-5.2ZM4.4 7.5a2.6 2.6 0 1 0 0 5.2 2.6 2.6 0 0 0 0-5.2Z',
    stroke: 'M12 9.2v3.4l3.2-1M14 15.4l-2-2.8-2 2.8M8.8 11.6l3.2 1',
  },
  arch: { fill: 'M12 2c-2 5-4.5 10.5-10 20 3-1.8 5.5-2.8 7.7-3.1-.4-2.7.7-5 2.3-5s2.7 2.3 2.3 5c2.2.3 4.7 1.3 7.7 3.1C16.5 12.5 14 7 12 2Z' },
  windows: { fill: 'M3 3h8.3v8.3H3ZM12.7 3H21v8.3h-8.3ZM3 12.7h8.3V21H3ZM12.7 12.7H21V21h-8.3Z' },
  bsd: {
    fill: 'M12 5a8.3 8.3 0 1 0 0 16.6A8.3 8.3 0 0 0 12 5ZM2.5 2.5c2 0 3.7.7 5.2 2A10 10 0 0 0 3.9 8C3 6.5 2.5 4.5 2.5 2.5ZM21.5 2.5c-2 0-3.7.7-5.2 2A10 10 0 0 1 20.1 8c.9-1.5 1.4-3.5 1.4-5.5Z',
  },
  linux: {
    fill: 'M12 2C9.2 2 7.7 4 7.7 7c0 3-3.7 5.5-3.7 10l1.7-.5.6 2.5L4 21.5h6l2-.7 2 .7h6L17.7 19l.6-2.5L20 17c0-4.5-3.7-7-3.7-10 0-3-1.5-5-4.3-5ZM10.3 5.3a1 1 0 1 1 0 2 1 1 0 0 1 0-2ZM13.7 5.3a1 1 0 1 1 0 2 1 1 0 0 1 0-2ZM10.2 8.3h3.6L12 10.2ZM12 11.3c2.2 0 3.8 2.2 3.8 4.4S14.2 19 12 19s-3.8-1.1-3.8-3.3 1.6-4.4 3.8-4.4Z',
  },
  stack: { stroke: 'M12 3l9 4.5-9 4.5-9-4.5ZM3 12l9 4.5 9-4.5M3 16.5 12 21l9-4.5' },
  unknown: { stroke: 'M12 2.5 20.5 7v10L12 21.5 3.5 17V7ZM3.5 7 12 12l8.5-5M12 12v9.5' },
} satisfies Record<string, { fill?: string; stroke?: string }>;

type Emblem = keyof typeof EMBLEMS;

/** The first match wins, so distributions come before the generic `linux`. Short words must stand alone. */
const NAME_PATTERNS: readonly (readonly [Emblem, RegExp])[] = [
  ['ubuntu', /ubuntu/],
  ['debian', /debian/],
  ['fedora', /fedora/],
  ['alpine', /alpine/],
  ['rocky', /rocky/],
  ['alma', /(?<![a-z])alma(linux)?(?![a-z])/],
  ['arch', /(?<![a-z])arch(linux)?(?![a-z])/],
  ['windows', /windows|(?<![a-z])win(srv|server)?(?![a-z])/],
  ['bsd', /bsd/],
  ['linux', /linux|centos|rhel|suse|nixos/],
];

/** Guesses the operating system from an image's name, because images carry no such metadata. */
export function detectOs(image: string): Emblem {
  const name = image.toLowerCase();
  return NAME_PATTERNS.find(([, pattern]) => pattern.test(name))?.[0] ?? 'unknown';
}

interface OsIconProps {
  /** An image's name or title. */
  image: string;
  size?: number;
  /** Shows the emblem of a stack, which may combine several images. */
  isStack?: boolean;
}

/** A decorative emblem of an image's operating system, hidden from assistive technology. */
export function OsIcon({ image, size = 16, isStack = false }: OsIconProps) {
  const emblem = isStack ? 'stack' : detectOs(image);
  const { fill, stroke }: { fill?: string; stroke?: string } = EMBLEMS[emblem];
  return (
    <svg className={styles.icon} data-os={emblem} viewBox="0 0 24 24" width={size} height={size} aria-hidden="true" focusable="false">
      {fill !== undefined && <path d={fill} fill="currentColor" fillRule="evenodd" />}
      {stroke !== undefined && <path d={stroke} fill="none" stroke="currentColor" strokeWidth={2.1} strokeLinecap="round" strokeLinejoin="round" />}
    </svg>
  );
}
