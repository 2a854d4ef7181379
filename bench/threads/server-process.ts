import { Server, threaded } from '../../src/index.ts';
import { answerCommands } from '../shared/answer-commands.ts';
import { echoService } from '../shared/echo-service.ts';
import { echoHandler } from '../shared/rpcnet-contender.ts';

/** What a server of `npm run bench -- threads` is told. It returns its address. */
export interface ServeCommand {
  readonly kind: 'serve';
  readonly cert: string;
  readonly key: string;
  readonly isThreaded: boolean;
}

answerCommands<ServeCommand>(({ cert, key, isThreaded }) => {
  const service = isThreaded
    ? threaded(echoService, new URL('./threaded-echo.js', import.meta.url))
    : echoService(echoHandler);
  return new Server({ cert, key }).register(service).listen('127.0.0.1:0');
});
