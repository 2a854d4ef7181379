#!/usr/bin/env node
import { runGenerate } from './commands/generate.ts';
import { wantsColor } from './terminal/screen.ts';

process.exitCode = await runGenerate(process.argv.slice(2), {
  cwd: process.cwd(),
  color: wantsColor(process.stderr, process.env),
  print: console.log,
  printError: console.error,
  untilInterrupted: () => {
    // Handling the signals lets `--watch` finish writing its files before the process exits.
    const interruptController = new AbortController();
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => interruptController.abort());
    return interruptController.signal;
  },
});
