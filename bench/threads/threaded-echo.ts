import { echoService } from '../shared/echo-service.ts';
import { echoHandler } from '../shared/rpcnet-contender.ts';

export default echoService(echoHandler);
