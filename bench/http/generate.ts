// Generates the code of the service into bench/http/generated.
import { fileURLToPath } from 'node:url';
import { generateService } from '../shared/generate-service.ts';

await generateService('rows.rpc.ts', fileURLToPath(new URL('.', import.meta.url)));
