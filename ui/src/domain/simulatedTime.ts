// Simulated time, which the practice pool counts in seconds since midnight of its first day.

export const DAY_S = 86_400;

/** The first simulated day is 1 January, local time, so that dates show the simulated time of day without a DST change. */
const EPOCH_MS = new Date(2024, 0, 1).getTime();

export function toEpochMs(seconds: number): number {
  return EPOCH_MS + seconds * 1000;
}

export function toTimestamp(seconds: number): string {
  return new Date(toEpochMs(seconds)).toISOString();
}

/** Returns the number of the simulated day, starting from 1. */
export function dayOf(seconds: number): number {
  return Math.floor(seconds / DAY_S) + 1;
}

/** Formats the time of day: "10:30", or "10:30:22". */
export function formatClock(seconds: number, withSeconds = false): string {
  const parts = [(seconds / 3600) % 24, (seconds / 60) % 60, ...(withSeconds ? [seconds % 60] : [])];
  return parts.map((part) => String(Math.floor(part)).padStart(2, '0')).join(':');
}
