import { EventEmitter } from 'node:events';

/** A process that records its exits and goes on. */
export class FakeProcess extends EventEmitter {
  /** The arguments of `exit`. */
  readonly exits: unknown[] = [];
  readonly env: Record<string, string> = {};
  exitCode: number | undefined;
  /** What a shell would see, from the first exit on. */
  status: number | undefined;

  exit(code?: number): never {
    this.exits.push(code);
    this.exitCode = code ?? this.exitCode;
    this.emit('exit');
    this.status ??= this.exitCode ?? 0;
    return undefined as never;
  }

  /** Delivers a signal. */
  signal(name: string): void {
    this.emit(name, name);
  }
}
