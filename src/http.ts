/**
 * Services over HTTP: chosen methods as JSON and server-sent events, for browsers and curl.
 *
 * @packageDocumentation
 */

export { HttpGateway, type HttpGatewayOptions } from './http/http-gateway.ts';
export type { ChooseOptions, HttpCall, HttpCallOptions } from './http/route.ts';
export { oneAtATime } from './rpc/one-at-a-time.ts';
