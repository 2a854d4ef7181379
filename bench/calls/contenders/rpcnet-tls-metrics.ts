import { tlsTransport } from '../../../src/index.ts';
import type { Contender } from '../../shared/contender.ts';
import { rpcnetContender } from '../../shared/rpcnet-contender.ts';

export const contender: Contender<Uint8Array> = rpcnetContender('RpcNet on TLS, with metrics', tlsTransport, {
  metrics: true,
});
