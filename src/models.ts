/**
 * Pools of model servers behind an OpenAI-compatible API. This entry point has the functions that
 * `rpcnet gateway` and `rpcnet expose` run, and functions to serve chat models written in
 * TypeScript.
 *
 * @packageDocumentation
 */

export type { ApiKey } from './gateways/models/api-keys.ts';
export { type GatewayOptions, type ModelGateway, startGateway } from './gateways/models/gateway/gateway.ts';
export { poolFetch } from './gateways/models/gateway/pool-fetch.ts';
export type { RoutingOptions } from './gateways/models/gateway/routing.ts';
export { type ExposeOptions, exposeServer } from './gateways/models/worker/expose.ts';
export {
  type ChatEnd,
  type ChatMessage,
  type ChatRequest,
  type Generate,
  modelService,
} from './gateways/models/worker/model-service.ts';
export { type ServeModelOptions, serveModel } from './gateways/models/worker/serve-model.ts';
