import type { Channel } from 'rpcnet';
import { HttpGateway } from 'rpcnet/http';
import { inferenceMethods } from './generated/inference/index.ts';

/** What the gateway serves over HTTP. When the worker of a stream dies, another one continues the text. */
export function routes(workers: Channel): HttpGateway {
  return new HttpGateway(workers).route('/complete', inferenceMethods.complete, () => ({
    resumeFrom: (request, tokens) => ({ ...request, answered: (request.answered ?? '') + tokens.map(({ text }) => text).join('') }),
  }));
}
