import { echoService } from '../echo-service.ts';
import { echoHandler } from '../rpcnet-contender.ts';

export default echoService(echoHandler);
