// Geometry of the line charts, whose view box is CHART_SIZE by CHART_SIZE.

export const CHART_SIZE = 1000;

/** Returns the smallest of 1, 2, 5, 10, 20 and so on that is at least `value`. */
export function axisMaximum(value: number): number {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(1, value)));
  return magnitude * ([1, 2, 5].find((factor) => factor * magnitude >= value) ?? 10);
}

/** Returns the SVG path through points given as fractions of the axes. A point without a value leaves a gap. */
export function linePath(points: readonly (readonly [x: number, y: number | null])[]): string {
  const segments = points.map(([x, y], index) => {
    if (y === null) return '';
    const command = (points[index - 1]?.[1] ?? null) === null ? 'M' : 'L';
    return `${command}${Math.round(x * CHART_SIZE)} ${Math.round((1 - Math.min(1, y)) * CHART_SIZE)}`;
  });
  return segments.join('');
}
