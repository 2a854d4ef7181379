import type { Logger } from '../../base/interfaces/environment.ts';

/**
 * Logs that the kernel has dropped datagrams, because it caps UDP receive buffers at `bufferBytes`.
 * The cap applies to the whole machine, so a process logs this once, however many sockets it has.
 */
export function warnOfOverflow(logger: Logger | undefined, bufferBytes: number): void {
  if (logger === undefined || hasWarned) return;
  hasWarned = true;
  logger.warn(
    "the kernel dropped QUIC datagrams because the UDP receive buffer is small, which delays calls: run sysctl -w net.core.rmem_max=4194304 on the host and restart this process, or use TLS with transport: 'tls'",
    { bufferBytes },
  );
}

let hasWarned = false;
