import type { ClusterNode } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { inferenceMethods } from './generated/inference/index.ts';
import { maxBufferedBytes } from './settings.ts';

/** What the gateway serves over HTTP. When the worker of a stream dies, another one continues the text. */
export function routes(node: ClusterNode): HttpGateway {
  return new HttpGateway(node, { maxBufferedBytes }).route('/complete', inferenceMethods.complete, () => ({
    resumeFrom: (request, tokens) => ({ ...request, answered: (request.answered ?? '') + tokens.map(({ text }) => text).join('') }),
  }));
}
