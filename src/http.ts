/**
 * Services over HTTP: chosen methods as JSON, server-sent events and files, for browsers and curl.
 *
 * @packageDocumentation
 */

export type { DownloadOptions } from './http/download.ts';
export { HttpGateway, type HttpGatewayOptions } from './http/http-gateway.ts';
export type { UploadedFile } from './http/multipart-form.ts';
export type { ChooseOptions, HttpCall, HttpCallOptions, RouteOptions } from './http/route.ts';
export { oneAtATime } from './rpc/one-at-a-time.ts';
