import * as api from '@opentelemetry/api';

const API_PACKAGE_NAME = '@opentelemetry/api';

/**
 * The OpenTelemetry API. It is an optional peer dependency, and only this file loads it. If RpcNet
 * shipped its own copy, that copy could be newer than the SDK's, and all spans would be dropped.
 * The import is static, so that bundlers include the API.
 */
export { api };

/**
 * Returns an error message if the SDK has registered with another copy of the API that is too old
 * for the copy that RpcNet loaded. In that case all spans are silently dropped.
 */
export function apiVersionConflict(): string | undefined {
  const globalRegistration = (globalThis as unknown as Record<symbol, GlobalRegistration | undefined>)[
    Symbol.for('opentelemetry.js.api.1')
  ];
  if (globalRegistration?.trace === undefined || globalRegistration.trace === api.trace.getTracerProvider())
    return undefined;
  return `calls are not traced: the OpenTelemetry SDK uses ${API_PACKAGE_NAME} ${globalRegistration.version}, but RpcNet found a newer one; install only one (npm ls ${API_PACKAGE_NAME})`;
}

/** The global object through which all copies of the OpenTelemetry API share their providers. */
interface GlobalRegistration {
  readonly version: string;
  readonly trace?: unknown;
}
