import type { GreetingHandler } from './generated/greeting/index.ts';

/** Implements the service. Each worker runs its own handler. */
export function greeter(workerId: string): GreetingHandler {
  return {
    greet: (name) => `Hello, ${name}! This is ${workerId}.`,
  };
}
