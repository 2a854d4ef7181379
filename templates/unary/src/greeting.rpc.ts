import type { Service } from 'rpcnet';

export interface GreetingService extends Service {
  /** @safe @maxLength name 100 */
  greet(name: string): Promise<string>;
}
