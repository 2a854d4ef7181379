// Functions that only code from earlier versions of the generator imports. They exist so that such
// code keeps working.
import type { ByteReader } from '../../../base/util/byte-reader.ts';

/** @deprecated Run `rpcnet-gen` again: its code calls `pattern.test`. */
export function matchesPattern(
  _reader: ByteReader,
  pattern: RegExp,
  text: string,
  _cost: number,
  _name: string,
): boolean {
  return pattern.test(text);
}

/**
 * @deprecated Run `rpcnet-gen` again: `readPresence` charges for combinations of optional fields.
 */
export function takeCombination(_reader: ByteReader, previous: number, _word: number): number {
  return previous;
}

/** @deprecated Run `rpcnet-gen` again: each reader has its own combinations. */
export function forgetCombinations(): void {}
