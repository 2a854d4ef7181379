import type { GreetingHandler } from './generated/greeting/index.ts';

/** What a worker does. */
export function greeter(workerId: string): GreetingHandler {
  return { greet: (name) => `Hello, ${name}! This is ${workerId}.` };
}
