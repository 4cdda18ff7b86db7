/** The blank border that scanners need around a QR code, in modules. */
const QUIET_ZONE = 4;

/** A QR code, black on white in any theme. */
export function QrCode({ label, symbol: { size, path } }: { label: string; symbol: { readonly size: number; readonly path: string } }) {
  const side = size + 2 * QUIET_ZONE;
  return (
    <svg role="img" aria-label={label} viewBox={[-QUIET_ZONE, -QUIET_ZONE, side, side].join(' ')} width={200} height={200} shapeRendering="crispEdges">
      <rect x={-QUIET_ZONE} y={-QUIET_ZONE} width={side} height={side} fill="white" />
      <path d={path} fill="black" />
    </svg>
  );
}
