/**
 * Pools of model servers behind the OpenAI API: what `rpcnet gateway` and `rpcnet expose` run, and chat models written in TypeScript.
 *
 * @packageDocumentation
 */

export type { ApiKey } from './models/api-keys.ts';
export { type GatewayOptions, type ModelGateway, startGateway } from './models/gateway/gateway.ts';
export { poolFetch } from './models/gateway/pool-fetch.ts';
export type { RoutingOptions } from './models/gateway/routing.ts';
export { type ExposeOptions, exposeServer } from './models/worker/expose.ts';
export { type ChatEnd, type ChatMessage, type ChatRequest, type Generate, modelService } from './models/worker/model-service.ts';
export { type ServeModelOptions, serveModel } from './models/worker/serve-model.ts';
