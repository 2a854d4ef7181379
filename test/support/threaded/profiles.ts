import { type } from 'arktype';
import type { StandardSchema } from '../../../src/codecs/schemas/standard-schema.ts';
import { type DefinedService, defineService } from '../../../src/rpc/services/defined-service.ts';
import type { ServiceRegistration } from '../../../src/rpc/services/service.ts';

type Methods = { keysOf: { input: StandardSchema<{ name: string }>; output: StandardSchema<string[]> } };

/** A service that returns the keys of the request that its handler gets. */
export const profiles: DefinedService<Methods, StandardSchema<never>> = defineService<Methods>('Profiles', {
  keysOf: { input: type({ name: 'string' }), output: type('string[]') },
});

export default function load(): ServiceRegistration {
  return profiles.implement({ keysOf: (request) => Object.keys(request) });
}
