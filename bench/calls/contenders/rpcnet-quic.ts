import { quicTransport } from '../../../src/index.ts';
import type { Contender } from '../../shared/contender.ts';
import { rpcnetContender } from '../../shared/rpcnet-contender.ts';

export const contender: Contender<Uint8Array> = rpcnetContender('RpcNet on QUIC', quicTransport);
