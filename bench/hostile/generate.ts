// Generates the code of the victim's service into bench/hostile/generated.
import { fileURLToPath } from 'node:url';
import { generateService } from '../shared/generate-service.ts';

await generateService('victim.rpc.ts', fileURLToPath(new URL('.', import.meta.url)));
