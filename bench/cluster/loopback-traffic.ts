import { existsSync, readFileSync } from 'node:fs';

/**
 * Returns how many bytes the loopback interface has carried so far, with all headers. QUIC's sockets
 * are not visible to JavaScript, so only the kernel can count them. The count includes other
 * programs' traffic, and is NaN on systems other than Linux.
 */
export function loopbackBytes(): number {
  if (!existsSync(STATISTICS_FILE)) return Number.NaN;
  return Number(/^\s*lo:\s*(\d+)/m.exec(readFileSync(STATISTICS_FILE, 'utf8'))?.[1]);
}

const STATISTICS_FILE = '/proc/net/dev';
