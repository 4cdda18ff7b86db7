/** Types for the parts of noVNC in use; the package ships none. Its `docs/API.md` describes the rest. */
declare module '@novnc/novnc' {
  /** The WebSocket-like transport that `RFB` requires. */
  export interface Channel {
    binaryType: string;
    readonly protocol: string;
    readonly readyState: string;
    onopen: (() => void) | null;
    onmessage: ((message: { readonly data: Uint8Array }) => void) | null;
    onclose: ((event: { readonly code: number; readonly reason: string }) => void) | null;
    onerror: (() => void) | null;
    send(bytes: Uint8Array): void;
    close(): void;
  }

  export default class RFB extends EventTarget {
    constructor(target: HTMLElement, channel: Channel, options?: { shared?: boolean });
    background: string;
    focusOnClick: boolean;
    /** JPEG quality, from 0 to 9. */
    qualityLevel: number;
    scaleViewport: boolean;
    showDotCursor: boolean;
    viewOnly: boolean;
    disconnect(): void;
    focus(): void;
    sendCtrlAltDel(): void;
    sendKey(keysym: number, code: string | null, down?: boolean): void;
  }
}
