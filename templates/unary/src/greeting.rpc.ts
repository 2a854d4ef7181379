import type { Service } from 'rpcnet';

export interface GreetingService extends Service {
  /** Returns a greeting. @safe @maxLength name 100 */
  greet(name: string): Promise<string>;
}
