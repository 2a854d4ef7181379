import * as api from '@opentelemetry/api';

const NAME = '@opentelemetry/api';

/**
 * The API of OpenTelemetry. It is an optional peer dependency, and only this file loads it. A copy
 * of RpcNet's own could be newer than that of the SDK, and then all spans would be dropped. The
 * import is static, so that bundlers include it.
 */
export { api };

/**
 * Why all spans are dropped, if they are: the SDK has registered with another copy of the API,
 * which is too old for this one.
 */
export function otherApiProblem(): string | undefined {
  const registered = (globalThis as unknown as Record<symbol, Registered | undefined>)[
    Symbol.for('opentelemetry.js.api.1')
  ];
  if (registered?.trace === undefined || registered.trace === api.trace.getTracerProvider()) return undefined;
  return `calls are not traced: the OpenTelemetry SDK uses ${NAME} ${registered.version}, but RpcNet found a newer one; install only one (npm ls ${NAME})`;
}

/** What all copies of the API share. */
interface Registered {
  readonly version: string;
  readonly trace?: unknown;
}
