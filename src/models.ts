/**
 * Pools of model servers behind the OpenAI API: what `rpcnet gateway` and `rpcnet expose` run, and chat models written in TypeScript.
 *
 * @packageDocumentation
 */

export type { ApiKey } from './models/api-keys.ts';
export { type ExposeOptions, exposeServer } from './models/expose.ts';
export { type GatewayOptions, type ModelGateway, startGateway } from './models/gateway.ts';
export { type ChatEnd, type ChatMessage, type ChatRequest, type Generate, modelService } from './models/model-service.ts';
export { poolFetch } from './models/pool-fetch.ts';
export type { RoutingOptions } from './models/routing.ts';
export { type ServeModelOptions, serveModel } from './models/serve-model.ts';
