/**
 * What generated code imports. Programs have no need of it: they import the generated classes, and the rest from `rpcnet`.
 *
 * @packageDocumentation
 */
import './deprecated/rpc.ts';

export type { Caller } from './deprecated/caller.ts';
export { RpcError } from './errors/rpc-error.ts';
export type { TypedArrayName } from './layout/typed-array-names.ts';
export { Server } from './node/server.ts';
export type { CallOptions, Channel, StreamOptions } from './rpc/channel.ts';
export { Client } from './rpc/client/client.ts';
export type { ClientOptions } from './rpc/client/client-options.ts';
export { resumingBy } from './rpc/client/resumed-stream.ts';
export { type ClientChannel, expectChannel } from './rpc/client-source.ts';
export type { ServerOptions } from './rpc/server/server-options.ts';
export type { CallContext, MethodRegistration, ServiceRegistration } from './rpc/service.ts';
export type { StreamSource } from './rpc/streams/request-source.ts';
export { resumingUpload, splitParameters, withParameters } from './rpc/streams/upload.ts';
export type { AllowUndefined } from './util/allow-undefined.ts';
export type { ByteReader, MalformedBytesError } from './util/byte-reader.ts';
export type { ByteWriter } from './util/byte-writer.ts';
export type { AnyMethod, Codec, MethodDescriptor, MethodLayout } from './wire/method.ts';
export { isBytes, isDate } from './wire/values/built-ins.ts';
export { type Collisions, watchCollisions } from './wire/values/collisions.ts';
export {
  areDistinctFloats,
  checkDistinct,
  checkReadDepth,
  checkTupleCount,
  checkWriteDepth,
  closeStruct,
  emptyStruct,
  enterStruct,
  isList,
  isMap,
  isObject,
  isRecord,
  isSet,
  isTuple,
  leaveStruct,
  MORE,
  type Mutable,
  openStruct,
  readNextPresence,
  readPresence,
  setEntry,
  skipPresence,
  tupleLength,
  unknownVariant,
} from './wire/values/containers.ts';
export { DescribedTypes, type Untyped } from './wire/values/described.ts';
export { type Json, readJson, writeJson } from './wire/values/json.ts';
export { forgetCombinations, matchesPattern, takeCombination } from './wire/values/legacy.ts';
export {
  createTypedError,
  type Expected,
  hasDetails,
  mismatch,
  outOfLimits,
  receivedOutOfLimits,
  type TypedError,
  type TypedErrorOptions,
  toDecodeError,
  toEncodeError,
  type ValueMismatch,
  within,
} from './wire/values/mismatch.ts';
export {
  readBigint,
  readFloat32,
  readInt64,
  readNumber,
  readNumbers,
  readSigned,
  readUint64,
  readUnsigned,
  writeBigint,
  writeFloat32,
  writeInt64,
  writeNumber,
  writeSigned,
  writeUint64,
  writeUnsigned,
} from './wire/values/numbers.ts';
export {
  emptyCodec,
  isLiteral,
  type LiteralValue,
  readBoolean,
  readBytes,
  readDate,
  readLiteral,
  readNull,
  writeBoolean,
  writeBytes,
  writeDate,
  writeLiteral,
  writeNull,
} from './wire/values/scalars.ts';
export { isLongerThan, isShorterThan, readText, writeText } from './wire/values/text.ts';
export { isTypedArray, readTypedArray, type TypedArrayOf, writeTypedArray } from './wire/values/typed-arrays.ts';
