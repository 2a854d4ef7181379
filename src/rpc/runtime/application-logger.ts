import { AsyncResource } from 'node:async_hooks';
import { textOf } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import { shortenFields } from '../../base/util/shorten.ts';
import { settleQuietly } from '../streams/iteration.ts';

/**
 * Wraps the application's logger. Remote peers can trigger log lines, so the wrapper shortens very
 * long fields, and writes to `fallback` if the logger throws. Otherwise a peer could crash the
 * process.
 *
 * The logger runs in the async context in which it was wrapped. Many loggers add the current user
 * to each line, and a shared timer or socket can have the context of any earlier request. A line
 * about one call goes through {@link callLoggerOf} instead.
 */
export function wrapLogger(logger: Logger, fallback: Logger): WrappedLogger {
  const asyncScope = new AsyncResource('RpcLogger');
  let hasFailed = false;
  const write: WriteLine = (level, [message, ...fields]) =>
    settleQuietly(
      () => callLoggerOf(logger)[level](message, ...fields.map(shortenFields)),
      (thrown) => {
        if (!hasFailed)
          fallback.error('the logger failed, so its lines are written here instead', { error: textOf(thrown) });
        hasFailed = true;
        fallback[level](message, ...fields);
      },
    );
  const { level } = logger;
  return {
    ...(level === undefined ? {} : { level }),
    ...toLogger((...line) => asyncScope.runInAsyncScope(write, undefined, ...line)),
    wrapped: logger,
    unbound: toLogger(write),
  };
}

/**
 * Returns the logger for a line about one call. That logger runs in the current async context,
 * which must be the call's.
 */
export function callLoggerOf(logger: Logger): Logger {
  return 'wrapped' in logger && 'unbound' in logger ? (logger as WrappedLogger).unbound : logger;
}

interface WrappedLogger extends Logger {
  readonly wrapped: Logger;
  readonly unbound: Logger;
}

type WriteLine = (level: Exclude<keyof Logger, 'level'>, line: Parameters<Logger['error']>) => void;

function toLogger(write: WriteLine): Logger {
  return {
    debug: (...line) => write('debug', line),
    info: (...line) => write('info', line),
    warn: (...line) => write('warn', line),
    error: (...line) => write('error', line),
  };
}
