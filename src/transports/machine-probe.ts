import { Socket } from 'node:net';
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';
import { Deferred } from '../base/util/wait.ts';
import { expectAddress } from './checked-options.ts';

/** Implements `Connection.isPeerMachineUp` by opening a TCP connection to `ip:port`. */
export function isMachineUp(address: string, timeoutMs: number): Promise<boolean> {
  const isUp = new Deferred<boolean>();
  const socket = new Socket().connect(expectAddress(address, 1), () => isUp.resolve(true));
  // A refusal comes from a live machine, whose server may be draining or may listen only with QUIC.
  // Local errors, such as too many open files, say nothing about the machine.
  socket.on('error', ({ code }: NodeJS.ErrnoException) =>
    isUp.resolve(code !== 'EHOSTUNREACH' && code !== 'ENETUNREACH'),
  );
  // If this process was blocked, the response is read only after the timer has fired.
  const timer = setTimeout(() => setImmediate(isUp.resolve, false), timeoutMs);
  return isUp.promise.finally(() => {
    clearTimeout(timer);
    socket.destroy();
  });
}
