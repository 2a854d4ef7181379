// What the tests use of the copy of rpcnet that is installed beside this file.
export { defineService, RpcError, stream } from 'rpcnet';
export { metricsText } from 'rpcnet/admin';
export { httpClient } from 'rpcnet/browser';
export { createPool, joinCluster } from 'rpcnet/cluster';
export { generate } from 'rpcnet/codegen';
export { HttpGateway } from 'rpcnet/http';
export { Jobs } from 'rpcnet/jobs';
export { createGateway, desk, deskService, resume, studio, studioService } from './studio.mjs';
