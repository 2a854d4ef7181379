// Generates the code of the service into bench/paced/generated.
import { fileURLToPath } from 'node:url';
import { generateService } from '../shared/generate-service.ts';

await generateService('tokens.rpc.ts', fileURLToPath(new URL('.', import.meta.url)));
